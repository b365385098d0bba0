"""The interface `text`; see wit/text.wit."""

from _json import encode_basestring_ascii, make_encoder
from typing import Any

from wit_world.exports.vnode import host_v0_1 as exports

from .. import _runtime, _typed
from .._calls import CommandCall, HostCall
from .._failure import as_error
from .._resp import resp
from .._runtime import IDLE
from .._values import Error, Reply, Verbatim
from ..web import Response
from . import procedures
from .procedures import Step
from .program import service
from .request import SentRequest

_SEPARATOR = "\x1f"
_encode = make_encoder(None, str, encode_basestring_ascii, None, ":", ",", False, False, False)


@exports.text.guest
class Text(exports.Text):
    def handle(self, command: str) -> str:
        name, now_ms, seed, *args = command.split(_SEPARATOR)
        found = service().commands[name]
        _runtime.transaction = _typed.Transaction(now_ms, seed)
        try:
            return _reply(found.run([arg.encode() for arg in args]))
        except BaseException as exception:
            return _error(as_error(exception))
        finally:
            _runtime.transaction = IDLE

    def start(self, id: int, call: str) -> str:
        name, *args = call.split(_SEPARATOR)
        return _step(procedures.start(id, name, [arg.encode() for arg in args]))

    def start_route(self, id: int, request: str) -> str:
        name, method, path, query, client, lines, body, *pairs = request.split(_SEPARATOR)
        params = dict(zip(pairs[::2], pairs[1::2], strict=True))
        headers: Any = lines
        sent = SentRequest(method, path, params, query, headers, body.encode(), client)
        return _step(procedures.start_route(id, name, sent))

    def resume(self, id: int, results: str) -> str:
        return _step(procedures.resume(id, results.split(_SEPARATOR)))


def _reply(reply: Reply) -> str:
    if not isinstance(reply, Verbatim):
        return "r" + resp(reply).decode("latin-1")
    if not reply.text.isascii():
        # This raises for a lone surrogate, on which the bindings would trap.
        reply.text.encode()
    return "=" + reply.text


def _error(error: Error) -> str:
    return f"-{error.code} {error.message}".encode(errors="replace").decode()


def _step(step: Step) -> str:
    try:
        if isinstance(step, Response):
            head = "".join(_encode([step.status, step.headers], 0))
            return f"h{head}{_SEPARATOR}{step.body.decode()}"
        if isinstance(step, list):
            return "w" + "".join(_encode([_call(call) for call in step], 0))
        return _error(step) if isinstance(step, Error) else _reply(step.reply)
    except Exception:
        # Fall back to the interface `app`, which supports bytes and all calls, and reports an
        # invalid reply.
        procedures.withheld.append(step)
        return ""


def _call(call: HostCall) -> list[str | None]:
    if not isinstance(call, CommandCall):
        raise TypeError("only commands have a text form")
    return [call.service, call.command, *[arg.decode("latin-1") for arg in call.args]]
