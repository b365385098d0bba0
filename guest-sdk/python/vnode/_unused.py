"""Detects a call whose value is thrown away at once, as in the statement `Account(to).credit(1)`.

A command then fails. A procedure or a workflow only logs an error, because its other calls have
committed. Code that keeps a call, for example in a variable, is free not to make it.
"""

import sys
from collections.abc import Callable
from opcode import opmap
from types import FrameType
from typing import TypeAlias, TypeVar

T = TypeVar("T")

Calls: TypeAlias = dict[object, str]
"""Unused calls, with their names."""

_CACHE, _POP_TOP, _RETURN_VALUE = opmap["CACHE"], opmap["POP_TOP"], opmap["RETURN_VALUE"]

# Those of the running command, procedure or workflow.
_running: Calls | None = None


def expect_use(call: T, name: str) -> T:
    """Records a new call if the guest's code is about to throw it away."""
    if _running is not None and _is_thrown_away(sys._getframe(2)):
        _running[call] = name
    return call


def _is_thrown_away(frame: FrameType | None) -> bool:
    """Follows a value out of the SDK, and through the functions that only return it."""
    while frame is not None and frame.f_globals.get("__package__") == __package__:
        frame = frame.f_back
    while frame is not None:
        code, at = frame.f_code.co_code, frame.f_lasti + 2
        while at < len(code) and code[at] == _CACHE:
            at += 2
        if at == len(code):
            break
        if code[at] != _RETURN_VALUE:
            return code[at] == _POP_TOP
        frame = frame.f_back
    return False


def mark_used(call: object) -> None:
    if _running:
        _running.pop(call, None)


def track(calls: Calls, function: Callable[..., T], args: tuple[object, ...] = ()) -> T:
    """Runs the function, and keeps the calls that it leaves unused in `calls`."""
    global _running
    outer, _running = _running, calls
    try:
        return function(*args)
    finally:
        _running = outer


def run_command(function: Callable[..., T], *args: object) -> T:
    calls: Calls = {}
    value = track(calls, function, args)
    if calls:
        raise RuntimeError(describe(calls))
    return value


def describe(calls: Calls) -> str:
    return (
        f"the call of {next(iter(calls.values()))} was never made: a command must .send() it, a "
        "procedure await it, and a workflow await it as a step"
    )
