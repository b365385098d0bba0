"""A call that may write is reported if the code throws it away."""

from collections.abc import Callable
from typing import Any

import pytest

from vnode import Key, effects, store, workflow
from vnode.app import App, Entity, Invocation, call, read, write
from vnode.testing import TestNode


class Counter(Entity[str]):
    @write
    def add(self) -> None:
        store.put(self.key, store.get_int(self.key) + 1)

    @read
    def total(self) -> int:
        return store.get_int(self.key)


def running(body: Callable[[], object]) -> TestNode:
    """A node on which each kind of code runs `body`."""
    app = App("calls", version="1")
    app.entity("n:")(Counter)

    @app.entity("e:")
    class Caller(Entity[str]):
        @write
        def method(self) -> None:
            body()

    @app.write
    def plain(key: Key) -> None:
        store.put(key, 1)
        body()

    @app.procedure
    async def routine() -> None:
        body()
        await Counter("a").total()

    @app.workflow
    async def flow(id: str) -> None:
        body()

    return TestNode(app)


@pytest.mark.parametrize("line", ["METHOD e:a", "PLAIN n:a", "ROUTINE", "FLOW w"])
@pytest.mark.parametrize(
    "create",
    [
        lambda: Counter("b").add(),
        lambda: Counter("b").add().on("other"),
        lambda: call("ADD", "n:b"),
        lambda: workflow.signal("w", "go"),
        lambda: workflow.cancel("w"),
        lambda: workflow.step("add", Counter("b").add()),
        lambda: workflow.http("get", "GET", "https://example.com"),
    ],
)
def test_a_call_is_reported_unless_it_is_kept(
    create: Callable[[], Invocation[Any]], line: str
) -> None:
    node = running(create)
    if line.startswith(("METHOD", "PLAIN")):
        with pytest.raises(RuntimeError, match="was never made"):
            node.call(line)
    else:
        node.call(line)
        assert "was never made" in str(node.logs)
    assert node.call("TOTAL n:a") == 0

    def prepare() -> None:
        prepared = create()
        if line == "never":
            prepared.send()

    node = running(prepare)
    node.call(line)
    assert not node.logs


def test_a_call_that_is_a_whole_statement_fails_even_once_the_code_is_optimised() -> None:
    def body() -> None:
        Counter("b").add()

    node = running(body)
    for _ in range(100):
        with pytest.raises(RuntimeError, match="ADD was never made"):
            node.call("PLAIN n:a")


def test_used_calls_and_unused_reads_pass() -> None:
    def body() -> None:
        Counter("b").total()
        Counter("a").add().on("calls").send()
        effects.set_timer("later", Counter("a").add(), due_ms=0)

    node = running(body)
    node.call("PLAIN n:a")
    node.advance(1)
    assert node.call("TOTAL n:a") == 3
