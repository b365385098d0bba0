"""Runs procedures, and replays each one to check that it makes the same calls."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeVar

from .._calls import CommandCall, HostCall, ProcedureRun
from .._resp import resp, resp_error
from .._runtime import Call
from .._service import Service
from .._values import Data, Error, Reply
from . import _functions
from ._commands import Pending
from ._memory import MemoryContext, User
from ._workflows import WorkflowNode

T = TypeVar("T")

_ROUNDS_MAX, _CALLS_MAX, _BYTES_MAX = 256, 4096, 16 << 20


class ProcedureNode(WorkflowNode):
    """The part of `TestNode` that carries out the calls of clients and procedures."""

    def __init__(
        self, services: list[Service], config: Mapping[str, str], secrets: Mapping[str, Data]
    ) -> None:
        super().__init__(services, config)
        self.secrets = dict(secrets)
        self.caller: str | None = None
        """The user of the RESP port who sends the commands of `call` and `start`."""
        self._tokens = _functions.Tokens()

    def _submit(self, service: str, call: Call, user: User | None) -> Pending:
        """Runs a command, also one of workflows, and whatever follows from it at once."""
        self.limits._check_args(call.args)
        pending = Pending(service, call, self.now_ms)
        pending._caller, pending._user = self.caller, user
        if self._is_of_workflows(service, call.name):
            self._settle(pending, lambda: self._call_workflow(service, call, user))
        else:
            self._attempt(pending)
        self.advance(0)
        return pending

    @staticmethod
    def _settle(pending: Pending, reply: Callable[[], Any]) -> None:
        try:
            pending._outcome = reply()
        except Error as error:
            pending._outcome = error
        pending.done = True

    def _run_procedure(
        self,
        service: str,
        user: User | None,
        start: Callable[[], Awaitable[T]],
        *,
        replayed_as: str | None,
    ) -> T:
        """Runs a procedure. If it has a name, replays it too."""
        context = MemoryContext(user, self.now_ms, next(self._numbers))
        run = ProcedureRun(start())
        rounds: list[tuple[list[bytes], list[HostCall]]] = []
        results: list[bytes] = []
        size = 0
        while True:
            with self._guest_code(context):
                calls = run.advance(context, results)
            rounds.append((results, calls))
            if not calls:
                break
            if len(rounds) > _ROUNDS_MAX or sum(len(one) for _, one in rounds) > _CALLS_MAX:
                run.task.drop()
                why = f"a procedure may make {_CALLS_MAX} calls in {_ROUNDS_MAX} rounds"
                raise Error(why, "TOOBIG")
            results = [self._result_of(service, call, user) for call in calls]
            args = [arg for call in calls if isinstance(call, CommandCall) for arg in call.args]
            if (size := size + sum(map(len, args + results))) > _BYTES_MAX:
                run.task.drop()
                raise Error(f"a procedure's calls and results exceed {_BYTES_MAX} bytes", "TOOBIG")
        if replayed_as:
            again = MemoryContext(user, context.time_ms, context.seed)
            self._replay_procedure(replayed_as, ProcedureRun(start()), again, rounds)
        return run.task.result()

    def _replay_procedure(
        self,
        name: str,
        run: ProcedureRun[Any],
        context: MemoryContext,
        rounds: list[tuple[list[bytes], list[HostCall]]],
    ) -> None:
        with self._guest_code(context, is_replay=True):
            is_same = all(run.advance(context, results) == calls for results, calls in rounds)
            run.task.drop()
        if not is_same:
            why = "a procedure must not depend on global variables or on the order of a set"
            raise AssertionError(f"{name} made other calls when it was replayed; {why}")

    def _result_of(self, service: str, call: HostCall, user: User | None) -> bytes:
        try:
            return resp(self._carry_out(service, call, user))
        except Error as error:
            return resp_error(error)

    def _carry_out(self, service: str, call: HostCall, user: User | None) -> Reply:
        if isinstance(call, CommandCall):
            pending = self._submit(call.service or service, Call(call.command, *call.args), user)
            if not pending.done and pending._timeout_at is not None:
                self.advance(pending._timeout_at - self.now_ms)
            reply: Reply = pending.result()
            return reply
        match call.name:
            case "hash_password":
                return _functions.hash_password(*call.args)
            case "verify_password":
                return _functions.verify_password(*call.args)
            case "sign_token":
                subject, claims, seconds = call.args
                return self._tokens.sign(service, subject, claims, self.now_ms + seconds * 1000)
            case "hmac":
                return _functions.mac(self.secrets, *call.args)
            case "verify_hmac":
                return bool(_functions.mac(self.secrets, *call.args[:2]) == call.args[2])
