"""Starts nodes and deploys guests, for the tests of the Python guests in this folder."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx

TARGET = Path(__file__).resolve().parents[2] / "target"
HOST = os.environ.get("HOST_BINARY", TARGET / "debug/host")


@contextmanager
def started_node() -> Iterator[str]:
    """Gives the URL of its admin API. The node has the default limits."""
    with TemporaryDirectory() as data:
        command = [HOST, "--vnode", "ping", "--port", "0", "--data", f"{data}/node"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                banner = list(takewhile(lambda line: not line.startswith("ready"), process.stdout))
                yield next(line.split()[1] for line in banner if line.startswith("http"))
            finally:
                process.kill()


@contextmanager
def deployed(file: str, name: str, *options: str) -> Iterator[str]:
    """Gives the URL of a new node's web listener. The service has the secret KEY."""

    def host(*words: str | Path, text: str = "") -> None:
        subprocess.run([HOST, *words, "--endpoint", admin], input=text, text=True, check=True)

    with started_node() as admin, httpx.Client(timeout=60, trust_env=False) as client:
        host("service", "deploy", TARGET / "guests" / file, *options)
        host("secret", "set", name, "KEY", text="sesame")
        polls = (client.get(f"{admin}/v1/web").json().get("url") for _ in range(10_000))
        yield next(filter(None, polls))
