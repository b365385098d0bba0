import hashlib
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

from starlette.applications import Starlette
from starlette.background import BackgroundTask as BackgroundTask
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import (
    FileResponse,
    HTMLResponse,
    JSONResponse,
    RedirectResponse,
    Response,
    StreamingResponse,
)
from starlette.routing import Route


@asynccontextmanager
async def lifespan(site: Starlette) -> AsyncIterator[dict[str, str]]:
    yield {"drink": "tea"}


async def stamp(request: Request, call_next: RequestResponseEndpoint) -> Response:
    response = await call_next(request)
    response.headers["x-stamp"] = request.state.drink
    return response


async def echo(request: Request) -> Response:
    query, rest = request.query_params.getlist("q"), request.path_params["rest"]
    return JSONResponse(
        {
            "parts": [request.method, request.scope["root_path"], rest, query],
            "url": str(request.url),
            "cookies": request.cookies,
            "repeated": request.headers.getlist("x-many"),
            "body": (await request.body()).decode(),
            "is_gone": await request.is_disconnected(),
        }
    )


def cookies(request: Request) -> Response:
    response = RedirectResponse(request.url_for("echo", rest="é"))
    response.set_cookie("a", "1")
    response.set_cookie("b", "two words", httponly=True)
    return response


def page(request: Request) -> Response:
    return HTMLResponse(f"<p>{request.state.drink}</p>")


def stream(request: Request) -> Response:
    def lines() -> Iterator[str]:
        for at in range(int(request.query_params["n"])):
            yield f"{request.query_params['q']} {at}\n"

    return StreamingResponse(lines(), media_type="text/plain")


async def upload(request: Request) -> Response:
    async with request.form() as form:
        return JSONResponse([form["note"], hashlib.sha256(await form["file"].read()).hexdigest()])


def download(request: Request) -> Response:
    return FileResponse(Path(__file__).with_name("tea.txt"), filename="tea.txt")


def fail(request: Request) -> Response:
    raise KeyError


routes = [
    Route("/echo/{rest:path}", echo, methods=["GET", "POST", "PUT"]),
    Route("/upload", upload, methods=["POST"]),
    *(Route(f"/{one.__name__}", one) for one in (cookies, page, stream, download, fail)),
]
site = Starlette(
    routes=routes, middleware=[Middleware(BaseHTTPMiddleware, dispatch=stamp)], lifespan=lifespan
)
