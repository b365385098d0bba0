"""Reads an entity's table from a procedure, with the command `TABLE.READ`; see wit/tables.wit."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Generic, TypeVar

from .._calls import CommandCall, Invocation, PendingAll
from .._values import Verbatim
from ._definition import Definition, Index, K, R
from ._key import SortKey, encode_key
from ._query import Page, lines_of
from ._selector import Selector

T = TypeVar("T")
V = TypeVar("V", bound=SortKey)

READ = "TABLE.READ"


class Reader(Generic[R, K]):
    """One table of one entity, for a procedure or a route.

    The host answers its calls without running a command of the entity, so the procedure must check
    who may see the records.
    """

    def __init__(self, table: Definition[R], entity: bytes) -> None:
        self._table, self._entity = table, entity

    def get(self, key: K) -> Invocation[R | None]:
        """The record with this primary key. Raises `Error` if it does not fit its type."""
        return self._call([b"get", encode_key(key)], self._record)

    def contains(self, key: K) -> Invocation[bool]:
        """Whether there is a record with this primary key."""
        return self._call([b"get", encode_key(key)], lambda reply: reply is not None)

    def count(self) -> Invocation[int]:
        """The number of records."""
        return self._call([b"count"], int)

    def count_of(self, index: Index[R, V], value: V) -> Invocation[int]:
        """The number of records that have this value in a counted index."""
        return self._call([b"count-of", self._name_of(index), encode_key(value)], int)

    def all(self) -> "ReaderQuery[R]":
        """A query for all records, in the order of their primary keys."""
        return ReaderQuery(self, b"")

    def by(self, index: Index[R, Any]) -> "ReaderQuery[R]":
        """A query for all records, in the order of an index and then of their primary keys."""
        return ReaderQuery(self, self._name_of(index))

    def find(self, index: Index[R, V], value: V) -> Invocation[R | None]:
        """The first record that has this value in an index."""
        return self.by(index).equal(value).first()

    def _name_of(self, index: Index[R, Any]) -> bytes:
        self._table.position_of(index)
        return index.name.encode()

    def _call(self, operation: list[bytes], decode: Callable[[Any], T]) -> Invocation[T]:
        return Invocation(READ, [self._entity, self._table.name.encode(), *operation], decode)

    def _record(self, reply: Verbatim | None) -> R | None:
        if reply is None:
            return None
        return self._table.read(self._table.with_current_names(reply.text))

    def _records(self, text: str) -> list[R]:
        lines = lines_of(text)
        if self._table.renamed:
            lines = [*map(self._table.with_current_names, lines)]
        return self._table.read_all(lines)


class Readers(Generic[R, K]):
    """The same table of several entities."""

    def __init__(self, table: Definition[R], entities: Sequence[bytes]) -> None:
        self._table, self._entities = table, entities

    def get(self, key: K) -> Awaitable[list[R | None]]:
        """The record with this key in each entity. That is faster than a call for each."""
        rest = [self._table.name.encode(), b"get", encode_key(key)]
        calls = [CommandCall(None, READ, [entity, *rest]) for entity in self._entities]
        return PendingAll(calls, Reader(self._table, b"")._record)


class ReaderQuery(Selector, Generic[R]):
    """Like a `Query`, for a `Reader`.

    A record that does not fit its type is left out and logged, but still counts towards the limit.
    """

    def __init__(self, reader: Reader[R, Any], index: bytes) -> None:
        self._reader, self._index = reader, index

    def rows(self) -> Invocation[list[R]]:
        """Reads the records."""
        return self._call(b"rows", self._reader._records)

    def first(self) -> Invocation[R | None]:
        """Reads the first record."""
        records = self._reader._records
        return self.limit(1)._call(b"rows", lambda text: next(iter(records(text)), None))

    def page(self) -> Invocation[Page[R]]:
        """Reads the records up to the limit, with a cursor if there are more."""
        return self._call(b"page", self._page)

    def _page(self, text: str) -> Page[R]:
        cursor, _, lines = text.partition("\n")
        return Page(self._reader._records(lines), cursor or None)

    def _call(self, operation: bytes, decode: Callable[[str], T]) -> Invocation[T]:
        _, start, end, reverse, after, offset, limit = self._selection(None)
        words = [self._index, start, end, b"%d" % reverse, after or b"", b"%d" % offset]
        return self._reader._call([operation, *words, b"%d" % limit], lambda one: decode(one.text))
