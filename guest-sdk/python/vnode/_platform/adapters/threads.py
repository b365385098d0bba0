"""Stands in for the threads of web frameworks, because a guest has none."""

import _threading_local
import threading
from contextvars import copy_context
from typing import Any
from weakref import WeakKeyDictionary

from ... import _runtime
from . import replace


def adapt_anyio(module: Any) -> None:
    """Runs a worker thread's function at once, such as a plain `def` handler of FastAPI."""
    backend = module.AsyncIOBackend

    async def run(_: object, function: Any, args: Any, *__: object, **___: object) -> Any:
        await backend.checkpoint()
        return copy_context().run(function, *args)

    replace(backend, "run_sync_in_worker_thread", run)


class _Thread:
    """Stands for a procedure, whose values in a `threading.local` end with this object."""


def separate_locals() -> None:
    """Gives each procedure its own values in a `threading.local`, as if it had its own thread.

    Bottle and others keep the request there, and streamed responses take turns in one instance.
    """
    threads: WeakKeyDictionary[object, _Thread] = WeakKeyDictionary()
    main = _Thread()

    def current_thread() -> _Thread:
        procedure = getattr(_runtime.transaction, "procedure", None)
        if procedure is None:
            return main
        return threads.get(procedure) or threads.setdefault(procedure, _Thread())

    vars(_threading_local)["current_thread"] = current_thread
    vars(threading)["local"] = _threading_local.local
