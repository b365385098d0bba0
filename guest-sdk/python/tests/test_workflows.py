"""Workflows in the kit, and what a dropped replay may do."""

import random
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import timedelta
from itertools import count
from typing import Any

import pytest

from vnode import Error, NotFound, identity, store, workflow
from vnode._steps import Replay
from vnode.app import App, Entity, call, gather, race, write
from vnode.testing import Diverged, TestNode
from vnode.testing._memory import MemoryContext

SECOND = timedelta(seconds=1)
Body = Callable[[], Awaitable[Any]]


class Counter(Entity[str]):
    @write("internal")
    def add(self, amount: int) -> int:
        total = store.get_int(self.key) + amount
        store.put(self.key, total)
        return total


def version(body: Body) -> App:
    """A service whose workflow `FLOW` awaits `body`."""
    app = App("flows", version="1")
    app.entity("n:")(Counter)

    @app.workflow(retention=100 * SECOND)
    async def flow(id: str) -> Any:
        return await body()

    return app


def started(body: Body) -> TestNode:
    node = TestNode(version(body))
    assert node.call("FLOW w") is True
    return node


def outcome(node: TestNode) -> tuple[str, Any]:
    status = node.run(workflow.status("w"))
    return status.state, status.error or status.result


def test_steps_apply_once_and_a_finished_workflow_is_kept_for_a_time() -> None:
    async def body() -> list[int]:
        totals = [await workflow.step("add", Counter("a").add(n)) for n in (1, 2)]
        await workflow.sleep("nap", SECOND)
        return [*totals, await workflow.event("go", int)]

    node = started(body)
    assert node.run(workflow.signal("w", "go", 7)) is True
    node.advance(999)
    assert (outcome(node), node.call("FLOW w")) == (("running", None), False)
    node.advance(1)
    assert (outcome(node), node.steps("w")) == (
        ("completed", [1, 3, 7]),
        ["add", "add", "nap", "go"],
    )
    assert node.run(workflow.cancel("w")) is False
    node.advance(100_000)
    with pytest.raises(NotFound):
        outcome(node)


def test_the_loser_of_a_race_takes_no_event_and_begins_no_step() -> None:
    async def loser() -> None:
        try:
            await workflow.event("go")
        finally:
            await workflow.step("cleanup", Counter("a").add(1))

    async def body() -> str:
        await race(loser(), workflow.sleep("nap", SECOND))
        return await workflow.event("go", str)

    node = started(body)
    node.advance(1000)
    node.run(workflow.signal("w", "go", "mine"))
    assert (outcome(node), node.rows()) == (("completed", "mine"), {})


def test_a_request_is_retried_with_growing_delays() -> None:
    retry = workflow.Retry(3, first_delay=SECOND)
    node = started(lambda: workflow.http("ask", "POST", "http://a/", json=[1], retry=retry))
    for delay_ms in (1000, 2000):
        node.http_calls.pop().respond(503, "")
        node.advance(delay_ms - 1)
        assert node.http_calls == []
        node.advance(1)
    assert node.http_calls[0].body == b"[1]"
    node.http_calls.pop().respond(0, "")
    assert outcome(node)[1].startswith("HTTPFAILED")


def test_cancellation_fails_the_awaited_steps_once_and_spares_shielded_ones() -> None:
    async def body() -> None:
        try:
            await gather(workflow.event("go"), workflow.sleep("safe", SECOND, shielded=True))
        except workflow.Cancelled:
            with suppress(workflow.Deadline):
                await workflow.event("late", timeout=SECOND)
            raise

    node = started(body)
    for _ in range(2):
        assert node.run(workflow.cancel("w")) is True
        node.advance(1000)
    assert (outcome(node)[0], node.steps("w")) == ("cancelled", ["go", "safe", "late"])


