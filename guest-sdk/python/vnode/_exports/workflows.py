"""The interface `workflows`."""

from wit_world.exports.vnode import host_v0_1 as exports
from wit_world.exports.vnode.host_v0_1 import workflows as wit
from wit_world.imports.vnode.host_v0_1 import request

from .._calls import CommandCall
from .._failure import as_error
from .._resp import resp, resp_error
from .._runtime import HttpRequest
from .._steps import Action, Begun, Event, Patch, Replay, Sleep
from .._values import Error
from .procedures import application

# This is not an attribute, because componentize-py makes an object for each exported function.
_replay: Replay | None = None


@exports.workflows.guest
class Workflows(exports.Workflows):
    def describe_workflows(self) -> list[wit.Declaration]:
        declared = [(one.signature, one.retention_ms) for one in application().workflows.values()]
        return [wit.Declaration(s.name, s.summary, s.syntax, s.arity, ms) for s, ms in declared]

    def start(self, name: str, args: list[bytes]) -> wit.Progress:
        global _replay
        if _replay:
            _replay.task.drop()
        _replay = Replay(application().workflows[name].run(args))
        return _advance(_replay)

    def resume(self, step: int, outcome: bytes) -> wit.Progress:
        if not _replay:
            return wit.Progress([], [], wit.State_Crashed("no workflow has started"))
        _replay.slots[step].fill(outcome)
        return _advance(_replay)


def _advance(replay: Replay) -> wit.Progress:
    progress = replay.advance(request)
    return wit.Progress([_step(one) for one in progress.begun], progress.abandoned, _state(replay))


def _state(replay: Replay) -> wit.State:
    if not replay.task.done:
        return wit.State_Waiting()
    try:
        return wit.State_Finished(resp(replay.task.result()))
    except Error as error:
        return wit.State_Finished(resp_error(error))
    except BaseException as exception:
        return wit.State_Crashed(as_error(exception).message)


def _step(step: Begun) -> wit.Step:
    retry = wit.Retry(step.retry.attempts, *step.retry.delays_ms()) if step.retry else None
    return wit.Step(step.name, _action(step.action), retry, step.timeout_ms, step.shielded)


def _action(action: Action) -> wit.Action:
    match action:
        case CommandCall(service, command, args):
            return wit.Action_Call(wit.Invocation(service, command, args))
        case HttpRequest(method, url, headers, body):
            return wit.Action_Http(wit.HttpRequest(method, url, list(headers.items()), body))
        case Sleep(ms):
            return wit.Action_Sleep(ms)
        case Event(name):
            return wit.Action_Event(name)
        case Patch():
            return wit.Action_Patch()
