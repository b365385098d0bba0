"""The batch interface: many commands in one call, in the layout of `wit/batch.wit`."""

from collections.abc import Sequence
from struct import Struct
from typing import NoReturn

from . import _runtime
from ._command import Command
from ._failure import as_error
from ._resp import resp
from ._runtime import IDLE, Lifetime

# Time, seed, command and number of arguments. Request id, partition and replica are skipped.
_HEAD = Struct("<QQ11xHH")
_U32 = Struct("<I")
_OK = Struct("<xH")
_DELETE = Struct("<Hx")
_PUT = Struct("<HBI")
_PUT_UNTIL = Struct("<HBQI")
_ABSENT, _PRESENT = 0, 1
_ERROR, _DEFERRED = b"\1", b"\2"


class _Deferred(BaseException):
    """Ends a command that needs the typed interface. `except Exception` does not catch it."""


class _Frame:
    """The transaction of a command that has only the values of its declared keys."""

    __slots__ = ("deferred", "keys", "may_write", "now_ms", "seed", "values", "writes")

    def __init__(self, now_ms: int, seed: int, keys: list[bytes], may_write: bool) -> None:
        self.now_ms = now_ms
        self.seed = seed
        self.keys = keys
        self.may_write = may_write
        self.deferred = False
        self.values: dict[bytes, bytes | None] = {}
        self.writes: dict[bytes, Lifetime] = {}

    def get(self, key: bytes) -> bytes | None:
        if key not in self.values:
            self.extended()
        return self.values[key]

    def put(self, key: bytes, value: bytes | None, lifetime: Lifetime) -> None:
        # Defer a write by a read command, so that the host produces the error.
        if not self.may_write or key not in self.keys:
            self.extended()
        if lifetime == "unchanged":
            lifetime = self.writes.get(key, lifetime)
        elif lifetime is not None and lifetime <= self.now_ms:
            value = lifetime = None
        self.values[key] = value
        self.writes[key] = lifetime

    def delete(self, key: bytes) -> bool:
        existed = self.get(key) is not None
        if existed or not self.may_write:
            self.put(key, None, None)
        return existed

    def extended(self) -> NoReturn:
        # The flag outlasts a bare `except:` in the command.
        self.deferred = True
        raise _Deferred

    context = extended

    def effects(self) -> bytes:
        out = _OK.pack(len(self.writes))
        for key, lifetime in self.writes.items():
            position, value = self.keys.index(key), self.values[key]
            if value is None:
                out += _DELETE.pack(position)
            elif lifetime is None:
                out += _PUT.pack(position, 1, len(value)) + value
            elif lifetime == "unchanged":
                out += _PUT.pack(position, 3, len(value)) + value
            else:
                out += _PUT_UNTIL.pack(position, 2, lifetime, len(value)) + value
        return out


def handle(commands: Sequence[Command], frames: bytes) -> bytes:
    """Runs the commands of `frames` and returns their answers.

    Parsing is inline because a Python call costs about as much as reading one field.
    """
    head, length, pack_length = _HEAD.unpack_from, _U32.unpack_from, _U32.pack
    answers: list[bytes] = []
    at, end = 0, len(frames)
    while at < end:
        now_ms, seed, number, count = head(frames, at)
        at += 31
        command = commands[number]
        args = []
        while count:
            start = at + 4
            at = start + length(frames, at)[0]
            args.append(frames[start:at])
            count -= 1
        keys = args[command.key_slice]
        frame = _runtime.transaction = _Frame(now_ms, seed, keys, command.writes)
        at += 2
        for key in keys:
            state = frames[at]
            at += 1
            if state == _PRESENT:
                start = at + 4
                at = start + length(frames, at)[0]
                frame.values[key] = frames[start:at]
            elif state == _ABSENT:
                frame.values[key] = None

        try:
            reply = resp(command.run(args))
            effects = frame.effects() if frame.writes else b"\0\0\0"
            answer = effects + pack_length(len(reply)) + reply
        except BaseException as exception:
            answer = _DEFERRED if frame.deferred else _failed(exception)
        answers.append(_DEFERRED if frame.deferred else answer)
    _runtime.transaction = IDLE
    return b"".join(answers)


def _failed(exception: BaseException) -> bytes:
    error = as_error(exception)
    parts = (str(text).encode(errors="replace") for text in (error.code, error.message))
    return _ERROR + b"".join(_U32.pack(len(part)) + part for part in parts)
