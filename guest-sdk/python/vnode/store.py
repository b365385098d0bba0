"""The rows of the service.

A command may use its own keys and any key with the same `{tag}`; see `Key.row`. It sees its own
writes, and they are kept only if it returns. It is faster if it uses only its own keys.
"""

import json
from typing import Any

from . import _runtime
from ._runtime import Bounds, Lifetime, Row
from ._values import Data, encode, parse_int, unsigned

__all__ = ["Range", "Row", "deadline", "delete", "get", "get_int", "get_json", "put", "put_json"]

_ROWS_MAX = 2**32 - 1
_to_json = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode


def get(key: bytes | str) -> bytes | None:
    """The value of `key`, if it has one."""
    return _runtime.transaction.get(key if isinstance(key, bytes) else encode(key))


def get_int(key: bytes | str) -> int:
    """The value of `key` as a number; 0 if it has none."""
    value = get(key)
    return 0 if value is None else parse_int(value)


def get_json(key: bytes | str, default: Any = None) -> Any:
    """The value of `key` decoded from JSON; `default` if it has none."""
    value = get(key)
    return default if value is None else json.loads(value)


def put(key: bytes | str, value: Data, *, expires_ms: Lifetime = None) -> None:
    """Stores a value.

    `expires_ms` is its deadline in milliseconds since 1970, or "unchanged" to keep the deadline of
    the value that it replaces. A deadline that has passed deletes the key.
    """
    if expires_ms is not None and expires_ms != "unchanged":
        unsigned("expires_ms", expires_ms)
    _runtime.transaction.put(
        key if isinstance(key, bytes) else encode(key),
        value if isinstance(value, bytes) else encode(value),
        expires_ms,
    )


def put_json(key: bytes | str, value: object, *, expires_ms: Lifetime = None) -> None:
    """Stores a value as JSON."""
    put(key, _to_json(value), expires_ms=expires_ms)


def delete(key: bytes | str) -> bool:
    """Removes `key`, and returns whether it had a value."""
    return _runtime.transaction.delete(encode(key))


def deadline(key: bytes | str) -> int | None:
    """When `key` expires; None if it has no value, or one that does not expire."""
    return _runtime.transaction.extended().deadline(encode(key))


class Range:
    """The keys with a prefix, which must contain a whole `{tag}`, in byte order.

    `start` (inclusive) and `end` (exclusive) are whole keys. Without a `limit`, all rows must fit
    into the command's time and memory.
    """

    def __init__(
        self,
        prefix: bytes | str,
        *,
        start: bytes | str | None = None,
        end: bytes | str | None = None,
        reverse: bool = False,
        limit: int = _ROWS_MAX,
    ) -> None:
        self._bounds = Bounds(
            encode(prefix),
            None if start is None else encode(start),
            None if end is None else encode(end),
            reverse,
            min(unsigned("limit", limit), _ROWS_MAX),
        )

    def rows(self) -> list[Row]:
        """The keys with their values."""
        return _runtime.transaction.extended().read_range(self._bounds, True)

    def keys(self) -> list[bytes]:
        """Only the keys."""
        return [row.key for row in _runtime.transaction.extended().read_range(self._bounds, False)]

    def delete(self) -> int:
        """Deletes the rows, and returns how many there were."""
        return _runtime.transaction.extended().delete_range(self._bounds)
