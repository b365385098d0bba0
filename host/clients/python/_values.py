"""Converts between JSON and values that may have `bytes` or a `datetime`."""

from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from json import dumps, loads
from typing import Any

Shape = list[Any]
"""Where a value has those types, and enough about the rest to tell a union's variants apart."""

# A service may have methods and fields that are named `bytes` or `datetime`.
Bytes = bytes
Time = datetime

_ANY: Shape = ["any"]
_KINDS: dict[type, tuple[str, ...]] = {
    type(None): ("null",),
    bool: ("boolean",),
    int: ("integer", "number"),
    float: ("number",),
    str: ("string",),
    list: ("array", "tuple"),
    dict: ("map", "object"),
}


def text(value: object) -> str:
    """The argument for a parameter that is sent as bare text."""
    if isinstance(value, bytes | bytearray):
        return b64encode(value).decode()
    if not isinstance(value, datetime):
        raise TypeError(f"{type(value).__name__} cannot be sent to a service")
    if value.tzinfo is None:
        raise ValueError("a datetime needs a time zone, as in datetime.now(UTC)")
    return value.astimezone(UTC).isoformat().replace("+00:00", "Z")


def json(value: object) -> str:
    """The argument for any other parameter."""
    return dumps(value, default=text)


def _part(shape: Shape, name: str | int) -> Any:
    if shape[0] in ("array", "map"):
        return shape[1]
    with suppress(LookupError, TypeError):
        return shape[1][name] if shape[0] in ("tuple", "object") else _ANY
    return _ANY


def _scalar(kind: str, value: Any) -> Any:
    with suppress(ValueError, TypeError):
        if kind == "bytes":
            return b64decode(value, validate=True)
        if kind == "time":
            # The local time of a guest is UTC.
            time = datetime.fromisoformat(value)
            return time if time.tzinfo else time.replace(tzinfo=UTC)
    return value


class Shapes:
    """The shapes of a service's named types."""

    def __init__(self, named: dict[str, Shape]) -> None:
        self._named = named

    def decoder(self, shape: Shape) -> Callable[[Any], Any]:
        return partial(self._restore, shape)

    def _restore(self, shape: Shape, value: Any) -> Any:
        match shape, value:
            case ["named", name], _:
                return self._restore(self._named.get(name, _ANY), value)
            case ["union", variants], _:
                # After a deploy, a value may fit no variant exactly.
                fitting = (one for one in variants if self._fits(one, value))
                return self._restore(next(fitting, variants[0]), value)
            case _, list():
                return [self._restore(_part(shape, at), one) for at, one in enumerate(value)]
            case _, dict():
                return {key: self._restore(_part(shape, key), one) for key, one in value.items()}
        return _scalar(shape[0], value)

    def _fits(self, shape: Shape, value: Any) -> bool:
        match shape:
            case ["named", name]:
                return self._fits(self._named.get(name, _ANY), value)
            case ["union", variants]:
                return any(self._fits(one, value) for one in variants)
            case ["literal", literal]:
                return bool(loads(literal) == value)
            case [kind, *_] if kind not in _KINDS[type(value)]:
                return kind == "any" or _scalar(kind, value) is not value
            case ["object", _, required] if not all(name in value for name in required):
                return False
        parts = dict(enumerate(value)) if isinstance(value, list) else value
        return not isinstance(parts, dict) or all(
            self._fits(_part(shape, name), one) for name, one in parts.items()
        )
