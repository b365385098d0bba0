"""Blocking waits, and the standard library's HTTP client. tests/libraries has other clients."""

import asyncio
import ssl
import time
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import cache
from http.client import HTTPSConnection
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener, urlopen

import pytest

from vnode import Error, Key, _blocking, _calls, log, now_ms, store
from vnode._calls import ProcedureRun
from vnode._operations import Begun
from vnode.app import App, call, gather
from vnode.fetch import FetchFailed, fetch, sleep
from vnode.testing import Chunked, HttpRequest, TestNode
from vnode.testing._memory import MemoryContext
from vnode.web import Response

URL, SECOND = "https://a.test", timedelta(seconds=1)
# Unlike `urlopen`, this loads the system's certificates only once.
OPENER = build_opener(HTTPSHandler(context=ssl.create_default_context()))


def endpoint(request: HttpRequest) -> Response | Chunked:
    def broken() -> Iterator[str]:
        yield "a"
        raise FetchFailed("reset")

    match request.url.removeprefix(URL):
        case "/echo":
            return Response(request.body, headers=[("set-cookie", "a=1"), ("set-cookie", "b=2")])
        case "/moved":
            return Response.redirect("/slow")
        case "/slow":
            return Chunked(["a\n", SECOND, "b\n", 3 * SECOND, "c"])
        case "/broken":
            return Chunked(broken())
        case "/refused":
            raise FetchFailed("the request failed: no connection could be made")
        case "/reset":
            raise FetchFailed("reset")
    return Response(status=404)


def run(use: Callable[[], Any]) -> str:
    """What a function or a coroutine gives in a procedure, which the kit also replays."""
    service = App("a", version="1")

    @service.write
    def count(key: Key) -> int:
        store.put(key, total := store.get_int(key) + 1)
        return total

    @service.procedure
    async def go() -> str:
        try:
            value = use()
            return repr(await value if asyncio.iscoroutine(value) else value)
        except OSError as error:
            return type(error).__name__

    node = TestNode(service)
    node.endpoint = endpoint
    return str(node.call("GO").decode())


@pytest.mark.parametrize(
    ("use", "result"),
    [
        (lambda: OPENER.open(f"{URL}/echo", b"tea").read(), b"tea"),
        (lambda: OPENER.open(f"{URL}/echo", iter([b"a\r\n", b"0\r\n"])).read(), b"a\r\n0\r\n"),
        (lambda: len(OPENER.open(f"{URL}/echo", bytes(300_000)).read()), 300_000),
        (lambda: OPENER.open(f"{URL}/echo").headers.get_all("set-cookie"), ["a=1", "b=2"]),
        (lambda: list(OPENER.open(f"{URL}/moved", timeout=4)), [b"a\n", b"b\n", b"c"]),
        (lambda: OPENER.open(f"{URL}/slow", timeout=2).read(), TimeoutError),
        (lambda: OPENER.open(f"{URL}/broken").read(), ConnectionResetError),
        (lambda: OPENER.open(f"{URL}/refused"), URLError),
        (lambda: OPENER.open(f"{URL}/reset"), ConnectionResetError),
        (lambda: OPENER.open(f"{URL}/missing"), HTTPError),
        (lambda: sum(OPENER.open(f"{URL}/slow").read(1) == b"a" for _ in range(300)), 300),
    ],
)
def test_urllib_gives_its_usual_result(use: Callable[[], object], result: Any) -> None:
    assert run(use) == getattr(result, "__name__", repr(result))


def test_a_connection_serves_several_requests() -> None:
    def use() -> Iterator[bytes]:
        connection = HTTPSConnection("a.test")
        for text in "ab":
            connection.request("POST", "/echo", text)
            yield connection.getresponse().read()

    assert run(lambda: list(use())) == "[b'a', b'b']"


@pytest.mark.parametrize("has_loop", [True, False])
def test_other_coroutines_get_the_results_that_arrive_during_a_wait(
    has_loop: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_loop:
        monkeypatch.setattr(_calls, "in_event_loop", None)

    async def blocking() -> bytes:
        await call("COUNT", "k")
        time.sleep(5)
        return bytes(OPENER.open(f"{URL}/slow").read())

    async def waiting() -> bytes:
        await (asyncio.sleep(1) if has_loop else sleep(SECOND))
        return (await fetch("POST", f"{URL}/echo", body="tea")).body

    async def use() -> object:
        return await gather(waiting(), blocking(), blocking()), await call("COUNT", "k")

    assert run(use) == repr(((b"tea", b"a\nb\nc", b"a\nb\nc"), 3))


def test_what_the_host_cannot_do_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("urllib.request.getproxies", dict)
    with pytest.raises(ValueError, match="skips the check"):
        run(lambda: urlopen(URL, context=ssl._create_unverified_context()))
    with pytest.raises(ValueError, match="a proxy"):
        run(lambda: build_opener(ProxyHandler({"https": "http://b.test"})).open(URL))
    with pytest.raises(Error, match="reserved for the host"):
        run(lambda: urlopen(Request(URL, headers={"vnode-secret-a": "KEY "})))
    service = App("a", version="1")

    @service.read
    def get(key: Key) -> None:
        urlopen(URL)

    with pytest.raises(RuntimeError, match="only a procedure or a route"):
        TestNode(service).call("GET k")


def test_a_replay_may_find_a_response_in_a_cache() -> None:
    cached = cache(lambda: OPENER.open(f"{URL}/slow", timeout=9).read())

    async def use() -> object:
        return cached(), await call("COUNT", "k")

    assert run(use) == repr((b"a\nb\nc", 1))


def test_the_clock_advances_during_a_wait_also_in_a_replay() -> None:
    async def use() -> object:
        start = now_ms()
        time.sleep(2)
        return now_ms() - start, await call("COUNT", now_ms())

    assert run(use) == "(2000, 1)"


def test_a_procedure_in_a_shared_instance_is_given_up_without_a_trace(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def stubborn() -> None:
        for _ in range(2):
            try:
                urlopen(URL)
            except BaseException:
                log.error("failed")
        await call("COUNT", str(now_ms()))

    asked: list[list[Begun]] = []
    monkeypatch.setattr(_blocking, "exchange", asked.append)
    with pytest.raises(Error, match="an instance of its own"):
        _blocking.advance(ProcedureRun(stubborn()), MemoryContext(None, 0, 0), ())
    assert [[one.name for one in begun] for begun in asked] == [["fetch"]]
    log.info("next")
    assert capsys.readouterr().out == "info next\n"
