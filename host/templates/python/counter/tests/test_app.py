import pytest

from app import service
from vnode import Error
from vnode.testing import TestNode


def test_each_key_has_its_own_counter() -> None:
    node = TestNode(service)
    assert node.call("INCR a") == 1
    assert node.call("INCR a 10") == 11
    assert node.call("COUNT a") == 11
    assert node.call("COUNT b") == 0


def test_a_counter_never_goes_below_zero() -> None:
    node = TestNode(service)
    with pytest.raises(Error, match="out of range"):
        node.call("INCR a -1")
    assert node.rows() == {}
