"""What tables need from their host, which stores the records and maintains the indexes.

See wit/tables.wit. Keys and index values are encoded, and records are JSON.
"""

from typing import NamedTuple, Protocol


class Reading(NamedTuple):
    """A record as the guest understands it."""

    key: bytes
    json: str
    values: list[bytes]
    """Its value in each index."""
    copies: list[tuple[list[bytes], str]]
    """For each shared index: its values, and the JSON that their entries hold."""


class Selection(NamedTuple):
    """A position is the value of the index, if there is an index, and the primary key."""

    by: int | None
    """The position of the index among those of the table."""
    start: bytes
    end: bytes
    reverse: bool
    after: bytes | None
    """Leaves out this position, and all that come before it."""
    offset: int
    limit: int


class StoredTable(Protocol):
    """One table of one entity. A call that raises has changed nothing."""

    def get(self, key: bytes) -> str | None: ...
    def count(self) -> int: ...
    def count_of(self, index: int, value: bytes) -> int: ...
    def insert(self, record: Reading) -> None: ...
    def put(self, record: Reading) -> str | None: ...
    def delete(self, key: bytes) -> str | None: ...
    def fill(self) -> bool: ...

    def query(self, selection: Selection) -> tuple[str, bytes | None]:
        """The first records as lines, and the position of the last one if more may follow."""
