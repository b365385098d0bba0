"""Changes records together with their index entries, and fills new indexes in bounded steps.

A write drops from the header each index that its guest version does not declare. An index that a
rolled-back version has not maintained is therefore filled anew, and never used as it was.
"""

from collections.abc import Iterable, Iterator
from itertools import count
from typing import Any, Generic

from .. import log, store
from .._values import Conflict, Error
from ._definition import Definition, Index, R
from ._key import ESCAPE, NONE
from ._layout import Header, Layout, StoredIndex
from ._sharing import share

STEP_ROWS = 200
"""The rows that one step reads or deletes for each index."""

SCAN_ROWS_MAX = 2000
"""The largest table that is scanned in place of an incomplete index."""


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
        if self.table.shared:
            share(self.table, self.layout, key, new)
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
        before = header.to_json()
        self._maintain(header)
        if header.to_json() != before:
            self.layout.write_header(header)
        is_filling = any(one.lacks_from is not None for one in header.indexes)
        if is_filling or header.dropped or header.unchecked_from is not None:
            return False
        duplicate = self._first_duplicate(header)
        # An error rolls its command back, so it waits until the last step is committed.
        if duplicate is not None and header.to_json() == before:
            raise Conflict(duplicate)
        return duplicate is None

    def scan_for(self, index: Index[R, Any], start: bytes = b"") -> Iterator[tuple[bytes, R]]:
        """The records from a primary key on, in place of an index that is not complete."""
        if self.layout.read_header().count > SCAN_ROWS_MAX:
            why = f"the index {index.name} of {self.table.name} is not complete; see App.indexes"
            log.warn(why)
            raise Error(why, "INDEXING")
        following: bytes | None = start
        while following is not None:
            records, following = self._step(following)
            yield from records

    def _step(self, start: bytes) -> tuple[list[tuple[bytes, R]], bytes | None]:
        """The records of one step with their primary keys, and the next key."""
        prefix = self.layout.records
        rows = store.Range(prefix, start=prefix + start, limit=STEP_ROWS + 1).rows()
        following = rows.pop().key[len(prefix) :] if len(rows) > STEP_ROWS else None
        return [(row.key[len(prefix) :], self.table.decode(row.value)) for row in rows], following

    def _is_taken(self, stored: StoredIndex, index: Index[R, Any], value: bytes) -> bool:
        if not _must_be_unique(stored, value):
            return False
        if self._holders(stored, value, 1):
            return True
        if stored.lacks_from is None:
            return False
        unindexed = self.scan_for(index, bytes.fromhex(stored.lacks_from))
        return any(index.value_of(record) == value for _, record in unindexed)

    def _holders(self, stored: StoredIndex, value: bytes, limit: int) -> list[bytes]:
        """The primary keys of the first entries with this value."""
        prefix = self.layout.entries(stored.id) + value
        return [row.value for row in store.Range(prefix, end=prefix + ESCAPE, limit=limit).rows()]

    def _duplicate(self, stored: StoredIndex, value: bytes) -> str | None:
        """Names two records that have this value, if there are two."""
        holders = self._holders(stored, value, 2)
        if not holders[1:]:
            return None
        keys = [repr(self.table.key(one)) for one in map(self.read, holders) if one is not None]
        which = f"two records of {self.table.name} have the same {stored.name}"
        return f"{which}: {' and '.join(keys)}; change or delete one"

    def _first_duplicate(self, header: Header) -> str | None:
        for stored in (one for one in header.indexes if one.unique):
            # A version in which the index is not unique leaves marks behind.
            for mark in store.Range(self.layout.duplicates(stored.id), limit=STEP_ROWS).rows():
                if duplicate := self._duplicate(stored, mark.value):
                    return duplicate
        return None

    def _unmark_if_resolved(self, stored: StoredIndex, value: bytes) -> None:
        mark = self.layout.duplicates(stored.id) + value
        if store.get(mark) is not None and self._duplicate(stored, value) is None:
            store.delete(mark)

    def _set_entry(self, stored: StoredIndex, value: bytes, key: bytes, exists: bool) -> None:
        entry = self.layout.entries(stored.id) + value + key
        if exists:
            store.put(entry, key)
        else:
            store.delete(entry)
            if stored.unique:
                self._unmark_if_resolved(stored, value)
        if stored.counted:
            counter = self.layout.counter(stored.id, value)
            if total := store.get_int(counter) + (1 if exists else -1):
                store.put(counter, total)
            else:
                store.delete(counter)

    def _maintain(self, header: Header) -> None:
        """Makes the header list the declared indexes in their order, and takes one step."""
        others, header.indexes = header.indexes, []
        ids = count(max([one.id for one in others] + header.dropped, default=-1) + 1)
        for index in self.table.indexes:
            stored = next((one for one in others if one.is_of(index)), None)
            if stored is None:
                lacks_from = "" if header.count else None
                stored = StoredIndex(next(ids), index.name, index.unique, index.counted, lacks_from)
            else:
                others.remove(stored)
            if index.unique and not stored.unique:
                header.unchecked_from = ""
            stored.unique = index.unique
            self._fill(stored, index)
            header.indexes.append(stored)
        header.dropped += [one.id for one in others]
        if header.dropped:
            rows = store.Range(self.layout.index(header.dropped[-1]), limit=STEP_ROWS)
            if rows.delete() < STEP_ROWS:
                header.dropped.pop()
        self._check(header)

    def _check(self, header: Header) -> None:
        """Checks the next records for duplicates, after an index has become unique."""
        if header.unchecked_from is None:
            return
        records, following = self._step(bytes.fromhex(header.unchecked_from))
        for stored, index in zip(header.indexes, self.table.indexes, strict=True):
            self._mark_shared(stored, [index.value_of(record) for _, record in records])
        header.unchecked_from = None if following is None else following.hex()

    def _fill(self, stored: StoredIndex, index: Index[R, Any]) -> None:
        """Adds the next records to an incomplete index."""
        if stored.lacks_from is None:
            return
        records, following = self._step(bytes.fromhex(stored.lacks_from))
        values = {key: index.value_of(record) for key, record in records}
        for key, value in values.items():
            self._set_entry(stored, value, key, True)
        self._mark_shared(stored, values.values())
        stored.lacks_from = None if following is None else following.hex()

    def _mark_shared(self, stored: StoredIndex, values: Iterable[bytes]) -> None:
        """Marks the values that should be unique and are not, and logs the first."""
        duplicate: str | None = None
        for value in values:
            if _must_be_unique(stored, value) and (found := self._duplicate(stored, value)):
                store.put(self.layout.duplicates(stored.id) + value, value)
                duplicate = duplicate or found
        if duplicate is not None:
            log.warn(duplicate)


def _must_be_unique(stored: StoredIndex, value: bytes) -> bool:
    return stored.unique and not value.startswith(NONE)
