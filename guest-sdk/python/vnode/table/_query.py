"""Ordered and paged reads of a table."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from ._backend import Selection, StoredTable
from ._definition import Definition, R
from ._selector import Selector

T = TypeVar("T")


@dataclass(frozen=True)
class Page(Generic[R]):
    """Some records, and where the next ones start."""

    rows: list[R]
    next: str | None
    """The cursor for `Query.after`; `None` if this is the last page."""


def lines_of(text: str) -> list[str]:
    return text.split("\n")[:-1]


def read_rows(
    stored: StoredTable, selection: Selection, convert: Callable[[list[str]], list[T]]
) -> tuple[list[T], bytes | None]:
    """Reads and converts all pages. Also returns the last position, if more may follow."""
    found: list[T] = []
    wanted, last = selection.limit, None
    while len(found) < wanted:
        lines, last = stored.query(selection)
        found += convert(lines_of(lines))
        if last is None:
            break
        selection = Selection(*selection[:4], last, 0, wanted - len(found))
    return found, last


def read_page(
    stored: StoredTable, selection: Selection, convert: Callable[[list[str]], list[T]]
) -> Page[T]:
    rows, last = read_rows(stored, selection, convert)
    if last is None or not read_rows(stored, Selection(*selection[:4], last, 0, 1), convert)[0]:
        return Page(rows, None)
    return Page(rows, last.hex())


class Query(Selector, Generic[R]):
    """A selection of records in the order of their primary keys or of an index.

    It costs one seek and the rows that it visits, however large the table is. A bound is a whole
    key or value, or the first parts of a tuple. Each method that narrows it returns a new query.
    """

    def __init__(self, table: Definition[R], stored: StoredTable, index: int | None = None) -> None:
        self._table, self._stored, self._index = table, stored, index

    def rows(self) -> list[R]:
        """Reads the records. One that does not fit its type is left out, and logged."""
        return read_rows(self._stored, self._selection(self._index), self._table.read_all)[0]

    def first(self) -> R | None:
        """Reads the first record."""
        return next(iter(self.limit(1).rows()), None)

    def page(self) -> Page[R]:
        """Reads the records up to the limit, with a cursor if there are more."""
        return read_page(self._stored, self._selection(self._index), self._table.read_all)
