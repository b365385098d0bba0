"""The first use of each package, on a node with the default time limit, gives CPython's result."""

from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

import python_nodes
from app import EXAMPLES


@pytest.fixture(scope="session")
def node() -> Iterator[httpx.Client]:
    with (
        python_nodes.deployed(f"libraries-python-{Path.cwd().name}.wasm", "packages") as site,
        httpx.Client(base_url=site, timeout=60, trust_env=False) as client,
    ):
        yield client


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example(node: httpx.Client, name: str) -> None:
    response = node.post(f"/{name}")
    assert response.status_code == 200, response.text
    assert response.json() == str(EXAMPLES[name]())
