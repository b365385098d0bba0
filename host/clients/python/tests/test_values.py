from datetime import UTC, datetime
from json import loads

from _values import Shape, Shapes, json


def test_each_variant_of_a_union_gets_its_own_types_back() -> None:
    cases: list[tuple[Shape, object]] = [
        (["string"], "AA=="),
        (["bytes"], b"\0"),
        (["map", ["union", [["time"], ["null"]]]], {"a": datetime.now(UTC), "b": None}),
        (["tuple", [["integer"], ["named", "Any"]]], [2**63, {"tag": "bytes", "data": b""}]),
    ]
    variants = [
        ["object", {"tag": ["literal", json(shape[0])], "data": shape}, ["tag"]]
        for shape, _ in cases
    ]
    decode = Shapes({"Any": ["union", variants]}).decoder(["named", "Any"])
    for shape, data in cases:
        value = {"tag": shape[0], "data": data}
        assert decode(loads(json(value))) == value
