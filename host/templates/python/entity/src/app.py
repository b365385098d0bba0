"""Counters."""

from vnode import Invalid, store
from vnode.app import App, Entity, read, write

service = App("{{name}}", version="0.1.0")


@service.entity("counter:")
class Counter(Entity[str]):
    """One counter. Its commands run one at a time, and each is a transaction."""

    @write
    def add(self, amount: int) -> int:
        """Add to the counter, and return its value"""
        total = store.get_int(self.key) + amount
        if not 0 <= total < 2**63:
            raise Invalid("the counter would be out of range")
        store.put(self.key, total)
        return total

    @read
    def count(self) -> int:
        """The counter's value"""
        return store.get_int(self.key)
