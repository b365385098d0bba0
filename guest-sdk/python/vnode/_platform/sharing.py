"""Keeps asyncio's locks, events and queues to the procedure that has created them.

Procedures run in many instances, and each is replayed alone, so a global lock excludes nobody. Its
first use fails, so that a test with one request finds the mistake.
"""

import asyncio
from collections.abc import Callable
from functools import wraps
from typing import Any

from .. import _tasks

ADVICE = (
    "procedures cannot share locks, events, queues or futures; create each inside its procedure, "
    "and coordinate procedures through an entity's commands"
)
# A `Barrier` has a `Condition`, and a queue has an `Event` for `join`.
_GUARDED: dict[Any, tuple[str, ...]] = {
    asyncio.Lock: ("acquire",),
    asyncio.Semaphore: ("acquire",),
    asyncio.Condition: ("__aenter__", "wait"),
    asyncio.Event: ("wait",),
    asyncio.Queue: ("get", "get_nowait", "put", "put_nowait"),
}


def install() -> None:
    for kind, methods in _GUARDED.items():
        kind.__init__ = _recording_owner(kind.__init__)
        for name in methods:
            setattr(kind, name, _checking_owner(getattr(kind, name)))


def _recording_owner(init: Callable[..., None]) -> Callable[..., None]:
    @wraps(init)
    def wrapper(self: Any, *args: object, **options: object) -> None:
        self._vnode_owner = _tasks.event_loop
        init(self, *args, **options)

    return wrapper


def _checking_owner(method: Callable[..., object]) -> Callable[..., object]:
    @wraps(method)
    def wrapper(self: object, *args: object, **options: object) -> object:
        if _tasks.event_loop not in (None, getattr(self, "_vnode_owner", None)):
            raise RuntimeError(f"this {type(self).__name__} was created elsewhere: {ADVICE}")
        return method(self, *args, **options)

    return wrapper
