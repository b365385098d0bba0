"""Counters."""

from vnode import Error, Key, Service, store

service = Service("{{name}}", version="0.1.0")


@service.write
def incr(key: Key, amount: int = 1) -> int:
    """Add to a counter"""
    total = store.get_int(key) + amount
    if not 0 <= total < 2**63:
        raise Error("the counter would be out of range")
    store.put(key, total)
    return total


@service.read
def count(key: Key) -> int:
    """The number so far"""
    return store.get_int(key)
