"""Tests command declarations derived from signatures, and argument parsing."""

from collections.abc import Callable

import pytest

from vnode import Error, Key, Reply, Service
from vnode._command import Command, Keys
from vnode.testing import TestNode


def add(key: Key, points: int = 1, note: str | None = None) -> Reply:
    """Add to a score

    More text.
    """
    return [key, points, note]


def del_(*keys: Key) -> None: ...
def move(source: Key, amount: float, target: Key, *notes: bytes) -> None: ...
def no_key(name: str) -> None: ...
def bad_type(key: Key, items: list[int]) -> None: ...
def keyword(key: Key, *, limit: int) -> None: ...
def uneven(a: Key, b: Key, n: int, c: Key) -> None: ...
def optional_key(key: Key | None = None) -> None: ...


@pytest.mark.parametrize(
    ("function", "name", "arity", "keys", "syntax"),
    [
        (add, "ADD", -2, Keys(1, 1, 1), "key [points] [note]"),
        (del_, "DEL", -2, Keys(1, -1, 1), "keys [keys ...]"),
        (move, "MOVE", -4, Keys(1, 3, 2), "source amount target [notes ...]"),
        (no_key, "NO_KEY", 2, None, "name"),
    ],
)
def test_the_signature_is_the_declaration(
    function: Callable[..., Reply], name: str, arity: int, keys: Keys | None, syntax: str
) -> None:
    found = Command(function, "write" if keys else "any")
    assert (found.name, found.arity, found.keys, found.syntax) == (name, arity, keys, syntax)


def test_the_summary_is_the_first_line_of_the_docstring() -> None:
    assert Command(add, "write").summary == "Add to a score"


@pytest.mark.parametrize(
    ("function", "why"),
    [
        (no_key, "NO_KEY: it needs a parameter of type Key"),
        (bad_type, "annotate items as"),
        (keyword, "limit must be positional"),
        (uneven, "evenly spaced"),
        (optional_key, "cannot have a default"),
        (add, "ADD is declared twice"),
    ],
)
def test_a_bad_declaration_is_explained(function: Callable[..., Reply], why: str) -> None:
    service = Service("s", version="1")
    service.write(add)
    with pytest.raises(TypeError, match=why):
        service.write(function)


def test_an_aggregate_needs_variadic_keys() -> None:
    with pytest.raises(TypeError, match="with an aggregate"):
        Service("s", version="1").write(aggregate="sum")(add)


@pytest.fixture
def node() -> TestNode:
    service = Service("s", version="1")
    service.write(add)
    service.write(move)
    return TestNode(service)


def test_arguments_are_parsed_and_defaults_fill_the_rest(node: TestNode) -> None:
    assert node.call("add k") == [b"k", 1, None]
    assert node.call("s.ADD k -5 'two words'") == [b"k", -5, b"two words"]


@pytest.mark.parametrize(
    ("args", "why"),
    [
        (["ADD"], "wrong number of arguments for 'add'"),
        (["ADD k 1 a b"], "wrong number of arguments"),
        (["ADD k 01"], "not an integer"),
        (["ADD k 1_0"], "not an integer"),
        ([f"ADD k {2**63}"], "out of range"),
        (["ADD k 1", b"\xff"], "not valid UTF-8"),
        (["MOVE k nan k"], "not a valid float"),
        (["MOVE a 1 b"], "CROSSSLOT"),
        (["NOPE"], "unknown command"),
    ],
)
def test_bad_arguments_are_refused(node: TestNode, args: tuple[str, bytes], why: str) -> None:
    with pytest.raises(Error, match=why):
        node.call(*args)
