"""Indexes that span entities. They need host 0.1.3.

    BY_ASSIGNEE = SharedIndex(ISSUES, "assignee", lambda issue: (issue.assignee, issue.due))
    service.indexes(ISSUES)

    # In a procedure or a live query:
    page = await BY_ASSIGNEE.of("ann").limit(20).page()

Messages keep such an index, so it follows a write a moment later; see `vnode.entities.indexed`.
"""

from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from typing import Any, Generic, Self, TypeVar, overload

from .. import _json, _listing
from .._calls import Invocation
from .._values import unsigned
from . import Table
from ._definition import Definition, R, Shared
from ._key import ESCAPE, SortKey, encode_key
from ._sharing import entity_of

__all__ = ["Found", "SharedIndex", "SharedPage", "SharedQuery"]

V = TypeVar("V")


@dataclass(frozen=True)
class Found(Generic[V]):
    """An entry: the key of the entity that has a record, and what the index stores of it."""

    entity: str
    record: V


@dataclass(frozen=True)
class SharedPage(Generic[V]):
    """Some entries, and where the next ones start."""

    rows: list[Found[V]]
    next: str | None
    """The cursor for `SharedQuery.after`; `None` if this is the last page."""
    count: int
    """The number of entries with the query's first part, whatever its bounds."""


@dataclass(frozen=True, eq=False)
class SharedQuery(Generic[V]):
    """A selection of entries. Each method that narrows it returns a new query.

    A bound is the rest of a value after its first part, or the beginning of that.
    """

    _stored: Definition[V]
    _entity: str
    _selection: dict[str, object]

    def at_least(self, rest: SortKey) -> Self:
        """Selects the entries from `rest` on."""
        return self._with(start=encode_key(rest).hex())

    def below(self, rest: SortKey) -> Self:
        """Selects the entries before `rest`."""
        return self._with(end=encode_key(rest).hex())

    def reverse(self) -> Self:
        """Reverses the order, so that the highest comes first."""
        return self._with(reverse=True)

    def after(self, cursor: str | None) -> Self:
        """Continues after a page of the same query."""
        return self._with(cursor=cursor)

    def offset(self, offset: int) -> Self:
        """Skips entries. The query still visits them, so a cursor is cheaper for deep pages."""
        return self._with(offset=unsigned("offset", offset))

    def limit(self, limit: int) -> Self:
        """Reads at most this many entries, in place of 100."""
        return self._with(limit=unsigned("limit", limit))

    async def page(self) -> SharedPage[V]:
        """Reads the entries. Fails with `INDEXING` while the host is filling a new index."""
        await Invocation("INDEX.READY", [self._stored.name.encode()], _json.loads)
        args = [self._entity.encode(), _json.dumps(self._selection).encode()]
        page, decode = await Invocation("INDEX.READ", args, _json.loads), self._stored.decode
        rows = [Found(row["entity"], decode(row["record"].encode())) for row in page["rows"]]
        return SharedPage(rows, page["next"], page["count"])

    def _with(self, **changes: object) -> Self:
        return replace(self, _selection=self._selection | changes)


class SharedIndex(Generic[V]):
    """Finds the records of a table in all entities, by a value or by each of a list of values.

    A query names a value's first part, and the other parts give the order. A value that starts with
    `None` is left out. `storing` is a dataclass with only some fields of the record; a change of
    another then sends no message.
    """

    @overload
    def __init__(
        self, table: Table[V, Any], name: str, value: "Callable[[V], SortKey | list[SortKey]]"
    ) -> None: ...
    @overload
    def __init__(
        self,
        table: Table[R, Any],
        name: str,
        value: "Callable[[R], SortKey | list[SortKey]]",
        *,
        storing: type[V],
    ) -> None: ...
    def __init__(
        self, table: Table[Any, Any], name: str, value: Callable[[Any], Any], *, storing: Any = None
    ) -> None:
        of = table._definition
        if name in of.index_names():
            raise TypeError(f"the index {name} of {of.name} is declared twice")
        self._stored: Definition[V] = Definition(f"{of.name}.{name}", storing or of.record, value)
        kept = [field.name for field in fields(storing)] if storing else []

        def stored(record: Any) -> str:
            part = storing(**{one: getattr(record, one) for one in kept}) if storing else record
            return self._stored.encode(part)[1].decode()

        _listing.SHARED.add(of.name)
        of.shared.append(Shared(name, value, stored))

    def of(self, first: SortKey) -> SharedQuery[V]:
        """A query for the entries whose value has this first part."""
        query = SharedQuery(self._stored, entity_of(self._stored.name, first), {})
        return query._with(
            start="", end=ESCAPE.hex(), reverse=False, cursor=None, offset=0, limit=100
        )
