"""Ordered and paged reads of a table."""

from dataclasses import dataclass, replace
from typing import Any, Generic, Self

from .. import store
from .._values import Error, Invalid, unsigned
from ._definition import Index, R
from ._key import ESCAPE, SortKey, encode_key
from ._storage import Storage


@dataclass(frozen=True)
class Page(Generic[R]):
    """Some records, and where the next ones start."""

    rows: list[R]
    next: str | None
    """The cursor for `Query.after`; `None` if this is the last page."""


@dataclass(frozen=True, eq=False)
class Query(Generic[R]):
    """A selection of records in the order of their primary keys or of an index.

    It costs one seek and the rows that it visits, however large the table is. A bound is a whole
    key or value, or the first parts of a tuple. Each method that narrows it returns a new query.
    """

    _storage: Storage[R]
    _index: Index[R, Any] | None = None
    # A position is an index's value, if there is an index, and the primary key.
    _start: bytes = b""
    _end: bytes = ESCAPE
    _is_reversed: bool = False
    _cursor: str | None = None
    _offset: int = 0
    _limit: int = 2**32 - 1

    def equal(self, value: SortKey) -> Self:
        """Selects the records whose key or value is `value`, or starts with these parts."""
        position = encode_key(value)
        return self._within(position, position + ESCAPE)

    def at_least(self, value: SortKey) -> Self:
        """Selects the records from `value` on."""
        return self._within(start=encode_key(value))

    def above(self, value: SortKey) -> Self:
        """Selects the records after `value`."""
        return self._within(start=encode_key(value) + ESCAPE)

    def below(self, value: SortKey) -> Self:
        """Selects the records before `value`."""
        return self._within(end=encode_key(value))

    def at_most(self, value: SortKey) -> Self:
        """Selects the records up to and including `value`."""
        return self._within(end=encode_key(value) + ESCAPE)

    def reverse(self) -> Self:
        """Reverses the order, so that the highest comes first."""
        return replace(self, _is_reversed=True)

    def after(self, cursor: str | None) -> Self:
        """Continues after a `Page` of the same query. No cursor leads out of the query's bounds."""
        return replace(self, _cursor=cursor)

    def offset(self, offset: int) -> Self:
        """Skips records. The query still visits them, so a cursor is cheaper for deep pages."""
        return replace(self, _offset=unsigned("offset", offset))

    def limit(self, limit: int) -> Self:
        """Reads at most this many records."""
        return replace(self, _limit=min(unsigned("limit", limit), 2**32 - 1))

    def rows(self) -> list[R]:
        """Reads the records."""
        return [record for _, record in self._read(self._limit)]

    def first(self) -> R | None:
        """Reads the first record."""
        return next((record for _, record in self._read(1)), None)

    def page(self) -> Page[R]:
        """Reads the records up to the limit, with a cursor if there are more."""
        found = self._read(self._limit + 1)
        shown = found[: self._limit]
        cursor = shown[-1][0].hex() if 0 < len(shown) < len(found) else None
        return Page([record for _, record in shown], cursor)

    def _within(self, start: bytes = b"", end: bytes = ESCAPE) -> Self:
        return replace(self, _start=max(start, self._start), _end=min(end, self._end))

    def _beyond(self, position: bytes) -> Self:
        """Leaves out a position and all that come before it in the query's order."""
        return self._within(end=position) if self._is_reversed else self._within(position + b"\0")

    def _read(self, limit: int) -> list[tuple[bytes, R]]:
        """The selected records with their positions."""
        query = self if self._cursor is None else self._beyond(_position(self._cursor))
        storage, layout = self._storage, self._storage.layout
        if self._index is None:
            rows = query._rows(layout.records, limit)
            return [(position, storage.table.decode(data)) for position, data in rows]
        id = layout.read_header().complete(self._index)
        if id is None:
            return query._scan(self._index)[:limit]
        return [(at, self._indexed(key)) for at, key in query._rows(layout.entries(id), limit)]

    def _indexed(self, key: bytes) -> R:
        record = self._storage.read(key)
        if record is None:
            raise Error("an index names a record that does not exist")
        return record

    def _rows(self, prefix: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """The positions and values of the rows whose keys are `prefix` and a position."""
        query = self
        if self._offset and (skipped := self._range(prefix, self._offset).keys()):
            query = self._beyond(skipped[-1][len(prefix) :])
        return [(key[len(prefix) :], value) for key, value in query._range(prefix, limit).rows()]

    def _range(self, prefix: bytes, limit: int) -> store.Range:
        start, end = prefix + self._start, prefix + self._end
        limit = limit if start < end else 0
        return store.Range(prefix, start=start, end=end, reverse=self._is_reversed, limit=limit)

    def _scan(self, index: Index[R, Any]) -> list[tuple[bytes, R]]:
        """Answers the query without its index."""
        records = self._storage.scan_for(index)
        everything = ((index.value_of(record) + key, record) for key, record in records)
        found = [one for one in everything if self._start <= one[0] < self._end]
        return sorted(found, key=lambda one: one[0], reverse=self._is_reversed)[self._offset :]


def _position(cursor: str) -> bytes:
    try:
        return bytes.fromhex(cursor)
    except ValueError:
        raise Invalid("the cursor is invalid") from None
