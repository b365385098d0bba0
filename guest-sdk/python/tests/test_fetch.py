"""Fetches, streams and sleeps, and the options of stored requests."""

from collections.abc import Awaitable, Callable, Iterator
from datetime import timedelta
from itertools import repeat

import pytest

from vnode import Conflict, Error, Key, effects, outbound, store, workflow
from vnode.app import App, call, gather, race
from vnode.effects import Call, Secret
from vnode.fetch import (
    Body,
    Content,
    FetchFailed,
    StreamingResponse,
    disconnected,
    fetch,
    sleep,
    stream,
)
from vnode.testing import BrokenResponse, Chunked, TestNode
from vnode_build.compiler import features_of

URL, SECOND = "https://api.example/v1", timedelta(seconds=1)


def serving(content: Callable[[Body], Content], *pieces: bytes | str | timedelta) -> TestNode:
    """A node whose route streams `content`, and whose endpoint answers with `pieces`."""
    app = App("relay", version="1")

    @app.write
    def keep(key: Key, value: bytes) -> None:
        store.put(key, value)

    @app.read(waits=True)
    def wait(key: Key) -> bytes | None:
        if store.get(key) is None:
            effects.wait(0)
        return store.get(key)

    @app.put("/", anonymous=True, upload=100)
    async def relay(body: Body) -> StreamingResponse:
        return StreamingResponse(content(body), 201).with_header("link", "next")

    node = TestNode(app, secrets={"KEY": "s3cret"})
    node.endpoint = lambda _: Chunked(pieces, 404, {"Link": "next"})
    return node


def answering(*pieces: bytes | str | timedelta) -> TestNode:
    return serving(lambda body: body, *pieces)


def test_a_fetch_sends_json_and_secrets_and_returns_any_status() -> None:
    node = answering("[1,", SECOND, "2]")
    got = node.run(fetch("post", URL, json=[0], headers={"Key": Secret("KEY", "is ")}))
    assert (got.status, got.header("link"), got.decode(list[int])) == (404, "next", [1, 2])
    (sent,) = node.fetches
    assert (sent.method, sent.body) == ("POST", b"[0]")
    assert sent.headers == {"key": "is s3cret", "content-type": "application/json"}


async def failing() -> Content:
    yield "a"
    raise Conflict("no more")


async def first_line() -> str:
    return await anext((await stream("GET", URL)).body.lines())


@pytest.mark.parametrize(
    ("start", "code"),
    [
        (lambda: fetch("GET", URL, timeout=SECOND), "FETCHTIMEOUT"),
        (lambda: fetch("GET", URL, response_bytes=9), "FETCHTOOBIG"),
        (lambda: fetch("GET", URL, headers={"key": Secret("UNSET")}), "FETCHDENIED"),
        (lambda: fetch("GET", URL, body=failing()), "ERR"),
        (lambda: fetch("PUT", URL, body=failing()), "CONFLICT"),
        (lambda: fetch("GET", URL), "TOOBIG"),
        (lambda: gather(*(stream("GET", URL) for _ in range(257))), "TOOBIG"),
        (first_line, "TOOBIG"),
        (disconnected, "TIMEOUT"),
    ],
)
def test_a_failure_has_its_code(start: Callable[[], Awaitable[object]], code: str) -> None:
    node = answering()
    node.endpoint = lambda _: Chunked([2 * SECOND, *repeat(bytes(1 << 20), 9)])
    with pytest.raises(Error, match=f"^{code} ") as raised:
        node.run(start())
    assert isinstance(raised.value, FetchFailed) == code.startswith("FETCH")


def test_a_read_that_loses_a_race_loses_no_data() -> None:
    async def content(_: Body) -> Content:
        lines = (await stream("GET", URL)).body.lines()
        while (line := await race(anext(lines, "end"), sleep(2 * SECOND))) != "end":
            yield "." if line is None else f"<{line}>"

    node = serving(content, b"a\r\n\n\xc3", 5 * SECOND, b"\xa9\nb")
    assert node.request("PUT", "/").text == "<a><>..<é><b>"
    assert len(node.fetches) == 1


def test_a_body_is_passed_on_whole_or_from_where_it_was_read() -> None:
    async def content(upload: Body) -> Content:
        yield await anext(upload.lines())
        body = (await stream("PUT", URL, body=upload)).body
        await race(anext(body), sleep(SECOND))
        yield body
        with pytest.raises(RuntimeError, match="passed on"):
            await body.read()

    node = serving(content, 2 * SECOND, "c", "d")
    assert (node.request("PUT", "/", body="a\nb").text, node.fetches[0].body) == ("acd", b"b")
    echo = answering().request("PUT", "/", body="a")
    assert (echo.status, echo.header("link"), echo.text) == (201, "next", "a")
    assert node.request("PUT", "/", body=bytes(101)).status == 413


