"""The interfaces `app` and `signatures`."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, TypeAlias

from wit_world.exports.vnode import host_v0_1 as exports
from wit_world.exports.vnode.host_v0_1 import app as wit
from wit_world.exports.vnode.host_v0_1 import signatures as wit_signatures
from wit_world.imports.vnode.host_v0_1 import request, usage

from .. import _json, app
from .._calls import CommandCall, HostCall, ProcedureRun
from .._describe import describe, describe_private
from .._failure import as_error
from .._operations import Begun
from .._resp import resp, resp_error
from .._values import Error, Reply
from ..web import Request, Response
from .program import FEATURES, service
from .request import SentRequest

if "fetch" in FEATURES:
    from wit_world.imports.vnode.host_v0_1 import operations
if "blocking" in FEATURES:
    from wit_world.imports.vnode.host_v0_1 import blocking

    from .. import _ambient, _blocking


@dataclass
class Replied:
    reply: Reply


Step: TypeAlias = list[HostCall] | Response | Replied | Error
"""Where a procedure has stopped."""

_waiting: dict[int, ProcedureRun[Any]] = {}
_answers: dict[int, Step] = {}
"""The answers of procedures that have answered but are still finishing their work."""
withheld: list[Step] = []
"""The step that the interface `text` could not express, until the host gets it from `resume`."""


@cache
def application() -> app.App:
    """The service, or an empty application if the guest only uses something of `vnode.app`."""
    found = service()
    return found if isinstance(found, app.App) else app.App(found.name, version=found.version)


@exports.app.guest
class App(exports.App):
    def describe_app(self) -> wit.Manifest:
        usage.declare()
        usage.keep_caches()
        guest = application()
        named = [one.signature for one in guest.procedures.values()]
        handlers = [
            wit.Procedure(name, f"Handle {route.method} {route.path}", "", 1)
            for name, route in guest.handlers.items()
        ]
        for name, route in guest.handlers.items():
            if route.upload is not None:
                operations.declare(name, json.dumps({"upload": route.upload}))
        return wit.Manifest(
            [wit.Procedure(one.name, one.summary, one.syntax, one.arity) for one in named]
            + handlers,
            [
                wit.Policy(name, wit.Visibility[policy.visibility.upper()], policy.sensitive)
                for name, policy in guest.policies.items()
            ],
            [wit.Route(one.method, one.path, one.procedure, one.anonymous) for one in guest.routes]
            + [wit.Route(*one) for one in guest.command_routes],
            [wit.File(path, content) for path, content in guest.files.items()],
            list(guest.statuses.items()),
        )

    def start(self, id: int, name: str, input: wit.Input) -> wit.Step:
        if isinstance(input, wit.Input_Args):
            return _wit_step(start(id, name, input.value))
        return _wit_step(start_route(id, name, _request(input.value)))

    def resume(self, id: int, results: list[bytes]) -> wit.Step:
        return _wit_step(withheld.pop() if withheld else resume(id, results))

    def cancel(self, id: int) -> None:
        _answers.pop(id, None)
        if run := _waiting.pop(id, None):
            run.drop()


def start(id: int, name: str, args: list[bytes]) -> Step:
    return _advance(id, ProcedureRun(application().procedures[name].run(args)))


def start_route(id: int, name: str, sent: Request) -> Step:
    return _advance(id, ProcedureRun(application()._respond(name, sent)))


def resume(id: int, results: Sequence[bytes | str]) -> Step:
    return _advance(id, _waiting.pop(id), results)


def _advance(id: int, run: ProcedureRun[Any], results: Sequence[bytes | str] = ()) -> Step:
    if "fetch" in FEATURES:
        run.on_answer = partial(_answer, id)
    try:
        advance = _blocking.advance if "blocking" in FEATURES else ProcedureRun.advance
        if requested := advance(run, request, results):
            _waiting[id] = run
            _begin(requested.operations)
            return requested.calls
    except BaseException as exception:
        _answers.pop(id, None)
        return as_error(exception)
    return _answers.pop(id) if id in _answers else _last_step(run.task.result)


def _begin(begun: list[Begun]) -> None:
    for one in begun:
        # This JSON is ASCII: the bindings would trap on a lone surrogate.
        operations.begin(one.id, one.name, json.dumps(one.options), one.data)


def _begin_and_wait(begun: list[Begun], calls: Sequence[HostCall] = ()) -> list[bytes] | None:
    _begin(begun)
    return blocking.wait([_call(call, blocking) for call in calls])


def _last_step(result: Callable[[], Any]) -> Step:
    try:
        value = result()
        return value if isinstance(value, Response) else Replied(value)
    except BaseException as exception:
        return as_error(exception)


def _answer(id: int, run: ProcedureRun[Any], result: Callable[[], Any]) -> None:
    step = _answers[id] = _last_step(result)
    if isinstance(step, Response):
        head = {"status": step.status, "headers": step.headers}
        run.operations.begin("answer", head, step.body)
    elif isinstance(replied := _wit_step(step), wit.Step_Replied):
        run.operations.begin("answer", {}, replied.value)


def _wit_step(step: Step) -> wit.Step:
    if isinstance(step, list):
        return wit.Step_Waiting([_call(call, wit) for call in step])
    if isinstance(step, Response):
        return wit.Step_Responded(wit.HttpResponse(step.status, step.headers, step.body))
    try:
        return wit.Step_Replied(resp_error(step) if isinstance(step, Error) else resp(step.reply))
    except BaseException as exception:
        return wit.Step_Replied(resp_error(as_error(exception)))


def _request(sent: wit.HttpRequest) -> Request:
    params = dict(sent.params)
    return SentRequest(
        sent.method, sent.path, params, sent.query, sent.headers, sent.body, sent.client
    )


def _call(call: HostCall, wit: Any) -> Any:
    """Takes the bindings of `app` or of `blocking`, which have the same types."""
    if isinstance(call, CommandCall):
        return wit.Call_Command(wit.Invocation(call.service, call.command, call.args))
    match call.name:
        case "hash_password":
            return wit.Call_HashPassword(*call.args)
        case "verify_password":
            return wit.Call_VerifyPassword(call.args)
        case "sign_token":
            return wit.Call_SignToken(wit.Token(*call.args))
        case "hmac":
            return wit.Call_Hmac(call.args)
        case "verify_hmac":
            return wit.Call_VerifyHmac(call.args)


@exports.signatures.guest
class Signatures(exports.Signatures):
    def describe_types(self) -> wit_signatures.Description:
        calls, definitions = describe(application())
        signatures = [
            wit_signatures.Signature(
                name,
                [(parameter, _json.dumps(schema)) for parameter, schema in types.parameters],
                _json.dumps(types.reply),
            )
            for name, types in (calls | describe_private(application())).items()
        ]
        named = [(name, _json.dumps(schema)) for name, schema in definitions.items()]
        return wit_signatures.Description(signatures, named)


if "blocking" in FEATURES:
    _blocking.exchange, _ambient.sleep_in_procedure = _begin_and_wait, _blocking.sleep
    _blocking.exchange_calls = _begin_and_wait
