"""The main routes of tests/guests/relay. Each calls the URL in its request's header `to`."""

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


def add_to(service: App) -> None:
    service.post("/relay/whole", anonymous=True)(whole)
    service.put("/relay/upload", anonymous=True, upload=4 << 20)(upload)
    for handler in (piped, upper, raced):
        service.get(f"/relay/{handler.__name__}", anonymous=True)(handler)
