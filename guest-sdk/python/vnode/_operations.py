"""The guest's side of wit/operations.wit."""

from collections.abc import Generator
from typing import Any, NamedTuple

from . import _resp
from ._tasks import Signal, Slot

UPLOAD_ID = 0
WHOLE_BYTES_MAX = 8 << 20


class Begun(NamedTuple):
    """An operation as the host sees it."""

    id: int
    name: str
    options: dict[str, Any]
    data: bytes


class Operation(Slot):
    """An operation that has begun. It is aborted if its coroutine is dropped or cancelled."""

    def __init__(self, owner: "Operations", id: int) -> None:
        super().__init__()
        self._owner, self.id = owner, id

    def __await__(self) -> Generator[Signal, None, Any]:
        try:
            result = yield from self.wait()
        except BaseException:
            self._owner.abort(self.id)
            raise
        return _resp.read(result)


class Operations:
    """Numbers the operations of one procedure, and collects those of the running round."""

    def __init__(self) -> None:
        self._last_id = UPLOAD_ID
        self._new: dict[Slot, Begun] = {}

    def begin(self, name: str, options: dict[str, Any], data: bytes = b"") -> Operation:
        self._last_id += 1
        operation = Operation(self, self._last_id)
        self._new[operation] = Begun(operation.id, name, options, data)
        return operation

    def abort(self, id: int) -> None:
        _ = self.begin("abort", {"id": id})

    def has_new(self) -> bool:
        return bool(self._new)

    def take_new(self) -> dict[Slot, Begun]:
        new, self._new = self._new, {}
        return new
