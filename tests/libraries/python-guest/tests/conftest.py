"""Runs the guest in the test kit and on a node, against the same outside server."""

import gzip
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
import pytest

import python_nodes
from app import service
from vnode.testing import Chunked, HttpRequest, TestNode

Send = Callable[[str, str, object], tuple[int, str]]


def answer(request: HttpRequest, elsewhere: str) -> Chunked:
    match httpx.URL(request.url).path:
        case "/echo":
            return Chunked([request.body or request.headers.get("authorization", "nobody")])
        case "/gzip":
            return Chunked([gzip.compress(b"unpacked")], headers={"content-encoding": "gzip"})
        case "/here":
            return Chunked([], 307, {"location": "/echo"})
        case "/elsewhere":
            return Chunked([], 307, {"location": f"{elsewhere}/echo"})
        case "/quotes":
            return Chunked(['{"total": "7.90", "currency": "EUR"}'])
        case "/silent":
            return Chunked([timedelta(minutes=1)])
        case "/responses":
            return respond(**json.loads(request.body))
    return complete(request)


def respond(model: str, input: str, stream: bool = False) -> Chunked:
    content = [{"type": "output_text", "text": input, "annotations": []}]
    message = {"type": "message", "id": "1", "role": "assistant", "status": "completed"}
    response = {"model": model, "output": [message | {"content": content}]}
    if not stream:
        return Chunked([json.dumps(response)], 200, {"content-type": "application/json"})
    events = [
        {"type": "response.output_text.delta", "delta": input},
        {"type": "response.completed", "response": response},
    ]
    return Chunked([f"data: {json.dumps(event)}\n\n" for event in events])


def complete(request: HttpRequest) -> Chunked:
    """A model that repeats the question."""
    asked = json.loads(request.body)
    text = asked["messages"][0]["content"]
    if request.headers["authorization"] != "Bearer sesame":
        return Chunked([], 401)
    if asked["model"] == "busy" and request.headers["x-stainless-retry-count"] == "0":
        return Chunked([], 429, {"retry-after-ms": "10"})
    if asked.get("stream"):
        chunks = [json.dumps({"choices": [{"delta": {"content": one}}]}) for one in text.split()]
        return Chunked([f"data: {chunk}\n\n" for chunk in (*chunks, "[DONE]")])
    choice = {"message": {"role": "assistant", "content": text}, "finish_reason": "stop"}
    return Chunked([json.dumps({"choices": [choice]})], 200, {"content-type": "application/json"})


@contextmanager
def server(elsewhere: str) -> Iterator[str]:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            headers = {name.lower(): value for name, value in self.headers.items()}
            body = self.rfile.read(int(headers.get("content-length", 0)))
            while "transfer-encoding" in headers:
                size = int(self.rfile.readline(), 16)
                body += self.rfile.read(size + 2)[:size]
                if not size:
                    break
            response = answer(HttpRequest(self.command, self.path, headers, body), elsewhere)
            self.send_response(response.status)
            for header in response.headers.items():
                self.send_header(*header)
            self.end_headers()
            for piece in response.pieces:
                if isinstance(piece, timedelta):
                    # Wait until the node gives up.
                    self.rfile.read()
                else:
                    self.wfile.write(piece.encode() if isinstance(piece, str) else piece)

        do_GET = do_POST

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{listener.server_port}"
        listener.shutdown()


@pytest.fixture(scope="session")
def kit() -> Send:
    node = TestNode(service, config={"url": "http://a.test"}, secrets={"KEY": "sesame"})
    node.endpoint = lambda request: answer(request, "http://b.test")

    def send(method: str, path: str, body: object) -> tuple[int, str]:
        response = node.request(method, path, json=body)
        return response.status, response.text

    return send


def deployed(file: str, name: str, url_setting: str) -> Iterator[Send]:
    def send(method: str, path: str, body: object) -> tuple[int, str]:
        response = client.request(method, site + path, json=body)
        return response.status_code, response.text

    client = httpx.Client(timeout=60, trust_env=False)
    with client, server("") as elsewhere, server(elsewhere) as url:
        options = ("--set", f"{url_setting}={url}", "--allow-http", url, "--allow-http", elsewhere)
        with python_nodes.deployed(file, name, *options) as site:
            yield send


@pytest.fixture(scope="session")
def node() -> Iterator[Send]:
    yield from deployed("libraries-python.wasm", "libraries", "url")


@pytest.fixture
def checkout() -> Iterator[Send]:
    yield from deployed("checkout.wasm", "checkout", "payments_url")


@pytest.fixture(params=["kit", "node"])
def send(request: pytest.FixtureRequest) -> Send:
    return request.getfixturevalue(request.param)
