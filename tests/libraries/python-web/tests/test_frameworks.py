"""A framework that is mounted on a node answers as it does under gunicorn or uvicorn."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from typing import Any

import httpx
import pytest

import python_nodes

FRAMEWORKS = ("bottle", "django", "flask", "starlette")
MANY = [("x-many", "1"), ("x-many", "2"), ("cookie", "a=1; b=2")]
REQUESTS: dict[str, tuple[str, str, dict[str, Any]]] = {
    "parts": ("GET", "/echo/t%C3%A9/a%20b?q=1&q=%2B", {"headers": MANY}),
    "body": ("PUT", "/echo/a", {"json": {"drink": "thé"}}),
    "head": ("HEAD", "/page", {}),
    "cookies": ("GET", "/cookies", {}),
    "page": ("GET", "/page", {}),
    "stream": ("GET", "/stream?q=a&n=3", {}),
    "upload": ("POST", "/upload", {"data": {"note": "é"}, "files": {"file": bytes(900_000)}}),
    "download": ("GET", "/download", {}),
    "missing": ("GET", "/missing", {}),
    "method": ("DELETE", "/page", {}),
    "failure": ("GET", "/fail", {}),
}
COMPARED = ("content-type", "content-disposition", "location", "x-stamp")
CLIENT = httpx.Client(timeout=60, trust_env=False, headers={"accept-encoding": "identity"})


@pytest.fixture(scope="session")
def node() -> Iterator[str]:
    with python_nodes.deployed("libraries-python-web.wasm", "web") as site:
        yield site


@pytest.fixture(scope="session", params=FRAMEWORKS)
def native(request: pytest.FixtureRequest) -> Iterator[tuple[str, str]]:
    """The name of a framework, and the URL of its site in a real server."""
    name = request.param
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
        if name == "starlette":
            # This server expects a proxy that has removed the prefix.
            server = ["uvicorn", "--fd", str(fd), "--root-path", f"/{name}"]
        else:
            server, url = ["gunicorn", "--bind", f"fd://{fd}"], f"{url}/{name}"
        command = [sys.executable, "-m", *server, f"{name}_site:site"]
        env = os.environ | {"SCRIPT_NAME": f"/{name}"}
        with subprocess.Popen(command, cwd="src", env=env, pass_fds=[fd]) as process:
            yield name, url
            process.terminate()


def outcome(url: str, case: str) -> list[object]:
    method, target, options = REQUESTS[case]
    headers = [("host", "shop.test"), *options.get("headers", ())]
    CLIENT.cookies.clear()
    response = CLIENT.request(method, url + target, **options | {"headers": headers})
    # A session's cookie has the time.
    cookies = [one for one in response.headers.get_list("set-cookie") if "session" not in one]
    length = method == "HEAD" and response.headers["content-length"]
    named = [response.headers.get(name) for name in COMPARED]
    return [response.status_code, named, length, cookies, response.content]


@pytest.mark.parametrize("case", REQUESTS)
def test_a_mount_answers_like_a_server(node: str, native: tuple[str, str], case: str) -> None:
    name, url = native
    assert outcome(f"{node}/{name}", case) == outcome(url, case)


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_streams_that_take_turns_keep_their_own_request(node: str, name: str) -> None:
    def words(word: str) -> set[str]:
        return {*CLIENT.get(f"{node}/{name}/stream?q={word}&n=200").text.split()[::2]}

    with ThreadPoolExecutor(6) as pool:
        assert list(pool.map(words, "abcdef")) == [{word} for word in "abcdef"]


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_an_endless_stream_arrives_as_it_is_written(node: str, name: str) -> None:
    with CLIENT.stream("GET", f"{node}/{name}/stream?q=a&n={1 << 30}") as response:
        assert next(response.iter_lines()) == "a 0"


@pytest.mark.parametrize("name", ["flask", "starlette"])
def test_a_large_upload_passes_through_a_temporary_file(node: str, name: str) -> None:
    form = {"data": {"note": "a", "keep": "yes"}, "files": {"file": bytes(5 << 20)}}
    answers = [CLIENT.post(f"{node}/{name}/upload", **form).json() for _ in range(30)]
    assert answers[0][:2] == ["a", sha256(bytes(5 << 20)).hexdigest()]
    # No request finds the file that the one before it has left.
    assert all(answer == answers[0] for answer in answers)


def test_a_session_lasts(node: str) -> None:
    CLIENT.cookies.clear()
    assert [CLIENT.get(f"{node}/flask/page").text[-5] for _ in range(3)] == ["1", "2", "3"]


def test_an_async_handler_and_its_background_task_call_commands(node: str) -> None:
    counts = (CLIENT.post(f"{node}/starlette/count").json() for _ in range(100))
    assert any(count > at for at, count in enumerate(counts, 1))
