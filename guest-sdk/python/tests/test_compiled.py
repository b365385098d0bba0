"""The generated conversions of a dataclass against the general ones."""

import json
from dataclasses import dataclass, field
from enum import Enum
from functools import partial
from typing import Annotated, Any

import pytest

from vnode._codecs import Convert, Mismatch, Record, Within
from vnode._hints import codec_of


class Colour(Enum):
    RED = "red"


@dataclass
class Inner:
    id: int


@dataclass
class Outer:
    count: Annotated[int, Within(0, 9)]
    from_: str
    price: float
    is_new: bool
    colour: Colour
    inner: Inner | None
    tags: list[str] = field(default_factory=list)


VALID = {"count": 1, "from": "a", "price": 1.5, "is_new": True, "colour": "red", "inner": None}
VALUES = json.loads(
    '[0, 10, -1, 1.0, 1e99, 36893488147419103232, true, null, "", "red", ["a"], [1], {},'
    ' {"id": 1, "x": 2}]'
)


def outcome(convert: Convert, value: Any) -> str:
    try:
        return repr(convert(value))
    except Mismatch as mismatch:
        return f"refused: {mismatch}"


@pytest.mark.parametrize("name", [*VALID, "tags", "unknown"])
def test_each_field_gives_the_same_values_and_errors(name: str) -> None:
    codec = codec_of(Outer)
    assert isinstance(codec, Record)
    assert "load" in vars(codec)
    whole = {**VALID, "tags": []}
    without = {key: value for key, value in whole.items() if key != name}
    for given in [without, *({**whole, name: value} for value in VALUES), *VALUES]:
        assert outcome(codec.load, given) == outcome(partial(Record.load, codec), given)
    for value in VALUES:
        record = codec.load(whole)
        setattr(record, "from_" if name == "from" else name, value)
        assert outcome(codec.dump, record) == outcome(partial(Record.dump, codec), record)
