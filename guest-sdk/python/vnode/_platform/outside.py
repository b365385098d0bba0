"""Steps out of the running procedure and its event loop."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from .. import _runtime, _tasks


@contextmanager
def outside_procedure() -> Iterator[None]:
    """The block runs as if no guest code had called it, and may start an event loop of its own."""
    before = _runtime.transaction, _tasks.event_loop
    loop = asyncio._get_running_loop()
    task = asyncio.current_task() if loop else None
    if loop and task:
        asyncio._leave_task(loop, task)
    asyncio._set_running_loop(None)
    _runtime.transaction, _tasks.event_loop = _runtime.IDLE, None
    try:
        yield
    finally:
        _runtime.transaction, _tasks.event_loop = before
        asyncio._set_running_loop(loop)
        if loop and task:
            asyncio._enter_task(loop, task)
