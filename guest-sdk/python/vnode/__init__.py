"""Write a vnode service in Python.

    service = Service("hits", version="0.1.0")

    @service.write
    def incr(key: Key) -> int:
        count = store.get_int(key) + 1
        store.put(key, count)
        return count

Keep state in the store. One interpreter serves many vnodes, and may restart between two commands.
"""

from . import config, effects, log, store
from ._runtime import caller, now_ms
from ._service import Service
from ._values import OK, Error, Key, Reply, Status

__all__ = [
    "OK",
    "Error",
    "Key",
    "Reply",
    "Service",
    "Status",
    "caller",
    "config",
    "effects",
    "log",
    "now_ms",
    "store",
]
