"""A blocking client gives the same result over the host's fetch as over CPython's sockets."""

import gzip
import threading
from collections.abc import Iterator
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import httpx
import pytest

import python_nodes
from app import USES, outcome, service
from vnode.fetch import FetchFailed
from vnode.testing import Chunked, HttpRequest, TestNode


def answer(request: HttpRequest) -> Chunked:
    url, json = urlsplit(request.url), {"content-type": "application/json"}
    match url.path:
        case "/echo":
            return Chunked([request.body or request.headers["cookie"]])
        case "/key":
            return Chunked([request.headers.get("x-key", "none")])
        case "/gzip":
            return Chunked([gzip.compress(b"tea")], headers={"content-encoding": "gzip"})
        case "/lines":
            return Chunked([] if request.method == "HEAD" else ["a\nb", "c\n"])
        case "/login":
            return Chunked([], 302, {"location": "/echo", "set-cookie": "user=ada"})
        case "/to":
            return Chunked([], 307, {"location": url.query})
        case "/silent":
            return Chunked([timedelta(minutes=1)])
        case "/refused":
            raise FetchFailed("the request failed: no connection could be made")
        case "/shop/tea" if request.method == "PUT":
            return Chunked([], headers={"etag": str(len(request.body))})
        case "/shop/tea":
            return Chunked(["hot"], headers={"content-length": "3"})
        case "/v1/customers" if request.body == b"name=Ada":
            return Chunked(['{"object": "customer", "name": "Ada"}'], headers=json)
        case "/api.test":
            return Chunked(['{"ok": true}'], headers=json)
    return Chunked([], 503)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        body = self.rfile.read(int(headers.get("content-length", 0)))
        while "transfer-encoding" in headers:
            size = int(self.rfile.readline(), 16)
            body += self.rfile.read(size + 2)[:size]
            if not size:
                break
        response = answer(HttpRequest(self.command, self.path, headers, body))
        self.send_response(response.status)
        for header in response.headers.items():
            self.send_header(*header)
        self.end_headers()
        for piece in response.pieces:
            if isinstance(piece, timedelta):
                # Wait until the client gives up.
                self.rfile.read()
            else:
                self.wfile.write(piece.encode() if isinstance(piece, str) else piece)

    do_GET = do_HEAD = do_PUT = do_POST


@pytest.fixture(scope="session")
def url() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{listener.server_port}"
        listener.shutdown()


def in_kit(name: str, url: str) -> str:
    node = TestNode(service, secrets={"KEY": "sesame"})
    node.endpoint = answer
    return node.request("POST", f"/{name}?url={url}").decode()


@pytest.mark.parametrize("name", USES)
def test_the_kit_gives_the_result_of_cpython(url: str, name: str) -> None:
    assert in_kit(name, url) == outcome(name, url)


@pytest.mark.parametrize(
    ("name", "result"),
    [
        ("secret", "'sesame'"),
        ("secret-elsewhere", "'none'"),
        ("httpx-secret", "'sesame'"),
        ("tls", "'tea'"),
        ("unverified", "ValueError"),
        ("own-authority", "ValueError"),
        ("refused", "NewConnectionError"),
    ],
)
def test_secrets_and_tls_are_the_hosts(name: str, result: str) -> None:
    assert in_kit(name, "https://a.test") == result


def test_a_node_gives_the_results_of_cpython(url: str) -> None:
    options = ("libraries-python-clients.wasm", "clients", "--allow-http", url)
    with python_nodes.deployed(*options) as site, httpx.Client(trust_env=False) as client:
        results = {name: client.post(f"{site}/{name}?url={url}").json() for name in USES}
    assert results == {name: outcome(name, url) for name in USES}
