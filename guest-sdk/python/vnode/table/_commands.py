"""The internal commands of a guest that has listed its tables with indexes."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import islice, product
from typing import Any

from .. import _json, _listing, effects, store
from .._command import Command
from .._runtime import Call
from .._values import Conflict, Key
from . import Table
from ._sharing import share
from ._storage import Storage

_STEP_WORK = 100
"""The number of rows and messages after which a step ends."""


@dataclass
class _Entry:
    """An entry, as the entity of its index stores it."""

    position: str
    """The rest of the value, the record's entity and its primary key, in hexadecimal."""
    entity: str
    record: str
    """JSON."""


_ENTRIES = Table("vnode.entries", _Entry, key=lambda entry: entry.position)


class _Step:
    """Each stage goes on from a primary key, and returns the one at which it has stopped."""

    def __init__(self) -> None:
        self._work = _STEP_WORK

    def take(self, tables: list[Storage[Any]], cursor: str) -> str:
        """The cursor is the number of a stage, a colon and a primary key in hexadecimal."""
        first, _, start = cursor.partition(":")
        stages = enumerate(product(tables, (self._own, self._records, self._sent)))
        for number, (rows, stage) in islice(stages, int(first or 0), None):
            if (following := stage(rows, bytes.fromhex(start))) is not None:
                return f"{number}:{following.hex()}"
            start = ""
        return ""

    def _own(self, rows: Storage[Any], start: bytes) -> bytes | None:
        try:
            return None if rows.fill_indexes() else start
        except Conflict:
            # The index is complete, and the log names the duplicates.
            return None

    def _records(self, rows: Storage[Any], start: bytes) -> bytes | None:
        return self._visit(rows, rows.layout.records, start) if rows.table.shared else None

    def _sent(self, rows: Storage[Any], start: bytes) -> bytes | None:
        """The records of these rows may be gone."""
        return self._visit(rows, rows.layout.shared(), start)

    def _visit(self, rows: Storage[Any], prefix: bytes, start: bytes) -> bytes | None:
        keys = store.Range(prefix, start=prefix + start, limit=self._work + 1).keys()
        for key in (one.removeprefix(prefix) for one in keys):
            if not self._work:
                return key
            messages = share(rows.table, rows.layout, key, rows.read(key))
            self._work = max(0, self._work - 1 - messages)
        return None


def set_(key: Key, entity: str, changes: bytes) -> None:
    """Update a shared index"""
    entries = _ENTRIES.of(key)
    for position, record in _json.loads(changes).items():
        if record is None:
            entries.delete(position)
        else:
            entries.put(_Entry(position, entity, record))


def read(key: Key, selection: bytes) -> str:
    """Read a shared index"""
    entries, wanted = _ENTRIES.of(key), _json.loads(selection)
    query = entries.all().at_least(wanted["start"]).below(wanted["end"]).after(wanted["cursor"])
    query = query.offset(wanted["offset"]).limit(wanted["limit"])
    page = (query.reverse() if wanted["reverse"] else query).page()
    rows = [{"entity": one.entity, "record": one.record} for one in page.rows]
    return _json.dumps({"rows": rows, "next": page.next, "count": len(entries)})


def commands_of(tables: Iterable[Table[Any, Any]]) -> list[Command]:
    definitions = [table._definition for table in tables]
    _listing.LISTED.update(of.name for of in definitions)

    def names(key: Key) -> str:
        """List the indexes"""
        return _json.dumps([f"{of.name}.{one}" for of in definitions for one in of.index_names()])

    def fill(key: Key, cursor: str, mode: str) -> str:
        """Fill an entity's indexes"""
        cursor = _Step().take([Storage(one, key) for one in definitions], cursor)
        if cursor and mode == "all":
            effects.send(Call("INDEX.FILL", key, cursor, mode))
        return cursor

    commands = [
        Command(names, "read"),
        Command(fill, "write"),
        Command(set_, "write"),
        Command(read, "read"),
    ]
    for command in commands:
        command.name = f"INDEX.{command.name}"
    return commands
