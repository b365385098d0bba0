"""The rows of a table. All are private rows, whose keys start with the entity's key and the
table's name. guest-sdk/tests/tables.txt pins the bytes.

| Rest of the key | Value |
|---|---|
| 0 | the `Header`, as JSON |
| 1, primary key | the record, as JSON |
| 2, index id, 0, value, primary key | the primary key |
| 2, index id, 1, value | the number of records with this value, in decimal |
| 2, index id, 2, value | the value, if several records have it although the index is unique |
| 3, primary key | the entries that the record has in shared indexes, as JSON |
"""

from dataclasses import dataclass, field
from typing import Any

from .. import _json, _runtime, store
from ._definition import Index
from ._key import encode_key


@dataclass
class StoredIndex:
    id: int
    name: str
    unique: bool
    counted: bool
    lacks_from: str | None = None
    """While the index is being filled: the lowest primary key that it may lack, in hexadecimal."""

    def is_of(self, index: Index[Any, Any]) -> bool:
        """Whether it has the rows of this index, which do not depend on uniqueness."""
        return (self.name, self.counted) == (index.name, index.counted)

    def covers(self, key: bytes) -> bool:
        """Whether it has the entry of the record with this primary key, if there is one."""
        return self.lacks_from is None or key.hex() < self.lacks_from


@dataclass
class Header:
    """What a table knows about itself. An empty table has no header."""

    count: int = 0
    indexes: list[StoredIndex] = field(default_factory=list)
    """The indexes that every write since their creation has maintained."""
    dropped: list[int] = field(default_factory=list)
    """The ids of dropped indexes whose rows are not all deleted yet."""
    unchecked_from: str | None = None
    """After an index has become unique: the lowest primary key that has not been checked for
    duplicates, in hexadecimal."""

    def complete(self, index: Index[Any, Any]) -> int | None:
        """The id of an index, if it has an entry for every record."""
        stored = next((one for one in self.indexes if one.is_of(index)), None)
        return stored.id if stored and stored.lacks_from is None else None

    def to_json(self) -> dict[str, Any]:
        indexes = [{k: v for k, v in vars(one).items() if v is not None} for one in self.indexes]
        rest = {
            "indexes": indexes or None,
            "dropped": list(self.dropped) or None,
            "unchecked_from": self.unchecked_from,
        }
        return {"count": self.count, **{name: one for name, one in rest.items() if one is not None}}


class Layout:
    """Builds the keys of one table."""

    def __init__(self, entity: bytes, table: str) -> None:
        private = _runtime.transaction.extended().private_prefix(entity)
        self._prefix = private + encode_key((entity, table))
        self._header = self._prefix + encode_key(0)
        self.records = self._prefix + encode_key(1)
        self.entity = entity

    def shared(self) -> bytes:
        return self._prefix + encode_key(3)

    def index(self, id: int) -> bytes:
        """The prefix of all rows of an index."""
        return self._prefix + encode_key((2, id))

    def entries(self, id: int) -> bytes:
        return self._prefix + encode_key((2, id, 0))

    def counter(self, id: int, value: bytes) -> bytes:
        return self._prefix + encode_key((2, id, 1)) + value

    def duplicates(self, id: int) -> bytes:
        return self._prefix + encode_key((2, id, 2))

    def read_header(self) -> Header:
        data = store.get(self._header)
        if data is None:
            return Header()
        found = _json.loads(data)
        indexes = [StoredIndex(**one) for one in found.get("indexes", ())]
        dropped = found.get("dropped", [])
        return Header(found["count"], indexes, dropped, found.get("unchecked_from"))

    def write_header(self, header: Header) -> None:
        if header.count or header.dropped:
            store.put(self._header, _json.dumps(header.to_json()))
        else:
            store.delete(self._header)
