"""The steps that a workflow awaits, and its replays."""

from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, NamedTuple, TypeAlias

from . import _resp, _unused
from ._calls import CommandCall, Deferred, T_co
from ._runtime import Context, HttpRequest
from ._tasks import Scope, Signal, Slot, Task, current
from ._values import Reply, milliseconds

NAME_BYTES_MAX = 128
CONTINUE = "WORKFLOW.CONTINUE"
"""The command of the step with which a workflow continues as new."""


@dataclass(frozen=True)
class Retry:
    """When a call or a request is tried again. The delay doubles after each attempt."""

    attempts: int
    """The number of attempts, including the first."""
    first_delay: timedelta = timedelta(milliseconds=100)
    max_delay: timedelta = timedelta(minutes=1)

    def __post_init__(self) -> None:
        if not isinstance(self.attempts, int) or not 1 <= self.attempts < 2**32:
            raise ValueError(f"attempts must be from 1 to 2**32 - 1, not {self.attempts!r}")
        self.delays_ms()

    def delays_ms(self) -> tuple[int, int]:
        first = milliseconds("first_delay", self.first_delay)
        return first, milliseconds("max_delay", self.max_delay)


@dataclass(frozen=True)
class Sleep:
    ms: int


@dataclass(frozen=True)
class Event:
    name: str


@dataclass(frozen=True)
class Patch:
    pass


Action: TypeAlias = CommandCall | HttpRequest | Sleep | Event | Patch


class Begun(NamedTuple):
    """A step as the host sees it."""

    name: str
    action: Action
    retry: Retry | None
    timeout_ms: int | None
    shielded: bool


class Progress(Scope):
    """What a workflow does from one result to its next wait."""

    def __init__(self, context: Context, replay: "Replay") -> None:
        super().__init__(context)
        self.replay = replay
        self.begun: list[Begun] = []
        self.abandoned: list[int] = []


class Step(Deferred[T_co]):
    """Something that a workflow waits for. Awaiting it begins it."""

    def __init__(
        self,
        name: str,
        action: Action,
        decode: Callable[[Any], T_co],
        *,
        retry: Retry | None = None,
        timeout: timedelta | None = None,
        shielded: bool = False,
    ) -> None:
        if not isinstance(name, str) or not 1 <= len(name.encode()) <= NAME_BYTES_MAX:
            raise ValueError(f"a step needs a name of 1 to {NAME_BYTES_MAX} bytes, not {name!r}")
        if not isinstance(retry, Retry | None):
            raise TypeError(f"expected retry=Retry(attempts), not {type(retry).__name__}")
        timeout_ms = None if timeout is None else milliseconds("timeout", timeout)
        self._begun = Begun(name, action, retry, timeout_ms, bool(shielded))
        self.decode = decode
        if isinstance(action, (CommandCall, HttpRequest)):
            _ = _unused.expect_use(self, f"step {name!r}")

    def __await__(self) -> Generator[Signal, None, T_co]:
        replay = (yield from current(Progress, "only a workflow can await a step")).replay
        _unused.mark_used(self)
        number, slot = len(replay.slots), Slot()
        replay.slots.append(slot)
        replay.progress.begun.append(self._begun)
        try:
            result = yield from slot.wait()
        except GeneratorExit:
            replay.progress.abandoned.append(number)
            raise
        return self.decode(_resp.read(result))


class Replay:
    """One run of a workflow from its start. Drop its task if that has not ended."""

    progress: Progress

    def __init__(self, awaitable: Awaitable[Reply]) -> None:
        self.task = Task(awaitable)
        self.slots: list[Slot] = []
        """Where the result of each step arrives, by the step's number."""

    def advance(self, context: Context) -> Progress:
        self.progress = Progress(context, self)
        self.progress.run(self.task)
        return self.progress
