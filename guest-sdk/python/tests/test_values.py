"""Typed arguments and replies: their bytes, their errors and their schemas."""

from dataclasses import dataclass, field
from datetime import date
from enum import Enum
from typing import Annotated, Any, Literal, NewType
from uuid import UUID

import pytest

from vnode import Error, Invalid, _json
from vnode._codecs import Definitions
from vnode._hints import codec_of
from vnode._resp import read, resp
from vnode._signature import Signature, decode_argument, decode_reply, encode_argument
from vnode.app import Within
from vnode.table import Page


class Colour(Enum):
    RED = "red"


@dataclass
class Tree:
    name: str
    from_: int | None
    children: list["Tree"] = field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.name:
            raise ValueError("a tree needs a name")


Name = NewType("Name", str)


def reply_of(hint: object, value: object, *, is_internal: bool) -> bytes:
    def function() -> None: ...

    function.__annotations__["return"] = hint
    return resp(Signature(function).encode_reply(value, is_internal=is_internal))


@pytest.mark.parametrize(
    ("hint", "value", "argument"),
    [
        (str, '"null"', '"null"'),
        (Name, "é", "é"),
        (str | None, "null", '"null"'),
        (str | None, None, "null"),
        (None, None, "null"),
        (tuple[int, int, float, bool], (2**64 - 1, -1, 0.5, True), f"[{2**64 - 1},-1,0.5,true]"),
        (dict[int, str], {1: "a:b"}, '{"1":"a:b"}'),
        (float, 2, "2.0"),
        (list[float], [1e-5, -1.5e-5, 2.5e-7, 1e-10], "[0.00001,-0.000015,2.5e-7,1e-10]"),
        (list[str], ['"1e-07', "é\n\x01"], '["\\"1e-07","é\\n\\u0001"]'),
        (Colour, Colour.RED, '"red"'),
        (int | str, "1", '"1"'),
        (date, date(2020, 2, 29), "2020-02-29"),
        (tuple[UUID, ...], (UUID(int=0),), '["00000000-0000-0000-0000-000000000000"]'),
        (Tree, Tree("a", 1), '{"name":"a","from":1,"children":[]}'),
        (Page[Colour], Page([Colour.RED], None), '{"rows":["red"],"next":null}'),
        (Any, {"a": [1, None]}, '{"a":[1,null]}'),
    ],
)
def test_a_value_survives_as_argument_and_reply(hint: object, value: object, argument: str) -> None:
    codec = codec_of(hint)
    assert encode_argument("a", codec, value) == argument.encode()
    assert decode_argument("a", codec, argument.encode()) == value
    for is_internal in (True, False):
        assert decode_reply(codec, read(reply_of(hint, value, is_internal=is_internal))) == value


def test_replies_have_the_bytes_of_the_rust_sdk() -> None:
    public = b"%3\r\n$8\r\nchildren\r\n*0\r\n$4\r\nfrom\r\n_\r\n$4\r\nname\r\n$1\r\na\r\n"
    internal = b'=42\r\ntxt:{"name":"a","from":null,"children":[]}\r\n'
    assert reply_of(Tree, Tree("a", None), is_internal=False) == public
    assert reply_of(Tree, Tree("a", None), is_internal=True) == internal
    assert reply_of(list[float], [1, 1e-7], is_internal=False) == b"*2\r\n,1\r\n,0.0000001\r\n"


@pytest.mark.parametrize(
    ("hint", "word", "value"),
    [
        (str | None, b"bare", "bare"),
        (str | None, b"12", "12"),
        (Colour, b"red", Colour.RED),
        (Tree, b'{"name":"a","unknown":1}', Tree("a", None)),
    ],
)
def test_a_client_may_leave_out_quotes_and_optional_fields(
    hint: object, word: bytes, value: object
) -> None:
    assert decode_argument("a", codec_of(hint), word) == value


@pytest.mark.parametrize(
    ("hint", "word", "why"),
    [
        (int, b"true", "expected an integer"),
        (int, b"1.0", "expected an integer"),
        (int, b"%d" % 2**64, "expected at most"),
        (Annotated[int, Within(1, 9)], b"0", "expected at least 1"),
        (float, b"NaN", "expected a number"),
        (float, b"1e999", "expected at most"),
        (str, b"\xff", "not UTF-8"),
        (list[str], b'["\\ud800"]', r"lone surrogates at \[0\]"),
        (list[int], b"[" * 100_000, "nested too deeply"),
        (tuple[int, int], b"[1]", "an array of 2 items"),
        (Literal["a", "b"], b"c", r'one of \["a","b"\]'),
        (Tree, b'{"name":"a","children":[{"name":1}]}', r"a string at children\[0\]\.name"),
        (Tree, b"{}", "missing field name"),
        (Tree, b'{"name":""}', "a tree needs a name"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_wrong_argument_is_explained(hint: object, word: bytes, why: str) -> None:
    with pytest.raises(Invalid, match=f"the argument age is invalid: .*{why}"):
        decode_argument("age", codec_of(hint), word)


def test_a_result_of_the_wrong_type_is_a_bug_and_such_a_reply_an_error() -> None:
    with pytest.raises(TypeError, match=r"its declared type: expected an integer at \[1\]"):
        reply_of(list[int], [1, "2"], is_internal=False)
    with pytest.raises(Error, match="reply has an unexpected type"):
        decode_reply(codec_of(int), b"text")


def test_an_unsupported_field_is_named_every_time() -> None:
    @dataclass
    class Photo:
        pixels: complex

    for _ in range(2):
        with pytest.raises(TypeError, match=r"Photo\.pixels: complex cannot be written as JSON"):
            codec_of(Photo)


def test_schemas_name_records_and_enums() -> None:
    known = Definitions()
    hint = tuple[Page[Tree], Colour | None, dict[str, Annotated[float, Within(maximum=1)]]]
    assert codec_of(hint).schema(known)["prefixItems"] == [
        {"$ref": "#/$defs/PageOfTree"},
        {"anyOf": [{"$ref": "#/$defs/Colour"}, {"type": "null"}]},
        {"type": "object", "additionalProperties": {"type": "number", "maximum": 1}},
    ]
    assert known.schemas["Colour"] == {"type": "string", "enum": ["red"]}
    assert known.schemas["Tree"] == {
        "type": "object",
        "properties": {
            "name": {"type": "string"},
            "from": {"type": ["integer", "null"]},
            "children": {"type": "array", "items": {"$ref": "#/$defs/Tree"}},
        },
        "required": ["name"],
    }


def test_a_schema_leaves_out_an_infinite_bound() -> None:
    codec = codec_of(Annotated[float, Within(0, float("inf"))])
    assert codec.schema(Definitions()) == {"type": "number", "minimum": 0}


def test_two_types_of_one_name_get_two_definitions() -> None:
    known, other = Definitions(), Enum("Colour", {"BLUE": "blue"})
    schemas = [codec_of(one).schema(known) for one in (Colour, other)]
    assert _json.dumps(schemas) == '[{"$ref":"#/$defs/Colour"},{"$ref":"#/$defs/Colour2"}]'


def test_a_union_refuses_bytes_that_would_come_back_as_text() -> None:
    codec = codec_of(list[str] | list[bytes])
    assert codec.load(codec.dump(["a"])) == ["a"]
    with pytest.raises(ValueError, match="cannot tell these bytes from text"):
        codec.dump([b"a"])
    distinct = codec_of(list[bytes] | int)
    assert distinct.load(distinct.dump([b"a"])) == [b"a"]
