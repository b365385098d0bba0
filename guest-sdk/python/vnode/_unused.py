"""Detects calls that code has created and then neither sent nor awaited.

A command then fails. A procedure or a workflow only logs an error: its other calls have committed,
and it may have prepared a compensation that it did not need.
"""

from collections.abc import Callable
from typing import TypeAlias, TypeVar

T = TypeVar("T")

Calls: TypeAlias = dict[object, str]
"""Unused calls, with their names."""

# Those of the running command, procedure or workflow.
_running: Calls | None = None


def expect_use(call: T, name: str) -> T:
    if _running is not None:
        _running[call] = name
    return call


def mark_used(call: object) -> bool:
    """Returns whether the call was still unused."""
    return _running is not None and _running.pop(call, None) is not None


def track(calls: Calls, function: Callable[..., T], *args: object) -> T:
    """Runs the function, and keeps the calls that it leaves unused in `calls`."""
    global _running
    outer, _running = _running, calls
    try:
        return function(*args)
    finally:
        _running = outer


def run_command(function: Callable[..., T], *args: object) -> T:
    calls: Calls = {}
    value = track(calls, function, *args)
    if calls:
        raise RuntimeError(describe(calls))
    return value


def describe(calls: Calls) -> str:
    return (
        f"the call of {next(iter(calls.values()))} was never made: a command must .send() it, a "
        "procedure await it, and a workflow await it as a step; .discard() drops it on purpose"
    )
