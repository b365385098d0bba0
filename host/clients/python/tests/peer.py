"""A server on loopback whose every message the test decides, and a client as it is generated."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import wraps
from inspect import signature
from typing import Any, Concatenate, Literal, ParamSpec

from websockets.asyncio.server import ServerConnection, serve

import _connection
from _connection import Message, Query

P = ParamSpec("P")


class Poll(_connection.Client):
    _service = "poll"

    def vote(
        self, retry: Literal["always", "key", "never"], option: str = "a"
    ) -> asyncio.Task[Any]:
        return asyncio.create_task(self._call("VOTE", ["p", option], retry=retry))

    def watch_results(self) -> Query[int]:
        return self._query("RESULTS", ["p"])


class Peer:
    """The server's end of one connection."""

    def __init__(self, socket: ServerConnection) -> None:
        self.socket = socket

    async def receive(self) -> Message:
        message: Message = json.loads(await self.socket.recv())
        return message

    async def answer(self, request: Message, value: object) -> None:
        await self.socket.send(json.dumps({"id": request["id"], "value": value}))

    async def refuse(self, request: Message, code: str, **more: object) -> None:
        error = {"code": code, "message": "no"}
        await self.socket.send(json.dumps({"id": request["id"], "error": error, **more}))

    async def round_trip(self, client: Poll) -> None:
        """Returns once the client has read all messages, and asserts that it has sent no other."""
        call = client.vote("always", "round trip")
        request = await self.receive()
        assert request.get("args") == ["p", "round trip"]
        await self.answer(request, None)
        await call

    def drop(self) -> None:
        self.socket.transport.abort()


class Server:
    def __init__(self) -> None:
        self.url = ""
        self._peers: asyncio.Queue[Peer] = asyncio.Queue()

    async def accept(self) -> Peer:
        return await self._peers.get()

    async def handle(self, socket: ServerConnection) -> None:
        assert socket.request is not None
        assert socket.request.path == "/_vnode/socket?v=2"
        self._peers.put_nowait(Peer(socket))
        await socket.wait_closed()


@asynccontextmanager
async def listening() -> AsyncIterator[Server]:
    server = Server()
    async with serve(server.handle, "127.0.0.1", 0, max_size=10_000) as running:
        server.url = f"http://127.0.0.1:{next(iter(running.sockets)).getsockname()[1]}"
        yield server


def with_server(
    test: Callable[Concatenate[Server, Poll, P], Coroutine[Any, Any, None]],
) -> Callable[P, None]:
    """Runs an async test with a server and its client, for at most ten seconds."""

    async def main(*args: P.args, **kwargs: P.kwargs) -> None:
        async with asyncio.timeout(10), listening() as server, Poll(server.url) as client:
            await test(server, client, *args, **kwargs)

    @wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        asyncio.run(main(*args, **kwargs))

    # pytest takes the remaining parameters from here.
    rest = list(signature(test).parameters.values())[2:]
    vars(run)["__signature__"] = signature(test).replace(parameters=rest)
    return run


def token(subject: str, serial: int = 0) -> str:
    claims = json.dumps({"iss": "test", "sub": subject, "jti": serial}).encode()
    return f"header.{base64.urlsafe_b64encode(claims).decode().rstrip('=')}.signature"
