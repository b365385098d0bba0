"""Sends a record's entries to the shared indexes.

A row beside the record says what has been sent. Comparing with that row, and not with the old
record, also corrects what a version with other indexes has left behind.
"""

from collections.abc import Iterator

from .. import _json, effects, store
from .._runtime import Call
from ._definition import Definition, R
from ._key import SortKey, encode_key
from ._layout import Layout


def entity_of(index: str, first: SortKey) -> str:
    """The key of the entity that has an index's entries with this first part."""
    return f"vnode.index:{index}:{encode_key(first).hex()}"


def share(table: Definition[R], layout: Layout, key: bytes, record: R | None) -> int:
    """Brings the indexes in line with the record of a primary key, and counts the messages."""
    row, messages = layout.shared() + key, 0
    sent = _json.loads(store.get(row) or "{}")
    wanted: dict[str, dict[str, str]] = {}
    if record is not None:
        for index, position, stored in sorted(
            _entries(table, encode_key(layout.entity) + key, record)
        ):
            wanted.setdefault(index, {})[position] = stored
    for index in sorted(sent | wanted):
        old, new = sent.get(index, {}), wanted.get(index, {})
        if old != new:
            changes = {position: new.get(position) for position in sorted(old | new)}
            effects.send(Call("INDEX.SET", index, layout.entity, _json.dumps(changes)))
            messages += 1
    if messages and wanted:
        store.put(row, _json.dumps(wanted))
    elif messages:
        store.delete(row)
    return messages


def _entries(table: Definition[R], suffix: bytes, record: R) -> Iterator[tuple[str, str, str]]:
    for index in table.shared:
        values, stored = index.value(record), index.stored(record)
        for parts in map(_parts, values if isinstance(values, list) else [values]):
            if parts[:1] != (None,):
                position = (encode_key(parts[1:]) + suffix).hex()
                yield entity_of(f"{table.name}.{index.name}", parts[:1]), position, stored


def _parts(value: SortKey) -> "tuple[SortKey, ...]":
    return sum(map(_parts, value), ()) if isinstance(value, tuple) else (value,)
