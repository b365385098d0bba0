import pytest

from app import Counter, service
from vnode import Invalid
from vnode.testing import TestNode


def test_each_counter_has_its_own_value() -> None:
    node = TestNode(service)
    assert node.run(Counter("tea").add(5)) == 5
    assert node.run(Counter("tea").count()) == 5
    assert node.run(Counter("jam").count()) == 0


def test_a_counter_never_goes_below_zero() -> None:
    node = TestNode(service)
    with pytest.raises(Invalid):
        node.run(Counter("tea").add(-1))
