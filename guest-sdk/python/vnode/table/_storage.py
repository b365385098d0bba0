"""Changes records together with their index entries, and fills new indexes in bounded steps.

A write drops from the header each index that its guest version does not declare. An index that a
rolled-back version has not maintained is therefore filled anew, and never used as it was.
"""

from itertools import count
from typing import Any, Generic

from .. import store
from .._values import Conflict, Error
from ._definition import Definition, Index, R
from ._key import ESCAPE, NONE
from ._layout import Header, Layout, StoredIndex

STEP_ROWS = 200
"""The rows that one step reads or deletes for each index. A table of this size is indexed by its
first write, and scanned by queries until then."""


class Storage(Generic[R]):
    """One table of one entity. Keys and values are encoded."""

    def __init__(self, table: Definition[R], entity: bytes) -> None:
        self.table = table
        self.layout = Layout(entity, table.name)

    def read(self, key: bytes) -> R | None:
        data = store.get(self.layout.records + key)
        return None if data is None else self.table.decode(data)

    def change(self, key: bytes, old: R | None, new: R | None, data: bytes = b"") -> None:
        """Replaces `old`, the stored record with this primary key, by `new`, which is `data`."""
        header = self.layout.read_header()
        before = header.to_json()
        # A duplicate only stops the filling, because this write may be the one that removes it.
        self._maintain(header)
        if header.count and header.to_json() != before:
            self.layout.write_header(header)
        changes = []
        for stored, index in zip(header.indexes, self.table.indexes, strict=True):
            removed, added = (None if one is None else index.value_of(one) for one in (old, new))
            if removed == added:
                continue
            if added is not None and self._is_taken(stored, index, added):
                raise Conflict(f"this {stored.name} is already taken")
            if stored.covers(key):
                changes += [(stored, removed, False), (stored, added, True)]
        for stored, value, exists in changes:
            if value is not None:
                self._set_entry(stored, value, key, exists)
        if new is None:
            store.delete(self.layout.records + key)
        else:
            store.put(self.layout.records + key, data)
        if growth := (new is not None) - (old is not None):
            header.count += growth
            self.layout.write_header(header)

    def fill_indexes(self) -> bool:
        header = self.layout.read_header()
        blocked = self._maintain(header)
        # The header must match the entries even if the command ignores the error.
        self.layout.write_header(header)
        if blocked is not None:
            raise Conflict(f"two records of {self.table.name} have the same {blocked}; delete one")
        return not header.dropped and all(one.lacks_from is None for one in header.indexes)

    def scan_for(self, index: Index[R, Any]) -> list[tuple[bytes, R]]:
        """All records of a small table, with their positions in an index that is not complete."""
        rows = self._records(b"")
        if len(rows) > STEP_ROWS:
            why = f"the index {index.name} of {self.table.name} is not complete; see fill_indexes"
            raise Error(why, "INDEXING")
        return [(index.value_of(record) + key, record) for key, record in rows]

    def _records(self, start: bytes) -> list[tuple[bytes, R]]:
        """The records of one step from a primary key on, and one more."""
        prefix = self.layout.records
        rows = store.Range(prefix, start=prefix + start, limit=STEP_ROWS + 1).rows()
        return [(row.key[len(prefix) :], self.table.decode(row.value)) for row in rows]

    def _is_taken(self, stored: StoredIndex, index: Index[R, Any], value: bytes) -> bool:
        if stored.lacks_from is None or not _must_be_unique(stored, value):
            return self._has_duplicate(stored, value)
        return any(index.value_of(record) == value for _, record in self.scan_for(index))

    def _has_duplicate(self, stored: StoredIndex, value: bytes) -> bool:
        if not _must_be_unique(stored, value):
            return False
        prefix = self.layout.entries(stored.id) + value
        return bool(store.Range(prefix, end=prefix + ESCAPE, limit=1).keys())

    def _set_entry(self, stored: StoredIndex, value: bytes, key: bytes, exists: bool) -> None:
        entry = self.layout.entries(stored.id) + value + key
        if exists:
            store.put(entry, key)
        else:
            store.delete(entry)
        if stored.counted:
            counter = self.layout.counter(stored.id, value)
            if total := store.get_int(counter) + (1 if exists else -1):
                store.put(counter, total)
            else:
                store.delete(counter)

    def _maintain(self, header: Header) -> str | None:
        """Makes the header list the declared indexes in their order, and takes one step.

        Returns the name of a unique index that cannot be filled because of a duplicate.
        """
        others, header.indexes, blocked = header.indexes, [], None
        ids = count(max([one.id for one in others] + header.dropped, default=-1) + 1)
        for index in self.table.indexes:
            stored = next((one for one in others if one.is_of(index)), None)
            if stored is None:
                lacks_from = "" if header.count else None
                stored = StoredIndex(next(ids), index.name, index.unique, index.counted, lacks_from)
            else:
                others.remove(stored)
            stored.unique = index.unique
            if not self._fill(stored, index):
                blocked = index.name
            header.indexes.append(stored)
        header.dropped += [one.id for one in others]
        if header.dropped:
            rows = store.Range(self.layout.index(header.dropped[-1]), limit=STEP_ROWS)
            if rows.delete() < STEP_ROWS:
                header.dropped.pop()
        return blocked

    def _fill(self, stored: StoredIndex, index: Index[R, Any]) -> bool:
        """Adds the next records to an incomplete index. Returns false at a duplicate."""
        if stored.lacks_from is None:
            return True
        for nth, (key, record) in enumerate(self._records(bytes.fromhex(stored.lacks_from))):
            value = index.value_of(record)
            if nth == STEP_ROWS or self._has_duplicate(stored, value):
                stored.lacks_from = key.hex()
                return nth == STEP_ROWS
            self._set_entry(stored, value, key, True)
        stored.lacks_from = None
        return True


def _must_be_unique(stored: StoredIndex, value: bytes) -> bool:
    return stored.unique and not value.startswith(NONE)
