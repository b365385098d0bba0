"""The calls that a procedure awaits, and its rounds."""

from collections.abc import Awaitable, Callable, Generator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic, Literal, NoReturn, Self, TypeAlias, TypeVar

from . import _resp, _unused, effects
from ._codecs import Codec
from ._runtime import Call, Context
from ._signature import decode_reply
from ._tasks import Scope, Signal, Slot, Task, current

C = TypeVar("C", bound=Call)
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


@dataclass(frozen=True)
class CommandCall:
    service: str | None
    command: str
    args: list[bytes]


@dataclass(frozen=True)
class FunctionCall:
    """A call of one of the host's functions, with the arguments in the order of wit/app.wit."""

    name: Literal["hash_password", "verify_password", "sign_token", "hmac", "verify_hmac"]
    args: tuple[Any, ...]


HostCall: TypeAlias = CommandCall | FunctionCall


class _Round(Scope):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.calls: list[HostCall] = []
        self.slots: list[Slot] = []


class Deferred(Generic[T_co]):
    """Something that begins when it is awaited. `decode` converts its result."""

    decode: Callable[[Any], T_co]

    def __bool__(self) -> NoReturn:
        raise TypeError("this call has no value yet; await it")


class Pending(Deferred[T_co]):
    """A call that a procedure makes by awaiting it."""

    def __init__(self, request: HostCall, decode: Callable[[Any], T_co]) -> None:
        self.request, self.decode = request, decode

    def __await__(self) -> Generator[Signal, None, T_co]:
        why = "only a procedure or a route can await a call; a workflow passes it to workflow.step"
        running = yield from current(_Round, why)
        _unused.mark_used(self)
        slot = Slot()
        running.calls.append(self.request)
        running.slots.append(slot)
        return self.decode(_resp.read((yield from slot.wait())))


class Invocation(Pending[T_co], Call):
    """A call of a command that has not been made yet.

    A procedure awaits it, a workflow passes it to `workflow.step`, and a command sends it or passes
    it to a function of `effects`.
    """

    def __init__(
        self,
        name: str,
        args: list[bytes],
        decode: Callable[[Any], T_co],
        service: str | None = None,
    ) -> None:
        super().__init__(CommandCall(service, name, args), decode)
        self.name, self.args, self.service = name, args, service

    def on(self, service: str) -> Self:
        """The same call, addressed to another service."""
        _unused.mark_used(self)
        return must_use(type(self)(self.name, self.args, self.decode, str(service)))

    def send(self) -> None:
        """Sends the call as a message when the running command commits."""
        effects.send(self)


def must_use(call: C) -> C:
    """Reports this call if the running code throws it away."""
    return _unused.expect_use(call, call.name)


def typed(codec: Codec) -> Callable[[Any], Any]:
    """Decodes replies with this codec."""
    return partial(decode_reply, codec)


class ProcedureRun(Generic[T]):
    """A procedure that has been called."""

    def __init__(self, awaitable: Awaitable[T]) -> None:
        self.task = Task(awaitable)
        self._slots: list[Slot] = []

    def advance(self, context: Context, results: Sequence[bytes] = ()) -> list[HostCall]:
        """Takes the results of the last round, and returns the calls of the next, if any."""
        for slot, result in zip(self._slots, results, strict=True):
            slot.fill(result)
        running = _Round(context)
        running.run(self.task)
        self._slots = running.slots
        return [] if self.task.done else running.calls
