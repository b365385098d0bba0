"""Tables in a component: calls the host's interface `tables`, and answers its questions."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

from componentize_py_types import Err
from wit_world.imports.vnode.host_v0_1 import tables as wit

from ._values import error_of

if TYPE_CHECKING:
    from .table._backend import Reading, Selection
    from .table._definition import Definition

Ts = TypeVarTuple("Ts")
T = TypeVar("T")


class HostTable:
    def __init__(self, entity: bytes, table: "Definition[Any]") -> None:
        self._entity, self._table = entity, table

    def get(self, key: bytes) -> str | None:
        return _host(wit.get, self._entity, self._table.declaration, key)

    def count(self) -> int:
        return _host(wit.count, self._entity, self._table.declaration)

    def count_of(self, index: int, value: bytes) -> int:
        return int(self._run(wit.Operation_CountOf((index, value))))

    def query(self, selection: "Selection") -> tuple[str, bytes | None]:
        page: wit.Page = self._run(wit.Operation_Query(wit.Selection(*selection)))
        return page.records, page.rest

    def insert(self, record: "Reading") -> None:
        self._run(wit.Operation_Insert(_reading(record)))

    def put(self, record: "Reading") -> str | None:
        replaced: str | None = self._run(wit.Operation_Put(_reading(record)))
        return replaced

    def delete(self, key: bytes) -> str | None:
        removed: str | None = self._run(wit.Operation_Delete(key))
        return removed

    def fill(self) -> bool:
        return bool(self._run(wit.Operation_Fill()))

    def _run(self, operation: wit.Operation) -> Any:
        call = partial(wit.run, self._entity, self._table.declaration, operation)
        return _converse([self._table], call)


def repair(entity: bytes, listed: "list[Definition[Any]]", cursor: str, mode: str) -> str:
    call = partial(wit.repair, entity, [table.declaration for table in listed], cursor, mode)
    return str(_converse(listed, call))


def _converse(
    tables: "Sequence[Definition[Any]]", call: Callable[[list[wit.Answer]], wit.Reply]
) -> Any:
    """Repeats a call with more answers until the host has no question."""
    answers: list[wit.Answer] = []
    while isinstance(reply := _host(call, answers), wit.Reply_Question):
        table, index = tables[reply.value.table], reply.value.index
        answers += (_answer(table.answer(json, index)) for json in reply.value.records)
    return reply.value


def _host(function: Callable[[*Ts], T], *args: *Ts) -> T:
    """Calls an import, and raises its failure as the `Error` of its code, such as `Conflict`."""
    try:
        return function(*args)
    except Err as refusal:
        raise error_of(refusal.value.code, refusal.value.message) from None


def _reading(record: "Reading") -> wit.Reading:
    copies = [wit.SharedCopy(*copy) for copy in record.copies]
    return wit.Reading(record.key, record.json, record.values, copies)


def _answer(answer: "Reading | str") -> wit.Answer:
    if isinstance(answer, str):
        return wit.Answer_Unreadable(answer)
    return wit.Answer_Read(_reading(answer))
