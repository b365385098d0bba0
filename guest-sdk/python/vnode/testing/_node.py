"""What a test does with a node: calls, requests and upgrades."""

import shlex
from collections.abc import Awaitable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, TypeVar

from .. import _json, migration
from .._resp import read, resp
from .._route import Route
from .._runtime import Call
from .._service import Service
from .._signature import to_json
from .._values import Data, Error, NotFound, Unauthorized, encode
from ..app import App
from ..web import Request, Response
from . import _routing
from ._case import Case
from ._commands import Pending
from ._files import URL_PREFIX
from ._functions import own_user
from ._limits import Limits, at_most
from ._memory import User, is_derived
from ._operations import Client
from ._procedures import ProcedureNode
from ._transport import for_guest

T = TypeVar("T")


class BrokenResponse(AssertionError):
    """A route has failed after its streamed response had begun."""


class TestNode(ProcedureNode):
    """A node with these services. `SERVICE.COMMAND` addresses any but the first."""

    __test__ = False

    def __init__(
        self,
        service: Service,
        *others: Service,
        config: Mapping[str, str] | None = None,
        secrets: Mapping[str, Data] | None = None,
        limits: Limits | None = None,
    ) -> None:
        for one in (service, *others):
            one._finish()
        super().__init__([service, *others], config or {}, secrets or {})
        self.limits = limits or Limits()
        self._user: User | None = None

    def call(self, line: str, *args: Data) -> Any:
        """Runs a command or a procedure and the messages that follow, and returns its reply.

        `line` is split like a shell's, and `args` are appended as they are.
        """
        return self.start(line, *args).result()

    def start(self, line: str, *args: Data) -> Pending:
        """Like `call`, for a command that may wait."""
        name, *words = shlex.split(line)
        service, dot, rest = name.partition(".")
        if not dot or service.upper() == "WORKFLOW":
            service, rest = self._first, name
        else:
            service = self._service(service.lower()).name
        return self._call_as_client(service, Call(rest, *words, *args), self._user)

    def run(self, awaitable: Awaitable[T]) -> T:
        """Awaits something as a procedure of the first service does: `run(Item("tea").adjust(1))`.

        Unlike `call`, it reaches internal commands and returns a typed value.
        """
        return self._run_procedure(self._first, self._user, lambda: awaitable, replayed_as=None)

    def sign_in(self, subject: str | None, claims: Mapping[str, Any] | None = None) -> None:
        """Makes this user of the service's own tokens, or nobody, send all further calls."""
        self._user = None if subject is None else own_user(self._first, subject, claims or {})

    def request(
        self,
        method: str,
        target: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: Data = b"",
        json: object = None,
        token: str | None = None,
        disconnect_after: int | None = None,
    ) -> Response:
        """Sends a request to the first service's routes, files or public calls.

        Its user is that of its token, or else the one of `sign_in`. Unlike a host, the kit shows
        the message of an internal error. A streamed response is returned whole, unless the client
        leaves once it has `disconnect_after` bytes of it. A broken one raises `BrokenResponse`.
        """
        app = self._service(self._first)
        if not isinstance(app, App):
            raise TypeError(f"{app.name} is not an App, so it serves no requests")
        path, _, query = target.partition("?")
        request = Request(method.upper(), path, query_string=query, body=encode(body))
        request.headers = for_guest((headers or {}).items())
        if json is not None:
            request.headers.append(("content-type", "application/json"))
            request.body = Response.json(json).body
        if token is not None:
            request.headers.append(("authorization", f"Bearer {token}"))
        try:
            return self._answer(app, request, Client(disconnect_after))
        except Error as error:
            return _routing.error_response(app, error)

    def upgrade(self, service: Service) -> None:
        """Replaces the service of this name, as a rollout does.

        It migrates the rows, and continues the workflows. It fails and changes nothing if a
        downgrade does not restore a row, or a workflow's log does not match the new code.
        """
        service._finish()
        old, state = self._service(service.name), self._states[service.name]
        rows = self.rows(service.name)
        values = migration.convert(service, old.schema, service.schema, rows.items())
        if all((at + 1, at) in service.converters for at in range(old.schema, service.schema)):
            converted = zip(rows, values, strict=True)
            restored = migration.convert(service, service.schema, old.schema, converted)
            for (key, value), back in zip(rows.items(), restored, strict=True):
                if back != value:
                    raise AssertionError(f"the downgrade does not restore the value of {key!r}")
        self._check_replays(service.name, service.workflows if isinstance(service, App) else {})
        state.rows = {k: (v, state.rows[k][1]) for k, v in zip(rows, values, strict=True)}
        self._services[service.name] = service
        self._across.fill(service)
        self._retry_stuck(service.name)
        self.advance(0)

    def run_case(self, text: str) -> Any:
        """Runs a case from `host history replay --case`, and returns the command's reply.

        It sets the clock and stores the entity's rows first. Messages wait for `advance`.
        """
        case = Case.parse(text)
        self.now_ms = case.now_ms
        self._states[self._first].rows.update(case.before)
        pending = Pending(self._first, Call(case.call[0].decode(), *case.call[1:]), self.now_ms)
        pending._caller = case.caller
        pending._user = None if case.user is None else own_user(self._first, case.user, {})
        self._attempt(pending)
        return pending.result()

    def check_case(self, text: str) -> None:
        """Like `run_case`, but fails unless the reply and the rows are as recorded."""
        case, others = Case.parse(text), dict(self._states[self._first].rows)
        reply, recorded = self.run_case(text), read(case.reply)
        if reply != recorded:
            raise AssertionError(f"the reply is {reply!r}, but {recorded!r} was recorded")
        rows, expected = self._states[self._first].rows, others | case.after
        for key in sorted(rows.keys() | expected.keys()):
            if rows.get(key) != expected.get(key) and not is_derived(key):
                now, then = rows.get(key, "absent"), expected.get(key, "absent")
                raise AssertionError(f"{key!r} is {now}, but {then} was recorded")

    def _call_as_client(self, service: str, call: Call, user: User | None) -> Pending:
        app = self._service(service)
        if not isinstance(app, App):
            return self._submit(service, call, user)
        if call.name in app.policies and app.policies[call.name].visibility == "internal":
            raise Error(f"unknown command '{call.name}'; it is internal, so use TestNode.run")
        if call.name not in app.procedures:
            return self._submit(service, call, user)

        def reply() -> Any:
            self.limits._check_args(call.args)
            run = app.procedures[call.name].run
            value = self._run_procedure(
                service, user, lambda: run(call.args), replayed_as=call.name
            )
            self.limits._check_reply(value)
            return read(resp(value))

        self._settle(pending := Pending(service, call, self.now_ms), reply)
        return pending

    def _user_of(self, request: Request) -> User | None:
        token = (request.header("authorization") or "").partition(" ")[2]
        # A credential that looks like neither a token of the kit nor a JWT is left to the guest.
        is_token = token.count(".") == 2 and token.startswith(("test.", "ey"))
        return self._tokens.verify(token, self.now_ms) if is_token else self._user

    def _admit(self, request: Request, route: Route) -> User | None:
        try:
            user = self._user_of(request)
        except Error:
            # A mounted application may have its own tokens.
            if route.anonymous and route.method.endswith("ANY"):
                return None
            raise
        _require_user(user, route.anonymous)
        return user

    def _answer(self, app: App, request: Request, client: Client) -> Response:
        if request.path.startswith(URL_PREFIX):
            return self._files[app.name].serve(request, self.now_ms)
        name = request.path.removeprefix(f"/_vnode/call/{app.name}/")
        if name != request.path:
            return self._call_public(app, name.upper(), request, self._user_of(request))
        found = _routing.find_route(app, request) or _routing.find_mount(app, request)
        try:
            if found is None:
                return _routing.file_response(app, request)
            user = self._admit(request, found[0])
        except Error as refusal:
            if shaping := _routing.find_error_route(app, request, refusal):
                with suppress(Error):
                    return self._run_route(app, *shaping, replace(request, body=b""), None, client)
            raise
        return self._run_route(app, *found, request, user, client)

    def _run_route(
        self,
        app: App,
        route: Route,
        params: dict[str, str],
        request: Request,
        user: User | None,
        client: Client,
    ) -> Response:
        if route.upload is not None:
            at_most("the request's body", len(request.body), route.upload)
            client.upload, request = request.body, replace(request, body=b"")
        failure = None
        try:
            response = self._run_procedure(
                app.name,
                user,
                lambda: app._respond(route.procedure, replace(request, params=params)),
                replayed_as=route.procedure,
                client=client,
            )
        except Error as error:
            if client.head is None:
                raise
            failure = error
        if client.head is not None:
            response = client.head
            response.body = bytes(client.received[: client.leaves_after])
            if not (client.has_all or client.has_left):
                raise BrokenResponse(f"{response} has ended early: {failure}") from failure
        for header, value in response.headers:
            if "\r" in value or "\n" in value:
                raise Error(f"the route's header {header} is invalid")
        return self._files[app.name].fill(response, self.now_ms)

    def _call_public(self, app: App, name: str, request: Request, user: User | None) -> Response:
        if name not in app.policies or not app.policies[name].is_public:
            raise NotFound("not found")
        _require_user(user, app.policies[name].visibility == "anonymous")
        args = request.decode(dict[str, list[Any]]).get("args", []) if request.body else []
        words = [arg if isinstance(arg, str) else _json.dumps(arg) for arg in args]
        reply = self._call_as_client(app.name, Call(name, *words), user).result()
        return Response._of_type("application/json", _json.dumps({"value": to_json(reply)}), 200)


def _require_user(user: User | None, is_optional: bool) -> None:
    if user is None and not is_optional:
        raise Unauthorized("sign in first")
