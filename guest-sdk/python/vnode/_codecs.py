"""Checks and converts between typed values and JSON values, and describes them as JSON Schema."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass
from enum import Enum
from functools import cached_property
from itertools import count, repeat
from typing import Any, NamedTuple, TypeAlias

from . import _json

Schema: TypeAlias = dict[str, Any]
Convert: TypeAlias = Callable[[Any], Any]


class Mismatch(ValueError):
    """A value does not have its type. The text omits the value, which may be confidential."""

    def __init__(self, why: str) -> None:
        super().__init__(why)
        self.path = ""

    def inside(self, part: str) -> "Mismatch":
        self.path = part + self.path
        return self

    def __str__(self) -> str:
        return f"{self.args[0]} at {self.path.removeprefix('.')}" if self.path else self.args[0]


class Definitions:
    """The schemas of the named types that other schemas refer to."""

    def __init__(self) -> None:
        self.schemas: dict[str, Schema] = {}
        self._names: dict[object, str] = {}

    def refer(self, key: object, name: str, describe: Callable[[], Schema]) -> Schema:
        if key not in self._names:
            names = (f"{name}{n if n > 1 else ''}" for n in count(1))
            name = next(one for one in names if one not in self._names.values())
            self._names[key] = name
            self.schemas[name] = describe()
        return {"$ref": f"#/$defs/{self._names[key]}"}


class Codec(ABC):
    """One type. Both conversions raise `Mismatch` for a value of another type."""

    is_text = False
    """Whether an argument of this type is sent as its bare text."""

    @abstractmethod
    def load(self, value: Any) -> Any:
        """Converts a JSON value."""

    def dump(self, value: Any) -> Any:
        """Converts to a JSON value."""
        return self.load(value)

    def quick_test(self, variable: str) -> str:
        """An expression that is true only if both conversions return the variable as it is."""
        return "False"

    @abstractmethod
    def schema(self, definitions: Definitions) -> Schema: ...

    def parse(self, text: str) -> Any:
        """Converts a part of a URL or a key, in which a string has no quotes."""
        try:
            return self.load(text)
        except Mismatch as mismatch:
            with suppress(ValueError):
                return self.load(_json.loads(text))
            raise mismatch from None

    def parse_all(self, texts: list[str]) -> Any:
        """Converts the values of a name in a query. Unless it is a list, the last counts."""
        return self.parse(texts[-1])


class Anything(Codec):
    def load(self, value: Any) -> Any:
        return value

    def schema(self, definitions: Definitions) -> Schema:
        return {}


class Exactly(Codec):
    """`None` or `bool`."""

    def __init__(self, kind: type, name: str) -> None:
        self._kind, self._name = kind, name

    def load(self, value: Any) -> Any:
        if type(value) is not self._kind:
            raise Mismatch(f"expected {self._name}")
        return value

    def quick_test(self, variable: str) -> str:
        return f"{variable} is None" if self._kind is type(None) else f"type({variable}) is bool"

    def schema(self, definitions: Definitions) -> Schema:
        return {"type": self._name}


class Text(Codec):
    is_text = True

    def load(self, value: Any) -> Any:
        if not isinstance(value, str):
            raise Mismatch("expected a string")
        if not value.isascii():
            try:
                value.encode()
            except UnicodeEncodeError:
                raise Mismatch("expected a string without lone surrogates") from None
        return value

    def quick_test(self, variable: str) -> str:
        return f"type({variable}) is str and {variable}.isascii()"

    def schema(self, definitions: Definitions) -> Schema:
        return {"type": "string"}


class Formatted(Codec):
    """A type that is written as a string, such as a date."""

    is_text = True

    def __init__(self, kind: type, name: str, read: Convert, write: Convert) -> None:
        self._kind, self._name, self._read, self._write = kind, name, read, write

    def load(self, value: Any) -> Any:
        if isinstance(value, str):
            with suppress(ValueError):
                return self._read(value)
        raise Mismatch(f"expected a string in the format {self._name}")

    def dump(self, value: Any) -> Any:
        if type(value) is not self._kind:
            raise Mismatch(f"expected {self._kind.__name__}")
        return self._write(value)

    def schema(self, definitions: Definitions) -> Schema:
        return {"type": "string", "format": self._name}


@dataclass(frozen=True)
class Within:
    """The inclusive bounds of a number, as in `Annotated[int, Within(1, 100)]`."""

    minimum: float | None = None
    maximum: float | None = None


class Number(Codec):
    """`int`, which has at most 64 bits so that every SDK can read it, or `float`."""

    def __init__(self, kind: type, bounds: Within) -> None:
        self._is_int, self._bounds = kind is int, bounds
        widest = math.nextafter(math.inf, 0)
        least, most = (-(2**63), 2**64 - 1) if self._is_int else (-widest, widest)
        self._least = least if bounds.minimum is None else bounds.minimum
        self._most = most if bounds.maximum is None else bounds.maximum

    def load(self, value: Any) -> Any:
        if type(value) is not int and (self._is_int or type(value) is not float):
            raise Mismatch("expected an integer" if self._is_int else "expected a number")
        if not self._least <= value <= self._most:
            bound = f"least {self._least}" if value < self._least else f"most {self._most}"
            raise Mismatch(f"expected at {bound}")
        return value if self._is_int else float(value)

    def quick_test(self, variable: str) -> str:
        bounds = (self._least, self._most)
        if not all(type(one) in (int, float) and math.isfinite(one) for one in bounds):
            return "False"
        kind = "int" if self._is_int else "float"
        return f"type({variable}) is {kind} and {self._least!r} <= {variable} <= {self._most!r}"

    def schema(self, definitions: Definitions) -> Schema:
        # JSON has no infinity, and such a bound excludes nothing.
        unbounded = (None, math.inf, -math.inf)
        bounds = {name: one for name, one in vars(self._bounds).items() if one not in unbounded}
        return {"type": "integer" if self._is_int else "number", **bounds}


class Choice(Codec):
    """A `Literal`, or with a name an `Enum`."""

    def __init__(self, members: Iterable[Any], name: str | None = None) -> None:
        self._name = name
        self._pairs = [(one, one.value if isinstance(one, Enum) else one) for one in members]
        self._values = [value for _, value in self._pairs]

    def load(self, value: Any) -> Any:
        for member, known in self._pairs:
            if type(known) is type(value) and known == value:
                return member
        raise Mismatch(f"expected one of {_json.dumps(self._values)}")

    def dump(self, value: Any) -> Any:
        plain = value.value if isinstance(value, Enum) else value
        self.load(plain)
        return plain

    def schema(self, definitions: Definitions) -> Schema:
        is_text = all(isinstance(value, str) for value in self._values)
        schema = {**({"type": "string"} if is_text else {}), "enum": self._values}
        return definitions.refer(self, self._name, lambda: schema) if self._name else schema


class Either(Codec):
    """A union. The first member that accepts a value converts it."""

    def __init__(self, members: Sequence[Codec], is_optional: bool) -> None:
        self._members, self.is_optional = members, is_optional

    def load(self, value: Any) -> Any:
        return self._first("load", value)

    def dump(self, value: Any) -> Any:
        plain = self._first("dump", value)
        if self._may_mistake_bytes and _shape(self.load(plain)) != _shape(value):
            raise Mismatch(
                "a union cannot tell these bytes from text, because JSON holds both as strings; "
                "give each class in the union a field with its own Literal type"
            )
        return plain

    @cached_property
    def _may_mistake_bytes(self) -> bool:
        known = Definitions()
        return len(self._members) > 1 and '"byte"' in _json.dumps(
            [self.schema(known), known.schemas]
        )

    def parse_all(self, texts: list[str]) -> Any:
        with suppress(Mismatch):
            return super().parse_all(texts)
        return self._first("parse_all", texts)

    def _first(self, direction: str, value: Any) -> Any:
        if value is None and self.is_optional:
            return None
        reasons = []
        for member in self._members:
            try:
                return getattr(member, direction)(value)
            except Mismatch as mismatch:
                reasons.append(mismatch)
        raise reasons[0] if len(reasons) == 1 else Mismatch(", or ".join(map(str, reasons)))

    def schema(self, definitions: Definitions) -> Schema:
        schemas = [member.schema(definitions) for member in self._members]
        if not self.is_optional:
            return {"anyOf": schemas}
        if len(schemas) == 1 and "type" in schemas[0] and "enum" not in schemas[0]:
            return {**schemas[0], "type": [schemas[0]["type"], "null"]}
        return {"anyOf": [*schemas, {"type": "null"}]}


def _shape(value: Any) -> object:
    """Where a value has bytes."""
    if isinstance(value, Mapping):
        return [_shape(one) for one in value.values()]
    if isinstance(value, (list, tuple)):
        return [_shape(one) for one in value]
    if is_dataclass(value):
        return [_shape(getattr(value, field.name)) for field in fields(value)]
    return isinstance(value, (bytes, bytearray, memoryview))


def _items(converters: Iterable[Convert], values: Any) -> list[Any]:
    if not isinstance(values, (list, tuple)):
        raise Mismatch("expected an array")
    converted: list[Any] = []
    try:
        for convert, value in zip(converters, values, strict=False):
            converted.append(convert(value))
    except Mismatch as mismatch:
        raise mismatch.inside(f"[{len(converted)}]") from None
    return converted


class Array(Codec):
    """`list[T]` or `tuple[T, ...]`."""

    def __init__(self, kind: Convert, item: Codec) -> None:
        self._kind, self._item = kind, item

    def load(self, value: Any) -> Any:
        return self._kind(_items(repeat(self._item.load), value))

    def dump(self, value: Any) -> Any:
        return _items(repeat(self._item.dump), value)

    def parse_all(self, texts: list[str]) -> Any:
        with suppress(Mismatch):
            return super().parse_all(texts)
        return self._kind(_items(repeat(self._item.parse), texts))

    def schema(self, definitions: Definitions) -> Schema:
        return {"type": "array", "items": self._item.schema(definitions)}


class Tuple(Codec):
    def __init__(self, parts: Sequence[Codec]) -> None:
        self._parts = parts

    def load(self, value: Any) -> Any:
        return tuple(_items((part.load for part in self._parts), self._sized(value)))

    def dump(self, value: Any) -> Any:
        return _items((part.dump for part in self._parts), self._sized(value))

    def _sized(self, value: Any) -> Any:
        if isinstance(value, (list, tuple)) and len(value) != len(self._parts):
            raise Mismatch(f"expected an array of {len(self._parts)} items")
        return value

    def schema(self, definitions: Definitions) -> Schema:
        parts = [part.schema(definitions) for part in self._parts]
        size = len(parts)
        return {"type": "array", "prefixItems": parts, "minItems": size, "maxItems": size}


class Map(Codec):
    def __init__(self, key: Codec, item: Codec) -> None:
        self._key, self._item = key, item

    def load(self, value: Any) -> Any:
        return self._pairs(self._key.parse, self._item.load, value)

    def dump(self, value: Any) -> Any:
        return self._pairs(lambda key: str(self._key.dump(key)), self._item.dump, value)

    @staticmethod
    def _pairs(convert_key: Convert, convert: Convert, values: Any) -> dict[Any, Any]:
        if not isinstance(values, Mapping):
            raise Mismatch("expected an object")
        try:
            return {convert_key(key): convert(value) for key, value in values.items()}
        except Mismatch as mismatch:
            raise mismatch.inside("[…]") from None

    def schema(self, definitions: Definitions) -> Schema:
        return {"type": "object", "additionalProperties": self._item.schema(definitions)}


class Field(NamedTuple):
    attribute: str
    name: str
    """Its name in JSON."""
    codec: Codec
    has_default: bool

    @property
    def is_optional(self) -> bool:
        return isinstance(self.codec, Either) and self.codec.is_optional


class Record(Codec):
    """A dataclass. Unknown fields are ignored, and a missing optional one is `None`."""

    def __init__(self, kind: type, name: str) -> None:
        self._kind, self._name = kind, name
        self.fields: list[Field] = []
        """Filled in later, because a field may have this type."""

    def load(self, value: Any) -> Any:
        if not isinstance(value, dict):
            raise Mismatch("expected an object")
        members = {}
        for field in self.fields:
            attribute, name, codec, has_default = field
            if name in value:
                try:
                    members[attribute] = codec.load(value[name])
                except Mismatch as mismatch:
                    raise mismatch.inside(f".{name}") from None
            elif not has_default:
                if not field.is_optional:
                    raise Mismatch(f"missing field {name}")
                members[attribute] = None
        try:
            return self._kind(**members)
        except ValueError as refusal:
            raise Mismatch(str(refusal)) from None

    def dump(self, value: Any) -> Any:
        if not isinstance(value, self._kind):
            raise Mismatch(f"expected {self._kind.__name__}")
        members = {}
        try:
            for attribute, name, codec, _ in self.fields:
                members[name] = codec.dump(getattr(value, attribute))
        except Mismatch as mismatch:
            raise mismatch.inside(f".{name}") from None
        return members

    def schema(self, definitions: Definitions) -> Schema:
        def describe() -> Schema:
            # Sorted as by the Rust SDK, so that a guest gives the same client in either language.
            fields = sorted(self.fields, key=lambda field: field.name)
            return {
                "type": "object",
                "properties": {one.name: one.codec.schema(definitions) for one in fields},
                "required": [
                    one.name for one in fields if not (one.has_default or one.is_optional)
                ],
            }

        return definitions.refer(self, self._name, describe)
