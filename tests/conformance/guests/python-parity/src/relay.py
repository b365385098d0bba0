"""The main routes of tests/guests/relay. Each calls the URL in its request's header `to`."""

import asyncio
import os
import time
import urllib.request
from datetime import timedelta

from vnode.app import App, race
from vnode.fetch import Body, Content, StreamingResponse, fetch, sleep, stream
from vnode.web import Request, Response


def target(request: Request) -> str:
    return request.header("to") or ""


async def whole(request: Request) -> Response:
    async def content() -> Content:
        yield request.body

    length = {"content-length": str(len(request.body))}
    got = await fetch("POST", target(request), headers=length, body=content())
    return Response.json({"status": got.status, "link": got.header("link"), "text": got.text})


async def piped(request: Request) -> Response:
    return StreamingResponse((await stream("GET", target(request))).body)


async def upper(request: Request) -> Response:
    def convert(chunk: bytes) -> bytes:
        assert chunk != b"trap"
        return chunk.upper()

    answer = await stream("GET", target(request))
    return StreamingResponse(convert(chunk) async for chunk in answer.body)


async def raced(request: Request) -> Response:
    """Gives up on an answer that stalls after its first chunk, and appends a second answer."""

    async def content() -> Content:
        with await stream("GET", target(request)) as answer:
            yield await anext(answer.body)
            await race(anext(answer.body), sleep(timedelta(milliseconds=5)))
        yield (await stream("GET", target(request))).body

    return StreamingResponse(content())


async def upload(request: Request, body: Body) -> Response:
    length = {"content-length": request.header("content-length") or ""}
    answer = await stream("PUT", target(request), headers=length, body=body)

    async def content() -> Content:
        yield "got "
        yield answer.body

    return StreamingResponse(content())


# An access token, which a library keeps in a global variable.
token: list[asyncio.Future[Response]] = []


async def token_for(request: Request) -> str:
    if not token:
        token.append(asyncio.ensure_future(fetch("GET", target(request))))
    return (await asyncio.shield(token[0])).text


async def hurried(request: Request) -> Response:
    async def fail() -> None:
        raise OverflowError

    failing = asyncio.create_task(fail())
    try:
        return Response.plain(await asyncio.wait_for(token_for(request), 0.005))
    except TimeoutError:
        return Response.plain("none" if failing.done() else "early")


async def charged(request: Request) -> Response:
    """Traps in an instance that had a token, and so is replayed in one that has none."""
    had_token = bool(token)
    headers = {"authorization": f"Bearer {await token_for(request)}"}
    answer = await fetch("POST", target(request), headers=headers)
    if had_token:
        os.abort()
    return Response.plain(f"{answer.text}.")


async def timed(request: Request) -> Response:
    await fetch("POST", target(request))
    return Response.plain(str(round(time.time() * 1000)))


async def blocked(request: Request) -> Response:
    """Waits in synchronous code, for which the host moves it to a thread of its own."""
    await fetch("POST", target(request))
    time.sleep(0.001)
    with urllib.request.urlopen(target(request)) as answer:
        return Response.plain(answer.read().decode())


def add_to(service: App) -> None:
    service.post("/relay/whole", anonymous=True)(whole)
    service.put("/relay/upload", anonymous=True, upload=4 << 20)(upload)
    for handler in (charged, timed, blocked):
        service.post(f"/relay/{handler.__name__}", anonymous=True)(handler)
    for handler in (piped, upper, raced, hurried):
        service.get(f"/relay/{handler.__name__}", anonymous=True)(handler)
