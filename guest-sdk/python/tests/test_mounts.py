"""Mounted WSGI and ASGI applications. tests/libraries compares frameworks with real servers."""

import asyncio
import json
import random
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import repeat
from typing import Any
from unittest.mock import Mock
from wsgiref.validate import validator

import pytest

from vnode import Key, asgi, config, store, wsgi
from vnode._mount.route import Exchange
from vnode.app import App, call
from vnode.fetch import Aborted
from vnode.testing import BrokenResponse, TestNode
from vnode.web import Request
from vnode_build.compiler import features_of

TEXT = [("Content-Type", "text/plain")]


def mounted(kind: Any, application: Any, **options: Any) -> TestNode:
    service = App("site", version="1", files={"/a.txt": "file"})

    @service.write
    def keep(key: Key, value: bytes) -> None:
        store.put(key, value)

    @service.get("/own", anonymous=True)
    async def own() -> str:
        return "route"

    kind.mount(service, "site", application, **{"anonymous": True} | options)
    return TestNode(service, config={"greeting": "hello"})


def describe(environ: Any, start_response: Any) -> list[bytes]:
    start_response("201 Created", [*TEXT, ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")])
    texts = {key: value for key, value in environ.items() if isinstance(value, str)}
    return [json.dumps(texts | {"body": environ["wsgi.input"].read(99).decode()}).encode()]


@pytest.mark.parametrize("options", [{}, {"upload": 100}])
def test_wsgi_gets_a_valid_environment(options: dict[str, int]) -> None:
    node = mounted(wsgi, validator(describe), path="/shop", **options)
    headers = {"x-a": "1", "X-A": "é", "x_a": "forged", "host": "a.test:81"}
    response = node.request("PUT", "/shop/t%C3%A9?q=%20", headers=headers, body="tea")
    expected = {"SCRIPT_NAME": "/shop", "PATH_INFO": "/tÃ©", "QUERY_STRING": "q=%20", "body": "tea"}
    expected |= {"HTTP_X_A": "1,Ã©", "CONTENT_LENGTH": "3", "SERVER_PORT": "81"}
    assert expected.items() <= response.decode().items()
    assert response.status == 201
    assert response.headers[1:] == [("set-cookie", "a=1"), ("set-cookie", "b=2")]
    assert node.request("GET", "/shopping").status == 404


def test_routes_and_files_come_first_and_a_mount_may_need_a_user() -> None:
    node = mounted(wsgi, describe)
    assert [node.request("GET", path).text for path in ("/own", "/a.txt")] == ['"route"', "file"]
    assert node.request("POST", "/own", token="ey.own.token").status == 201
    assert mounted(wsgi, describe, anonymous=False).request("GET", "/").status == 401
    assert features_of({"vnode.wsgi"}) >= {"app", "fetch"}


def test_the_prefix_includes_that_of_the_service() -> None:
    request = Request("GET", "/v2/shop/shop/a", {"origin": "https://a.test"})
    assert Exchange(request, None, "/shop").prefix == "/v2/shop"
    request = replace(request, params=request.params | {"mount": "/v2/shop"})
    assert Exchange(request, None, "/shop").prefix == "/v2/shop/shop"
    assert Exchange(request, None, "/").prefix == "/v2/shop"


def test_wsgi_streams_until_the_client_leaves() -> None:
    closed = []

    def endless(environ: Any, start_response: Any) -> Iterator[bytes]:
        start_response("200 OK", TEXT)(b"<")
        try:
            yield from repeat(b"ab")
        finally:
            closed.append(environ["REQUEST_METHOD"])

    node = mounted(wsgi, endless)
    assert node.request("GET", "/", disconnect_after=5).body == b"<abab"
    assert node.request("HEAD", "/").body == b""
    assert set(closed) == {"GET", "HEAD"}


def test_a_failed_or_short_body_is_never_sent_as_complete() -> None:
    def failing(environ: Any, start_response: Any) -> Iterator[bytes]:
        length = [("Content-Length", "5")] * (environ["PATH_INFO"] == "/short")
        start_response("200 OK", length)
        yield b"ab"
        if not length:
            raise KeyError

    with pytest.raises((BrokenResponse, KeyError)):
        mounted(wsgi, failing).request("GET", "/")
    with pytest.raises(RuntimeError, match="shorter than its Content-Length"):
        mounted(wsgi, failing).request("GET", "/short")


async def respond(send: Any, body: str, *, more_body: bool = False) -> None:
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": body.encode(), "more_body": more_body})


@pytest.mark.parametrize("options", [{}, {"upload": 1 << 20}])
def test_asgi_reads_a_body_and_works_on_after_its_response(options: dict[str, int]) -> None:
    async def application(scope: Any, receive: Any, send: Any) -> None:
        assert scope["type"] == "http"
        size, more = 0, True
        while more:
            message = await receive()
            size, more = size + len(message["body"]), message["more_body"]
        await respond(send, f"{scope['root_path']} {scope['path']} {size}")
        await call("KEEP", "last", (await receive())["type"])
        raise KeyError

    node = mounted(asgi, application, path="/api", **options)
    assert node.request("POST", "/api/a%20b", body=bytes(200_000)).text == "/api /api/a b 200000"
    assert node.rows() == {b"last": b"http.disconnect"}
    assert [line.split()[0] for _, line in node.logs] == ["KeyError"]


def test_asgi_learns_that_the_client_has_left() -> None:
    async def application(scope: Any, receive: Any, send: Any) -> None:
        assert scope["type"] == "http"
        await receive()
        await respond(send, "abc", more_body=True)
        await call("KEEP", "last", (await receive())["type"])

    node = mounted(asgi, application)
    assert node.request("GET", "/", disconnect_after=3).text == "abc"
    assert (node.rows(), node.logs) == ({b"last": b"http.disconnect"}, [])


def test_a_request_that_is_aborted_before_its_response_is_no_success() -> None:
    async def broken() -> AsyncIterator[bytes]:
        yield b"half"
        raise Aborted("the request's body is incomplete")

    async def application(scope: Any, receive: Any, send: Any) -> None:
        while (await receive())["type"] != "http.disconnect":
            pass

    async def serve() -> None:
        connection = asgi._Connection(exchange := Mock(upload=broken()))
        running = asyncio.ensure_future(application({}, connection.receive, connection.send))
        await asgi._see_through(running, connection, exchange)

    service = App("aborted", version="1")
    service.procedure(serve)
    with pytest.raises(Aborted):
        TestNode(service).call("SERVE")


def test_asgi_may_stop_listening_for_a_disconnection() -> None:
    async def application(scope: Any, receive: Any, send: Any) -> None:
        assert scope["type"] == "http"
        await receive()
        with suppress(TimeoutError):
            await asyncio.wait_for(receive(), 1)
        await respond(send, "still there")

    node = mounted(asgi, application)
    assert (node.request("GET", "/").text, node.logs) == ("still there", [])


def with_lifespan(startup: Any) -> TestNode:
    async def application(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "http":
            await call("KEEP", "drawn", random.randbytes(8))
            await respond(send, scope["state"].pop("text"))
            return
        await receive()
        scope["state"]["text"] = await startup()
        await send({"type": "lifespan.startup.complete"})
        with suppress(GeneratorExit):
            await receive()

    return mounted(asgi, application)


def test_a_lifespan_starts_once_and_leaves_the_request_as_a_replay_finds_it() -> None:
    started = []

    async def startup() -> str | None:
        started.append(random.random())
        await asyncio.sleep(60)
        return config.get("greeting")

    node = with_lifespan(startup)
    assert [node.request("GET", "/").text for _ in range(2)] == ["hello", "hello"]
    assert len(started) == 1


def test_a_lifespan_that_needs_the_host_fails_with_the_reason() -> None:
    async def leave_task() -> object:
        return asyncio.ensure_future(asyncio.sleep(60))

    with pytest.raises(RuntimeError, match="keep a task running"):
        with_lifespan(leave_task).request("GET", "/")
    with pytest.raises(RuntimeError, match=r"startup of site has failed.*only a procedure"):
        with_lifespan(lambda: call("KEEP", "a", "b")).request("GET", "/")


def test_the_wrong_kind_of_application_is_refused() -> None:
    with pytest.raises(TypeError, match=r"vnode\.asgi"):
        mounted(wsgi, respond)
    with pytest.raises(TypeError, match=r"vnode\.wsgi"):
        mounted(asgi, describe)
    with pytest.raises(TypeError, match="unknown option prefix"):
        mounted(wsgi, describe, prefix="/a")
