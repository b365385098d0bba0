"""Keys, replies and errors, and how Python values become bytes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypeAlias

INT_MIN, INT_MAX = -(2**63), 2**63 - 1

Data: TypeAlias = bytes | str | int | float
"""The types that can be stored or sent. Text is encoded as UTF-8, and numbers in decimal."""


@dataclass(frozen=True, slots=True)
class Verbatim:
    """A RESP3 verbatim string, which carries the JSON of an internal command's reply."""

    text: str


Reply: TypeAlias = Data | Verbatim | Sequence["Reply"] | Mapping[Any, "Reply"] | None
"""The types that a command may return. Sequences must be lists or tuples, and mappings dicts."""


class Error(Exception):
    """Fails the command with the reply `CODE message`. Nothing that it wrote is kept."""

    def __init__(self, message: str, code: str = "ERR") -> None:
        super().__init__(f"{code} {message}")
        self.message = message
        self.code = code


_BY_CODE: dict[str, type["FixedError"]] = {}


class FixedError(Error):
    """The base of errors whose class determines their code."""

    def __init_subclass__(cls, code: str) -> None:
        cls.code = code
        _BY_CODE[code] = cls

    def __init__(self, message: str) -> None:
        super().__init__(message, self.code)


class Unauthorized(FixedError, code="UNAUTHORIZED"):
    """The caller must sign in. Its HTTP status is 401."""


class Forbidden(FixedError, code="FORBIDDEN"):
    """The caller may not do this. Its HTTP status is 403."""


class NotFound(FixedError, code="NOTFOUND"):
    """There is no such thing. Its HTTP status is 404."""


class Conflict(FixedError, code="CONFLICT"):
    """The change contradicts what is stored. Its HTTP status is 409."""


class Invalid(FixedError, code="INVALID"):
    """The input is not acceptable. Its HTTP status is 422."""


def error_of(code: str, message: str) -> Error:
    """An error that was received, as an instance of the class of its code."""
    return _BY_CODE[code](message) if code in _BY_CODE else Error(message, code)


class Status(str):
    """A reply of one short line, such as `OK`."""

    __slots__ = ()


OK = Status("OK")


class Key(bytes):
    """A parameter by which its command is routed."""

    __slots__ = ()

    def row(self, suffix: Data) -> bytes:
        """The key `{self}suffix`, which is stored with this one."""
        if not self or ord("{") in self or ord("}") in self:
            raise Error("the key must not be empty or contain braces")
        return b"{%b}%b" % (self, encode(suffix))

    def __str__(self) -> str:
        return self.decode(errors="backslashreplace")


def encode(data: Data) -> bytes:
    if isinstance(data, bytes):
        return data
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, int):
        return b"%d" % data
    if isinstance(data, float):
        return repr(data).encode()
    raise TypeError(f"expected bytes, str or a number, not {type(data).__name__}")


def parse_int(word: bytes) -> int:
    """Parses an integer as Redis does: 64 bits, without spaces, a plus sign or leading zeros."""
    try:
        number = int(word)
        if INT_MIN <= number <= INT_MAX and b"%d" % number == word:
            return number
    except ValueError:
        pass
    raise Error("value is not an integer or out of range")


def unsigned(name: str, number: int) -> int:
    """Checks a number for the host. The bindings would trap on a bad one, without a location."""
    if not isinstance(number, int) or not 0 <= number < 2**64:
        raise ValueError(f"{name} must be an int from 0 to 2**64 - 1, not {number!r}")
    return number


def milliseconds(name: str, time: timedelta) -> int:
    """Converts a duration for the host, rounding up."""
    if not isinstance(time, timedelta) or time < timedelta(0):
        raise ValueError(f"{name} must be a timedelta that is not negative, not {time!r}")
    return -(-time // timedelta(milliseconds=1))


def not_a_reply(value: object) -> TypeError:
    return TypeError(
        f"a command cannot return {type(value).__name__}; "
        "return None, a number, str, bytes, or a list, tuple or dict of those"
    )
