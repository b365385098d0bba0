"""The encoding of keys, whose bytes sort like their values. It is that of FoundationDB's tuples."""

import struct
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import TypeAlias

SortKey: TypeAlias = "str | bytes | int | float | datetime | Enum | tuple[SortKey, ...] | None"

NONE = b"\x00"
ESCAPE = b"\xff"
"""Follows a zero byte inside a string. No value starts with it."""

_BYTES, _TEXT, _FLOAT, _FALSE, _TRUE = b"\x01", b"\x02", b"\x21", b"\x26", b"\x27"
_ZERO = 0x14
"""The code of 0. Another integer adds or subtracts its number of bytes."""


def encode_key(key: SortKey) -> bytes:
    if isinstance(key, str):
        return _string(_TEXT, key.encode())
    if isinstance(key, bool):
        return _TRUE if key else _FALSE
    if isinstance(key, int):
        return _integer(key)
    if isinstance(key, tuple):
        return b"".join(map(encode_key, key))
    if isinstance(key, bytes):
        return _string(_BYTES, key)
    if isinstance(key, float):
        bits = int.from_bytes(struct.pack(">d", key))
        return _FLOAT + (bits ^ (2**64 - 1 if bits >> 63 else 2**63)).to_bytes(8)
    if isinstance(key, Enum):
        return encode_key(key.value)
    if isinstance(key, datetime):
        if key.tzinfo is None:
            raise ValueError("a datetime in a key needs a time zone, as in datetime.now(UTC)")
        return _integer((key - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1))
    if key is None:
        return NONE
    raise TypeError(
        f"a key cannot be {type(key).__name__}; "
        "use str, bytes, a number, a datetime, a bool, an Enum, None or a tuple of those"
    )


def _string(code: bytes, data: bytes) -> bytes:
    return code + data.replace(b"\0", b"\0" + ESCAPE) + b"\0"


def _integer(number: int) -> bytes:
    length = (number.bit_length() + 7) // 8
    if length > 8:
        raise ValueError("an integer in a key has at most 64 bits")
    if number < 0:
        return bytes([_ZERO - length]) + (number + (1 << 8 * length) - 1).to_bytes(length)
    return bytes([_ZERO + length]) + number.to_bytes(length)
