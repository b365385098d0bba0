import asyncio
import time
from typing import Any, Literal

import pytest
from peer import Poll, Server, listening, token, with_server

from _connection import CallError

Retry = Literal["always", "key", "never"]


async def failure(call: asyncio.Task[Any]) -> tuple[str, bool]:
    with pytest.raises(CallError) as raised:
        await call
    return raised.value.code, raised.value.outcome_unknown


@with_server
async def test_calls_run_concurrently_after_signing_in(server: Server, client: Poll) -> None:
    client.set_token("t")
    first, second = client.vote("always"), client.vote("key", "b")
    peer = await server.accept()
    auth, read, write = [await peer.receive() for _ in range(3)]
    assert auth == {"auth": "t"}
    assert read == {"id": read["id"], "service": "poll", "call": "VOTE", "args": ["p", "a"]}
    assert write["key"]
    await peer.answer(write, 2)
    assert await second == 2
    await peer.refuse(read, "FORBIDDEN")
    assert await failure(first) == ("FORBIDDEN", False)


@pytest.mark.parametrize("retry", ["always", "key"])
@with_server
async def test_an_unanswered_call_is_resent(server: Server, client: Poll, retry: Retry) -> None:
    client.set_token(token("ada"))
    call, peer = client.vote(retry), await server.accept()
    await peer.receive()
    sent = await peer.receive()
    client.set_token(token("ada", serial=1))
    peer.drop()
    peer = await server.accept()
    assert await peer.receive() == {"auth": token("ada", serial=1)}
    resent = await peer.receive()
    assert {**resent, "id": 0} == {**sent, "id": 0}
    await peer.answer(resent, 1)
    assert await call == 1


@with_server
async def test_a_causal_write_is_not_resent(server: Server, client: Poll) -> None:
    call, peer = client.vote("never"), await server.accept()
    await peer.refuse(await peer.receive(), "TIMEOUT")
    assert await failure(call) == ("TIMEOUT", True)
    call = client.vote("never")
    await peer.receive()
    peer.drop()
    assert await failure(call) == ("DISCONNECTED", True)
    await (await server.accept()).round_trip(client)


@pytest.mark.parametrize(
    ("retry", "code"),
    [("key", "TIMEOUT"), ("always", "CLUSTERDOWN"), ("never", "BUSY"), ("never", "NOTACTIVE")],
)
@with_server
async def test_a_transient_error_is_retried(
    server: Server, client: Poll, retry: Retry, code: str
) -> None:
    call, peer = client.vote(retry), await server.accept()
    await peer.refuse(sent := await peer.receive(), code)
    await peer.answer(resent := await peer.receive(), 1)
    assert (await call, resent.get("key")) == (1, sent.get("key"))


@pytest.mark.parametrize("other", [token("bob"), None])
@with_server
async def test_a_call_is_not_resent_as_another_user(
    server: Server, client: Poll, other: str | None
) -> None:
    client.set_token(token("ada"))
    call, peer = client.vote("key"), await server.accept()
    await peer.receive()
    sent = await peer.receive()
    client.set_token(other)
    assert await peer.receive() == {"auth": other}
    await peer.refuse(sent, "BUSY")
    assert await failure(call) == ("USERCHANGED", False)
    await peer.round_trip(client)


@with_server
async def test_a_key_is_not_resent_after_ten_minutes(
    server: Server, client: Poll, monkeypatch: pytest.MonkeyPatch
) -> None:
    call, peer = client.vote("key"), await server.accept()
    await peer.refuse(await peer.receive(), "TIMEOUT")
    await peer.round_trip(client)
    later = time.time() + 601
    monkeypatch.setattr(time, "time", lambda: later)
    assert await failure(call) == ("TIMEOUT", True)
    await peer.round_trip(client)


@with_server
async def test_a_silent_server_is_pinged_and_left_for_the_next(
    server: Server, unused: Poll
) -> None:
    async with listening() as other, Poll([server.url, other.url], ping_interval=0.3) as client:
        call, silent = client.vote("key"), await server.accept()
        await silent.receive()
        await silent.answer(await silent.receive(), None)
        assert (await silent.receive())["ping"] is True
        peer = await other.accept()
        await peer.answer(await peer.receive(), 1)
        assert await call == 1


@with_server
async def test_a_timeout_says_why_there_is_no_connection(server: Server, unused: Poll) -> None:
    async with listening() as gone:
        url = gone.url
    async with Poll(url, timeout=0.3) as client:
        with pytest.raises(CallError, match=r"TIMEOUT VOTE .* ws://127.0.0.1.*Connect") as raised:
            await client.vote("never")
    assert not raised.value.outcome_unknown


@with_server
async def test_a_call_that_breaks_the_connection_fails_alone(server: Server, client: Poll) -> None:
    small, large = client.vote("key"), client.vote("key", "x" * 20_000)
    assert (await failure(large))[0] == "TOOBIG"
    await server.accept()
    peer = await server.accept()
    await peer.answer(await peer.receive(), 1)
    assert await small == 1


@with_server
async def test_closing_fails_the_calls(server: Server, client: Poll) -> None:
    call, peer = client.vote("key"), await server.accept()
    await peer.receive()
    await client.close()
    assert await failure(call) == ("CLOSED", True)
    assert await failure(client.vote("key")) == ("CLOSED", False)


@pytest.mark.parametrize("url", ["localhost:7382", "ftp://host", "http://host:port", []])
def test_a_bad_url_is_refused(url: str | list[str]) -> None:
    with pytest.raises(ValueError, match=r"URL|Port"):
        Poll(url)


@with_server
async def test_a_refused_token_is_left_out_once_if_safe(server: Server, client: Poll) -> None:
    client.set_token("expired")
    login, peer = client.vote("key"), await server.accept()
    await peer.receive()
    await peer.refuse(await peer.receive(), "UNAUTHORIZED", end=True)
    await peer.answer(again := await peer.receive(), "new")
    assert (again["anonymous"], await login) == (True, "new")

    for before in ("UNAUTHORIZED", "TIMEOUT"):
        vote = client.vote("key")
        await peer.refuse(await peer.receive(), before, end=True)
        await peer.refuse(await peer.receive(), "UNAUTHORIZED", end=True)
        with pytest.raises(CallError, match="UNAUTHORIZED") as raised:
            await vote
        assert raised.value.outcome_unknown == (before == "TIMEOUT")