def test_a_workflow_continues_as_new_with_its_unread_events_unless_it_is_cancelled() -> None:
    drawn = set()

    async def body() -> None:
        drawn.add(random.random())
        with suppress(workflow.Cancelled):
            await workflow.sleep("nap", SECOND)
            await workflow.step("add", Counter("a").add(await workflow.event("vote", int)))
        await workflow.continue_as_new(call("FLOW", "w"))

    node = started(body)
    for vote in (1, 2, 3):
        node.run(workflow.signal("w", "vote", vote))
    node.advance(9000)
    assert (node.run(Counter("a").add(0)), node.steps("w"), len(drawn)) == (6, ["nap", "vote"], 4)
    node.run(workflow.cancel("w"))
    assert outcome(node)[0] == "cancelled"
    with pytest.raises(Diverged, match="with the same id"):
        started(lambda: workflow.continue_as_new(call("FLOW", "other")))


def test_time_randomness_and_user_are_the_same_in_each_replay() -> None:
    seen = set()

    async def body() -> float:
        began = time.time()
        seen.add((began, random.random(), uuid.uuid4(), identity.user().id))
        await workflow.sleep("nap", SECOND)
        return time.time() - began

    node = TestNode(version(body))
    node.sign_in("ada")
    node.call("FLOW w")
    node.sign_in(None)
    node.advance(5000)
    assert (outcome(node), len(seen)) == (("completed", 1), 1)


def test_a_workflow_that_depends_on_a_global_fails_the_test() -> None:
    serial = count(1)
    with pytest.raises(Diverged, match="began another step add when it was replayed"):
        started(lambda: workflow.step("add", Counter("a").add(next(serial))))


def test_a_bug_leaves_a_workflow_stuck_until_a_version_fixes_it() -> None:
    async def divide() -> float:
        return 1 / await workflow.event("go", int)

    async def failing() -> None:
        raise Error("expected")

    node = started(lambda: gather(failing(), divide()))
    with pytest.raises(ZeroDivisionError):
        node.run(workflow.signal("w", "go", 0))
    assert outcome(node)[0] == "stuck"
    node.upgrade(version(lambda: workflow.event("go", int)))
    assert outcome(node) == ("completed", 0)


def test_a_patch_is_false_only_for_workflows_that_had_passed_it() -> None:
    async def patched() -> list[Any]:
        return [await workflow.patched("new"), await workflow.event("go")]

    old, new = started(lambda: workflow.event("go")), started(patched)
    old.upgrade(version(patched))
    for node in (old, new):
        node.run(workflow.signal("w", "go"))
    assert [outcome(old)[1], outcome(new)[1]] == [[False, None], [True, None]]


def test_an_upgrade_that_renames_a_step_is_refused() -> None:
    node = started(lambda: workflow.sleep("before", SECOND))
    with pytest.raises(Diverged, match="FLOW w no longer begins the step before"):
        node.upgrade(version(lambda: workflow.sleep("after", SECOND)))
    node.advance(1000)
    assert outcome(node)[0] == "completed"


def test_a_workflow_cannot_await_a_call_directly() -> None:
    with pytest.raises(RuntimeError, match=r"passes it to workflow\.step"):
        started(lambda: Counter("a").add(1))


async def tidy() -> None:
    try:
        await gather(workflow.event("a"), workflow.event("b"))
    finally:
        random.random()
        await workflow.event(str(uuid.uuid4()))


async def stubborn() -> None:
    while True:
        with suppress(BaseException):
            await workflow.event("a")


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("body", [tidy, stubborn])
def test_a_dropped_replay_leaves_no_trace_in_the_running_one(body: Body) -> None:
    dropped = Replay(body())
    dropped.advance(MemoryContext(None, 0, 0))

    async def draws() -> list[object]:
        dropped.task.drop()
        await workflow.sleep("nap", SECOND)
        return [random.random(), str(uuid.uuid4())]

    node, untouched = started(draws), started(draws)
    for one in (node, untouched):
        one.advance(1000)
    assert (node.steps("w"), outcome(node)) == (["nap"], outcome(untouched))
