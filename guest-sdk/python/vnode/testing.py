"""Runs services natively, with rows in memory and a clock that the test advances.

    node = TestNode(service)
    node.call("PUSH jobs mail 1000")
    node.advance(1000)
    assert node.call("POP jobs") == [1, b"mail", 1]

Replies are what a client gets: text is bytes, and a tuple is a list. An error reply raises `Error`.
Any other exception reaches the test with its traceback, and so does the failure of a timer or
message.
"""

import shlex
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from . import _ambient, _runtime
from ._command import Command
from ._memory import MemoryTransaction, State, Timer, find_command
from ._runtime import Call, HttpRequest
from ._service import Service
from ._values import Data, Error, Reply, Status, not_a_reply

__all__ = ["HttpCall", "Pending", "TestNode"]

_START_MS = 1_700_000_000_000
_STEPS_MAX = 100_000

_ambient.install()


@dataclass(frozen=True)
class HttpCall(HttpRequest):
    """A request that a command has made. Nothing is sent."""

    respond: Callable[[int, Data], None] = field(compare=False, repr=False)
    """Runs its `on_response` command with a status and a body."""


class Pending:
    """A client's command, which may be waiting."""

    def __init__(self, service: Service, call: Call, sent_ms: int, user: str | None) -> None:
        self.done = False
        self._service, self._call, self._sent_ms = service, call, sent_ms
        self._user = user
        self._outcome: Any = None
        self._tag: bytes | None = None
        self._timeout_at: int | None = None

    def result(self) -> Any:
        """The reply. Raises `Error` if that is an error."""
        if not self.done:
            raise AssertionError(f"{self._call.name} is waiting; use TestNode.start and advance")
        if isinstance(self._outcome, Error):
            raise self._outcome
        return self._outcome


