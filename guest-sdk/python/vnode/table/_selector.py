"""The bounds, the order and the limit of a query."""

from typing import Self

from .._values import Invalid, unsigned
from ._backend import Selection
from ._key import ESCAPE, SortKey, comparable, encode_key

_U32_MAX = 2**32 - 1


class Selector:
    """Selects all records, until its methods narrow that. Each of them returns a new query."""

    # A position is an index's value, if there is an index, and the primary key.
    _start = b""
    _end = ESCAPE
    _is_reversed = False
    _cursor: str | None = None
    _offset = 0
    _limit = _U32_MAX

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
        return self._with(_is_reversed=True)

    def after(self, cursor: str | None) -> Self:
        """Continues after a `Page` of the same query. No cursor leads out of the query's bounds."""
        return self._with(_cursor=cursor)

    def offset(self, offset: int) -> Self:
        """Skips records. The query still visits them, so a cursor is cheaper for deep pages."""
        return self._with(_offset=min(unsigned("offset", offset), _U32_MAX))

    def limit(self, limit: int) -> Self:
        """Reads at most this many records."""
        return self._with(_limit=min(unsigned("limit", limit), _U32_MAX))

    def _selection(self, index: int | None) -> Selection:
        try:
            after = None if self._cursor is None else bytes.fromhex(self._cursor)
        except ValueError:
            raise Invalid("the cursor is invalid") from None
        span = (self._start, self._end, self._is_reversed)
        return Selection(index, *span, after, self._offset, self._limit)

    def _with(self, **changes: object) -> Self:
        query = object.__new__(type(self))
        vars(query).update(vars(self), **changes)
        return query

    def _within(self, start: bytes = b"", end: bytes = ESCAPE) -> Self:
        if self._start:
            start = max(start, self._start, key=comparable)
        if self._end != ESCAPE:
            end = min(end, self._end, key=comparable)
        return self._with(_start=start, _end=end)