def test_losers_and_abandoned_generators_release_their_bodies() -> None:
    async def chunks() -> Content:
        with await stream("GET", URL) as answer:
            async for chunk in answer.body:
                yield chunk

    async def consume() -> list[object]:
        return [chunk async for chunk in chunks()]

    async def content(_: Body) -> Content:
        for _round in range(260):
            await race(fetch("GET", URL), consume(), sleep(SECOND))
            yield await anext(aiter(chunks()))

    assert serving(content, "a", 299 * SECOND).request("PUT", "/").text == "a" * 260


def test_commands_race_with_sleeps_and_a_late_loser_ends_nothing() -> None:
    async def later() -> str:
        await sleep(2 * SECOND)
        await call("KEEP", "k", "v")
        await sleep(SECOND)
        return "done"

    node = answering()
    start_ms, waits = node.now_ms, [race(call("WAIT", "k"), sleep(n * SECOND)) for n in (1, 9)]
    assert node.run(gather(*waits, later())) == (None, b"v", "done")
    assert node.now_ms - start_ms == 3000


def test_a_generator_cleans_up_after_its_client_has_left() -> None:
    async def content(_: Body) -> Content:
        try:
            while True:
                yield "ab"
        finally:
            await disconnected()
            await call("KEEP", "k", (await fetch("GET", URL, keep_alive=True)).body)
            await fetch("GET", URL)

    node = serving(content, "late")
    assert node.request("PUT", "/", disconnect_after=3).text == "aba"
    assert (node.rows(), len(node.fetches)) == ({b"k": b"late"}, 1)


def test_a_generator_that_is_collected_late_makes_no_call_for_another_procedure() -> None:
    async def content() -> Content:
        try:
            yield "a"
        finally:
            await call("KEEP", "k", "v")

    async def start() -> None:
        await anext(kept[0])

    async def collect() -> None:
        kept.clear()
        await sleep(SECOND)

    node, kept = answering(), [aiter(content())]
    node.run(start())
    node.run(collect())
    assert not node.rows()


def test_an_error_breaks_a_response_that_has_begun() -> None:
    def pieces() -> Iterator[str]:
        yield "a"
        raise FetchFailed("reset")

    async def content(_: Body) -> Content:
        yield (await stream("GET", URL)).body

    node = serving(content)
    node.endpoint = lambda _: Chunked(pieces())
    with pytest.raises(BrokenResponse, match="FETCHFAILED reset"):
        node.request("PUT", "/")


def test_an_upload_needs_both_its_limit_and_its_parameter() -> None:
    async def unlimited(body: Body) -> None: ...
    async def unread() -> None: ...

    with pytest.raises(TypeError, match="upload=BYTES"):
        App("a", version="1").put("/")(unlimited)
    with pytest.raises(TypeError, match="upload=BYTES"):
        App("a", version="1").put("/", upload=1)(unread)


@pytest.mark.parametrize(
    ("body", "heard", "result"),
    [("ok", b'200 [["link","next"]]', "next"), ("long", b"0 []", "HTTPFAILED")],
)
def test_stored_requests_have_options(body: str, heard: bytes, result: str) -> None:
    app = App("stored", version="1")

    @app.write
    def hear(key: Key, status: int, body: bytes, headers: str) -> None:
        store.put(key, f"{status} {headers}")

    @app.write
    def ask(key: Key) -> None:
        then = Call(hear, key)
        outbound.start("a", "GET", URL, on_end=then, response_bytes=2, response_headers=True)

    @app.workflow
    async def follow(id: str) -> str | None:
        step = workflow.http(
            "get", "GET", URL, attempt_timeout=SECOND, response_bytes=2, response_headers=True
        )
        try:
            return (await step).header("link")
        except Error as error:
            return error.code

    node = TestNode(app)
    node.call("ASK k")
    node.call("FOLLOW w")
    assert node.http_calls[1].headers["vnode-timeout-ms"] == "1000"
    for request in list(node.http_calls):
        request.respond(200, body, {"Link": "next"})
    assert (node.rows()[b"k"], node.run(workflow.status("w")).result) == (heard, result)


def test_only_a_guest_that_imports_the_module_gets_the_interface() -> None:
    assert features_of({"vnode.app", "vnode.fetch"}) - features_of({"vnode.app"}) == {"fetch"}


def test_a_step_refuses_a_response_of_over_1_mib_by_default() -> None:
    app = App("stored", version="1")

    @app.workflow
    async def ask(id: str) -> None:
        await workflow.http("get", "GET", URL)

    node = TestNode(app)
    node.call("ASK a")
    node.http_calls.pop().respond(200, bytes((1 << 20) + 1))
    assert node.run(workflow.status("a", str)).state == "failed"
