"""Tables of typed records with secondary indexes, inside one entity.

    BOOKS = Table("books", Book, key=lambda book: book.isbn)
    BY_AUTHOR = BOOKS.index("author", lambda book: (book.author, book.year))

    # In a command of an entity:
    books = BOOKS.of(self.key)
    books.insert(Book(7, "Emma", "Austen", 1815))
    latest = books.by(BY_AUTHOR).equal("Austen").reverse().first()

Records are dataclasses and are stored as JSON, so a new field needs a default.
"""

from collections.abc import Callable
from typing import Any, Generic, TypeVar

from .. import store
from .._values import Conflict, encode
from ._definition import Definition, Index, K, R
from ._key import SortKey, encode_key
from ._query import Page, Query
from ._storage import Storage

__all__ = ["Index", "Page", "Query", "Records", "SortKey", "Table"]

V = TypeVar("V", bound=SortKey)


class Table(Generic[R, K]):
    """Declares a table. Its name is part of its stored keys, and `key` gives the primary key.

    With the key `()`, the table holds at most one record.
    """

    def __init__(self, name: str, record: type[R], *, key: Callable[[R], K]) -> None:
        self._definition = Definition(name, record, key)

    def index(
        self, name: str, value: Callable[[R], V], *, unique: bool = False, counted: bool = False
    ) -> Index[R, V]:
        """Declares an index. Change its name whenever you change its value.

        In a `unique` one, no two records have the same value, unless that starts with `None`. A
        `counted` one keeps the number of records with each value, for `count_of`.
        """
        indexes = self._definition.indexes
        if name in self._definition.index_names():
            raise TypeError(f"the index {name} of {self._definition.name} is declared twice")
        indexes.append(index := Index(name, value, unique, counted))
        return index

    def of(self, key: bytes | str) -> "Records[R, K]":
        """The records of the entity with this key, which must be that of the running command."""
        return Records(Storage(self._definition, encode(key)))


class Records(Generic[R, K]):
    """The records of one table in one entity.

    Changes are part of the running command. One that raises `Conflict` has not touched the record.
    """

    def __init__(self, storage: Storage[R]) -> None:
        self._storage, self._table, self._layout = storage, storage.table, storage.layout

    def get(self, key: K) -> R | None:
        """The record with this primary key."""
        return self._storage.read(encode_key(key))

    def __contains__(self, key: K) -> bool:
        return store.get(self._layout.records + encode_key(key)) is not None

    def __len__(self) -> int:
        """The number of records. It reads one row."""
        return self._layout.read_header().count

    def insert(self, record: R) -> None:
        """Adds a record. Raises `Conflict` if its primary key or a unique value is taken."""
        record, data = self._table.encode(record)
        key = encode_key(self._table.key(record))
        if store.get(self._layout.records + key) is not None:
            raise Conflict(f"{self._table.name} already has this key")
        self._storage.change(key, None, record, data)

    def put(self, record: R) -> R | None:
        """Adds a record or replaces the one with its primary key, which it returns.

        Raises `Conflict` if another record has one of its unique values.
        """
        record, data = self._table.encode(record)
        key = encode_key(self._table.key(record))
        old = self._storage.read(key)
        self._storage.change(key, old, record, data)
        return old

    def delete(self, key: K) -> R | None:
        """Removes and returns the record with this primary key."""
        encoded = encode_key(key)
        old = self._storage.read(encoded)
        if old is not None:
            self._storage.change(encoded, old, None)
        return old

    def all(self) -> Query[R]:
        """A query for all records, in the order of their primary keys."""
        return Query(self._storage)

    def by(self, index: Index[R, Any]) -> Query[R]:
        """A query for all records, in the order of an index and then of their primary keys."""
        if index not in self._table.indexes:
            raise ValueError(f"{index.name} is not an index of {self._table.name}")
        return Query(self._storage, index)

    def find(self, index: Index[R, V], value: V) -> R | None:
        """The first record that has this value in an index."""
        return self.by(index).equal(value).first()

    def count_of(self, index: Index[R, V], value: V) -> int:
        """The number of records that have this value in a counted index."""
        query = self.by(index)
        if not index.counted:
            raise ValueError(f"the index {index.name} of {self._table.name} is not counted")
        id = self._layout.read_header().complete(index)
        if id is None:
            return len(query.equal(value).rows())
        return store.get_int(self._layout.counter(id, encode_key(value)))

    def fill_indexes(self) -> bool:
        """Takes one step towards complete indexes, and returns whether nothing is left to do.

        The host calls it for the tables that the application lists in `App.indexes`. Every write
        takes such a step too. If records share a value of a new unique index, the index is
        completed all the same, and the next call raises a `Conflict` that names them.
        """
        return self._storage.fill_indexes()
