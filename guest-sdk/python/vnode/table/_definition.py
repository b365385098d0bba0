"""What a guest declares about a table: its name, its records and its indexes."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from .. import _json
from .._codecs import Definitions, Mismatch
from .._hints import codec_of
from .._listing import TABLES
from .._values import Error
from ._key import SortKey, encode_key

R = TypeVar("R")
K = TypeVar("K", bound=SortKey)


@dataclass(frozen=True)
class Index(Generic[R, K]):
    """Orders the records of a table by a value. `Table.index` declares one."""

    name: str
    value: Callable[[R], K]
    unique: bool
    counted: bool

    def value_of(self, record: R) -> bytes:
        return encode_key(self.value(record))


@dataclass(frozen=True)
class Shared(Generic[R]):
    """An index that spans entities."""

    name: str
    value: "Callable[[R], SortKey | list[SortKey]]"
    stored: Callable[[R], str]
    """Gives the JSON of a record's entries."""


class Definition(Generic[R]):
    def __init__(self, name: str, record: type[R], key: Callable[[R], SortKey]) -> None:
        self.name, self.record, self.key = name, record, key
        self.shared: list[Shared[R]] = []
        self.indexes: list[Index[R, Any]] = []
        self._codec, known = codec_of(record), Definitions()
        self._has_floats = '"number"' in _json.dumps([self._codec.schema(known), known.schemas])
        TABLES[name] = self._codec, self.index_names

    def index_names(self) -> list[str]:
        return [one.name for one in self.indexes] + [one.name for one in self.shared]

    def encode(self, record: R) -> tuple[R, bytes]:
        """The record as it will be read, and its bytes."""
        try:
            plain = self._codec.dump(record)
        except Mismatch as why:
            raise TypeError(f"a record of {self.name} does not have its type: {why}") from None
        # A `float` field may hold an int, which has other bytes in a key.
        return self._codec.load(plain) if self._has_floats else record, _json.dumps(plain).encode()

    def decode(self, data: bytes) -> R:
        try:
            record: R = self._codec.load(_json.loads(data))
        except ValueError as why:
            raise Error(f"a record of {self.name} cannot be read: {why}") from None
        return record