class TestNode:
    """A node with these services. `SERVICE.COMMAND` addresses any but the first."""

    __test__ = False

    def __init__(
        self, service: Service, *others: Service, config: Mapping[str, str] | None = None
    ) -> None:
        self.now_ms = _START_MS
        self.config = dict(config or {})
        self.caller: str | None = None
        """The user who sends the commands of `call` and `start`."""
        self.published: list[tuple[bytes, bytes]] = []
        """The published channels and messages."""
        self.http_calls: list[HttpCall] = []
        self.logs: list[tuple[str, str]] = []
        """The logged levels and lines."""
        self._first = service
        self._services = {one.name: one for one in (service, *others)}
        self._states = {name: State() for name in self._services}
        self._waiting: list[Pending] = []
        self._work: deque[Callable[[], object]] = deque()
        self._runs = 0

    def call(self, line: str, *args: Data) -> Any:
        """Runs a command and the messages that follow from it, and returns its reply.

        `line` is split like a shell's, and `args` are appended as they are.
        """
        return self.start(line, *args).result()

    def start(self, line: str, *args: Data) -> Pending:
        """Like `call`, for a command that may wait."""
        name, *words = shlex.split(line)
        service, _, name = name.rpartition(".")
        target = self._service(service.lower()) if service else self._first
        pending = Pending(target, Call(name, *words, *args), self.now_ms, self.caller)
        self._attempt(pending)
        self.advance(0)
        return pending

    def advance(self, ms: int) -> None:
        """Moves the clock. Timers fire and waits time out in order, each at its own time."""
        if ms < 0:
            raise ValueError("the clock cannot go back")
        until = self.now_ms + ms
        steps = 0
        while step := (self._work.popleft() if self._work else self._next_due(until)):
            step()
            if (steps := steps + 1) > _STEPS_MAX:
                raise AssertionError(f"over {_STEPS_MAX} timers and messages ran; is it a loop?")
        self.now_ms = until

    def rows(self, service: str | None = None) -> dict[bytes, bytes]:
        """Everything that a service has stored and that has not expired."""
        rows = self._states[service or self._first.name].rows.items()
        return {key: value for key, (value, end) in rows if end is None or end > self.now_ms}

    def _service(self, name: str) -> Service:
        if name not in self._services:
            raise Error(f"there is no service {name!r}; pass it to TestNode")
        return self._services[name]

    def _next_due(self, until: int) -> Callable[[], object] | None:
        """Moves the clock to the next timer or timeout, and returns the action that is due."""
        due: list[tuple[int, Callable[[], object]]] = [
            (timer.due_ms, partial(self._fire, name, key))
            for name, state in self._states.items()
            for key, timer in state.timers.items()
        ]
        for one in self._waiting:
            if one._timeout_at is not None:
                due.append((one._timeout_at, partial(self._attempt, one)))
        at, step = min(due, key=lambda pair: pair[0], default=(until, None))
        if at > until or step is None:
            return None
        self.now_ms = max(self.now_ms, at)
        return step

    def _fire(self, service: str, key: tuple[bytes, bytes]) -> None:
        timers = self._states[service].timers
        timer = timers.pop(key)
        if timer.every_ms:
            timers[key] = Timer(self.now_ms + timer.every_ms, timer.every_ms, timer.run)
        self._deliver(service, timer.run)

    def _deliver(self, name: str, call: Call) -> None:
        service = self._service(name)
        command = find_command(service, call.name)
        self._commit(service, self._run(service, command, call.args)[0])

    def _send(self, name: str, call: Call) -> None:
        command = find_command(self._service(name), call.name)
        if not command.writes or command.key_slice.start != 0:
            raise Error(f"a message must be a write command that starts with its key: {call.name}")
        self._deliver(name, call)

    def _attempt(self, pending: Pending) -> None:
        """Runs a client's command, for the first time or after it has waited."""
        if pending in self._waiting:
            self._waiting.remove(pending)
        service, replies = pending._service, []
        try:
            command = find_command(service, pending._call.name)
            for args in _split(command, pending._call.args):
                transaction, reply = self._run(service, command, args, pending._user)
                wait_ms = transaction.wait_ms
                if wait_ms == 0 or (wait_ms and self.now_ms < pending._sent_ms + wait_ms):
                    pending._tag = transaction.tag
                    pending._timeout_at = pending._sent_ms + wait_ms if wait_ms else None
                    self._waiting.append(pending)
                    return
                self._commit(service, transaction)
                replies.append(reply)
            pending._outcome = _join(command, replies)
        except Error as error:
            pending._outcome = error
        pending.done = True

    def _run(
        self, service: Service, command: Command, args: list[bytes], user: str | None = None
    ) -> tuple[MemoryTransaction, Any]:
        state = self._states[service.name]
        transaction = MemoryTransaction(service, command, args, state, self.now_ms)
        transaction.user = user
        transaction.seed = self._runs = self._runs + 1
        outside = _runtime.transaction, _runtime.read_config, _runtime.write_log
        _runtime.transaction, _runtime.read_config = transaction, self.config.get
        _runtime.write_log = lambda level, line: self.logs.append((level, line))
        try:
            return transaction, _as_received(command.run(args))
        finally:
            _runtime.transaction, _runtime.read_config, _runtime.write_log = outside

    def _commit(self, service: Service, transaction: MemoryTransaction) -> None:
        self._states[service.name] = transaction.state
        self.published += transaction.published
        self._work += (partial(self._send, *message) for message in transaction.messages)
        for request, then in transaction.requests:
            respond = partial(self._respond, service.name, then)
            self.http_calls.append(HttpCall(**vars(request), respond=respond))
        for one in list(self._waiting):
            if transaction.changed and (one._service, one._tag) == (service, transaction.tag):
                self._waiting.remove(one)
                self._work.append(partial(self._attempt, one))

    def _respond(self, service: str, then: Call | None, status: int, body: Data) -> None:
        if status in (408, 429) or status >= 500:
            raise ValueError(f"the host retries status {status} and runs no callback")
        if then:
            self._deliver(service, Call(then.name, *then.args, status, body))
            self.advance(0)


def _split(command: Command, args: list[bytes]) -> list[list[bytes]]:
    """The arguments of each run: a command with an aggregate runs once for each key."""
    command.check_arity(args)
    if not command.aggregate:
        return [args]
    first = command.key_slice.start
    return [[*args[:first], key] for key in args[first:]]


def _join(command: Command, replies: list[Any]) -> Any:
    if len(replies) == 1 or command.aggregate == "all-ok":
        return replies[0]
    if command.aggregate == "sum" and all(type(reply) is int for reply in replies):
        return sum(replies)
    if command.aggregate == "concat" and all(type(reply) is list for reply in replies):
        return [item for reply in replies for item in reply]
    raise Error(f"a reply cannot be combined using the declared aggregate {command.aggregate}")


def _as_received(value: Reply) -> Any:
    if value is None or isinstance(value, Status | bytes | int | float):
        return value
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, list | tuple):
        return [_as_received(item) for item in value]
    if isinstance(value, dict):
        return {_as_received(key): _as_received(item) for key, item in value.items()}
    raise not_a_reply(value)
