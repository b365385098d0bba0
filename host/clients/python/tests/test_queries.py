import asyncio

import pytest
from peer import Peer, Poll, Server, with_server

from _connection import CallError, Message, Query


async def watching(server: Server, client: Poll) -> tuple[Query[int], Peer, Message]:
    """A query that has yielded 0, its connection and its request."""
    query = client.watch_results()
    first, peer = asyncio.ensure_future(anext(query)), await server.accept()
    request = await peer.receive()
    assert request == {"id": request["id"], "service": "poll", "watch": "RESULTS", "args": ["p"]}
    await peer.answer(request, 0)
    assert await first == 0
    return query, peer, request


@with_server
async def test_a_slow_reader_gets_the_newest_value(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    for value in (1, 2, 3):
        await peer.answer(request, value)
    await peer.round_trip(client)
    assert await anext(query) == 3


@with_server
async def test_a_new_connection_watches_again_without_a_repeat(
    server: Server, client: Poll
) -> None:
    query, peer, _ = await watching(server, client)
    following = asyncio.ensure_future(anext(query))
    peer.drop()
    peer = await server.accept()
    await peer.answer(request := await peer.receive(), 0)
    await peer.round_trip(client)
    await peer.answer(request, 1)
    assert await following == 1


@with_server
async def test_a_query_continues_after_errors(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    following = asyncio.ensure_future(anext(query))
    await peer.refuse(request, "CLUSTERDOWN")
    await peer.round_trip(client)
    assert (following.done(), str(query.error)) == (False, "CLUSTERDOWN no")
    await peer.refuse(request, "FORBIDDEN")
    with pytest.raises(CallError, match="FORBIDDEN"):
        await following
    await peer.answer(request, 0)
    assert (await anext(query), query.error) == (0, None)


@with_server
async def test_an_expired_query_waits_for_a_token(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    await peer.refuse(request, "UNAUTHORIZED", end=True)
    with pytest.raises(CallError, match="UNAUTHORIZED"):
        await anext(query)
    await peer.round_trip(client)
    client.set_token("new")
    assert await peer.receive() == {"auth": "new"}
    await peer.answer(await peer.receive(), 1)
    assert await anext(query) == 1


@with_server
async def test_a_token_may_overtake_the_end_of_the_old_one(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    client.set_token("new")
    await peer.refuse(request, "UNAUTHORIZED", end=True)
    assert await peer.receive() == {"auth": "new"}
    await peer.answer(await peer.receive(), 1)
    assert await anext(query) == 1


@with_server
async def test_a_query_that_ends_as_busy_is_sent_again(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    await peer.refuse(request, "BUSY", end=True)
    await peer.answer(await peer.receive(), 1)
    assert await anext(query) == 1


@with_server
async def test_a_query_that_has_ended_for_good_keeps_failing(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    await peer.refuse(request, "INVALID", end=True)
    for _ in range(2):
        with pytest.raises(CallError, match="INVALID"):
            await anext(query)
    peer.drop()
    await (await server.accept()).round_trip(client)


@with_server
async def test_leaving_the_block_cancels_the_query(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    async with query:
        await peer.answer(request, 1)
    assert await peer.receive() == {"id": request["id"], "cancel": True}
    assert [value async for value in query] == []


@with_server
async def test_dropping_the_query_cancels_it(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    del query
    assert await peer.receive() == {"id": request["id"], "cancel": True}


@with_server
async def test_closing_the_client_ends_the_loop(server: Server, client: Poll) -> None:
    query, _, _ = await watching(server, client)
    following = asyncio.ensure_future(anext(query, "ended"))
    await client.close()
    assert await following == "ended"


@with_server
async def test_a_query_returns_with_the_next_deploy(server: Server, client: Poll) -> None:
    query, peer, request = await watching(server, client)
    await peer.refuse(request, "NOTFOUND", end=True)
    with pytest.raises(CallError, match="NOTFOUND"):
        await anext(query)
    await peer.answer(await peer.receive(), 1)
    assert await anext(query) == 1


@with_server
async def test_values_arrive_in_parts_and_as_patches(server: Server, client: Poll) -> None:
    query, peer, _ = await watching(server, client)
    for part in ('+{"id":1,"value":', '+"é', '.😀"}'):
        await peer.socket.send(part)
    assert str(await anext(query)) == "é😀"
    await peer.socket.send('{"id":1,"patch":[[0,3],"!",[3,5]]}')
    assert str(await anext(query)) == "é!😀"


@with_server
async def test_a_channel_is_joined_again_with_its_state(server: Server, client: Poll) -> None:
    channel = client._channel("ROOM", ["a"])
    first, peer = asyncio.ensure_future(anext(channel)), await server.accept()
    await peer.answer(join := await peer.receive(), [])
    assert (join["join"], await first) == ("ROOM", [])
    channel.set_state("typing")
    assert await peer.receive() == {"id": join["id"], "state": "typing"}
    peer.drop()
    peer = await server.accept()
    assert await peer.receive() == {**join, "state": "typing"}
    await peer.refuse(join, "TOOBIG")
    await peer.round_trip(client)
    channel.set_state("short")
    assert await peer.receive() == {**join, "state": "short"}
