"""Uses nine ordinary packages, and the parts of the standard library that load files on demand."""

import asyncio
import email
import importlib
import importlib.metadata
import io
import socket
import threading
import uuid
import zipfile
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated
from zoneinfo import ZoneInfo

import attrs
import httpx
import jinja2
import markdown
import yaml
from dateutil import parser, tz
from fastapi import BackgroundTasks, Depends, FastAPI, HTTPException, Request
from openai import AsyncOpenAI, DefaultAsyncHttpxClient
from pydantic import BaseModel, Field, HttpUrl

from vnode import asgi, config, log
from vnode.app import App, gather, race
from vnode.fetch import StreamingResponse, secret_auth, sleep
from vnode.web import Response

service = App("libraries", version="0.1.0")

LOCK = asyncio.Lock()
SUMMER = datetime(2024, 7, 1, 12, tzinfo=UTC)
TEMPLATES = jinja2.Environment(loader=jinja2.FileSystemLoader(Path(__file__).parent))


@attrs.frozen
class Point:
    x: int = attrs.field(converter=int)


def zipped() -> list[str]:
    with zipfile.ZipFile(file := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a.txt", "tea")
    return zipfile.ZipFile(file).namelist()


USES: dict[str, Callable[[], object]] = {
    "zoneinfo": lambda: SUMMER.astimezone(ZoneInfo("Europe/Berlin")),
    "dateutil": lambda: parser.parse("1 July 2024 12:00Z").astimezone(tz.gettz("Asia/Kolkata")),
    "codecs": lambda: ["€".encode(one).hex() for one in ("cp1252", "utf-8-sig", "gb18030")],
    "idna": lambda: "bücher.example".encode("idna"),
    "uuid": lambda: uuid.uuid5(uuid.NAMESPACE_DNS, "python.org"),
    "zipfile": zipped,
    "email": lambda: email.message_from_string("Subject: tea\n\nhot").as_string(),
    "import": lambda: importlib.import_module("xml.dom.minidom").parseString("<a/>").toxml(),
    "metadata": lambda: importlib.metadata.version("attrs"),
    "markdown": lambda: markdown.markdown("# Tea", extensions=["toc", "extra"]),
    "jinja": lambda: TEMPLATES.get_template("page.html").render(name="<tea>"),
    "glob": lambda: [path.name for path in Path(__file__).parent.rglob("*.html")],
    "yaml": lambda: yaml.safe_load("a: [1, 2]"),
    "attrs": lambda: Point("3"),
    "room": lambda: len(b"x" * (24 << 20)) >> 20,
    "lock": lambda: LOCK.acquire(),
    "socket": socket.socket,
    "thread": lambda: threading.Thread().start(),
    "write": lambda: Path("out.txt").write_text(""),
}


@service.get("/use/{name}", anonymous=True)
async def use(name: str) -> str:
    try:
        return str(USES[name]())
    except (OSError, RuntimeError) as error:
        return type(error).__name__


class Line(BaseModel):
    item: str = Field(pattern=r"^\w+$")
    count: int = Field(1, gt=0)


class Order(BaseModel):
    lines: list[Line]
    shop: HttpUrl
    due: datetime


@service.post("/orders", anonymous=True)
async def order(body: Order, days: Annotated[int, Field(le=7)] = 0) -> Order:
    return body.model_copy(update={"due": body.due + timedelta(days)})


@service.get("/httpx", anonymous=True)
async def requests() -> list[str]:
    async def pieces() -> AsyncIterator[bytes]:
        yield b"a"
        await asyncio.sleep(0.001)
        yield b"b"

    secret = secret_auth("KEY")
    async with httpx.AsyncClient(base_url=config.get("url"), timeout=60) as client:
        answers = await asyncio.gather(
            client.post("/echo", data={"a": "b c"}),
            client.post("/echo", content=pieces()),
            client.get("/gzip"),
            client.get("/here", auth=secret, follow_redirects=True),
            client.get("/elsewhere", auth=secret, follow_redirects=True),
            client.get("/silent", timeout=0.05),
            race(client.get("/silent"), sleep(timedelta(milliseconds=50))),
            return_exceptions=True,
        )
    return [getattr(one, "text", type(one).__name__) for one in answers]


SHARED = AsyncOpenAI(api_key="unused", http_client=DefaultAsyncHttpxClient(auth=secret_auth("KEY")))


def model() -> AsyncOpenAI:
    http = DefaultAsyncHttpxClient(auth=secret_auth("KEY"))
    return AsyncOpenAI(base_url=config.get("url"), api_key="unused", http_client=http)


@service.get("/openai/stream", anonymous=True)
async def chat() -> Response:
    messages = [{"role": "user", "content": "one two three"}]
    SHARED.base_url = config.get("url")
    chunks = await SHARED.chat.completions.create(model="m", messages=messages, stream=True)
    return StreamingResponse(f"{chunk.choices[0].delta.content};" async for chunk in chunks)


@service.get("/openai/parse", anonymous=True)
async def parse() -> list[Line]:
    messages = [{"role": "user", "content": '{"item": "tea"}'}]
    async with model() as client:
        ask = client.chat.completions.parse
        answers = await gather(
            ask(model="m", messages=messages, response_format=Line),
            ask(model="busy", messages=messages, response_format=Line),
        )
    return [answer.choices[0].message.parsed for answer in answers]


@service.get("/openai/responses", anonymous=True)
async def responses() -> list[str]:
    client = model()
    whole = await client.responses.create(model="m", input="tea")
    events = await client.responses.create(model="m", input="milk", stream=True)
    return [whole.output_text, *[event.type async for event in events]]


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[dict[str, httpx.AsyncClient]]:
    async with httpx.AsyncClient(base_url=config.get("url")) as client:
        yield {"client": client}


def discount() -> Iterator[int]:
    yield 10


api = FastAPI(lifespan=lifespan)


@api.post("/lines/{shop}", status_code=201)
def add_line(
    shop: str, line: Line, percent: Annotated[int, Depends(discount)], tasks: BackgroundTasks
) -> dict[str, object]:
    if shop != "tea":
        raise HTTPException(404, "no such shop")
    tasks.add_task(log.info, "added")
    return {"line": line, "percent": percent}


@api.get("/quote")
async def quote(request: Request) -> str:
    return (await request.state.client.get("/quotes")).json()["total"]


asgi.mount(service, "api", api, path="/api", anonymous=True)
