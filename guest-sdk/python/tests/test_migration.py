"""The conversion of stored values between schemas."""

import pytest

from vnode import Error, Key, Service, migration, store
from vnode.testing import TestNode


def put(key: Key, value: bytes) -> None:
    store.put(key, value)


def version(schema: int) -> Service:
    """Each schema appends its number to a value."""
    service = Service("s", version="1", schema=schema)
    service.write(put)
    for to in range(2, schema + 1):
        migration.upgrade(service, to=to)(lambda key, value, to=to: value + b"%d" % to)
    return service


def test_upgrades_are_chained() -> None:
    node = TestNode(version(1))
    node.call("PUT k v")
    node.upgrade(version(3))
    assert (node.rows(), version(3).oldest_schema) == ({b"k": b"v23"}, 1)


def test_a_missing_conversion_is_refused_even_without_rows() -> None:
    with pytest.raises(Error, match="cannot convert values from schema 2 to 1"):
        migration.convert(version(2), 2, 1, [])


def test_a_downgrade_must_restore_every_value() -> None:
    node, lossy = TestNode(version(1)), version(2)
    migration.downgrade(lossy, to=1)(lambda key, value: value.replace(b"2", b""))
    node.call("PUT k 12")
    with pytest.raises(AssertionError, match="does not restore the value of b'k'"):
        node.upgrade(lossy)
    assert node.rows() == {b"k": b"12"}


def test_a_conversion_must_fit_the_schema() -> None:
    with pytest.raises(ValueError, match="does not fit a service with schema=1"):
        migration.upgrade(version(1), to=2)
