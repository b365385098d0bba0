"""asyncio in a procedure. The kit replays each one, so these also check the order of its calls."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any
from unittest.mock import Mock

import pytest

from vnode._calls import ProcedureRun
from vnode.app import App, gather, race
from vnode.fetch import sleep
from vnode.testing import TestNode


async def after(seconds: int) -> int:
    await sleep(timedelta(seconds=seconds))
    return seconds


async def within(limit: int, seconds: int) -> int | None:
    try:
        async with asyncio.timeout(limit):
            return await after(seconds)
    except TimeoutError:
        return None


async def a_timeout_ends_only_its_own_branch() -> object:
    return await gather(within(1, 5), within(9, 2))


async def branches_wake_each_other() -> object:
    queue: asyncio.Queue[int] = asyncio.Queue()
    return await gather(gather(queue.get()), queue.put(7))


async def results_come_as_completed() -> object:
    return [await one for one in asyncio.as_completed([after(n) for n in (3, 1, 4, 2)])]


async def a_failure_cancels_its_group() -> object:
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(after(n)) for n in range(5, 25)]
            group.create_task(asyncio.wait_for(after(9), 1))
    except* TimeoutError:
        await after(1)
    return all(task.cancelled() for task in tasks)


async def the_loser_of_a_race_cancels_what_it_awaits() -> object:
    task = asyncio.create_task(after(9))
    await race(task, asyncio.sleep(1))
    await asyncio.wait([task])
    return task.cancelled()


async def a_function_for_a_thread_runs_at_once() -> object:
    return await asyncio.to_thread(len, "abc")


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("body", "result", "seconds"),
    [
        (a_timeout_ends_only_its_own_branch, (None, 2), 2),
        (branches_wake_each_other, ((7,), None), 0),
        (results_come_as_completed, [1, 2, 3, 4], 4),
        (a_failure_cancels_its_group, True, 2),
        (the_loser_of_a_race_cancels_what_it_awaits, True, 1),
        (a_function_for_a_thread_runs_at_once, 3, 0),
    ],
)
def test_a_procedure(body: Callable[[], Awaitable[object]], result: object, seconds: int) -> None:
    service = App("loop", version="1")

    @service.procedure
    async def run() -> None:
        assert await body() == result

    node = TestNode(service)
    begun = node.now_ms
    node.call("RUN")
    assert (node.now_ms - begun, node.logs) == (seconds * 1000, [])


def node_with(body: Callable[[], Awaitable[object]]) -> TestNode:
    service = App("loop", version="1")

    @service.procedure
    async def run() -> None:
        await body()

    return TestNode(service)


@pytest.mark.parametrize(
    ("create", "use"),
    [
        (asyncio.Lock, lambda one: one.acquire()),
        (asyncio.BoundedSemaphore, lambda one: one.acquire()),
        (asyncio.Condition, lambda one: one.acquire()),
        (lambda: asyncio.Barrier(1), lambda one: one.wait()),
        (asyncio.Event, lambda one: one.set() or one.wait()),
        (asyncio.PriorityQueue, lambda one: one.put(1)),
    ],
)
def test_a_global_lock_fails_at_its_first_use(
    create: Callable[[], object], use: Callable[[Any], Awaitable[object]]
) -> None:
    node_with(lambda: use(create())).call("RUN")
    shared = create()
    with pytest.raises(RuntimeError, match="created elsewhere: procedures cannot share"):
        node_with(lambda: use(shared)).call("RUN")


def test_a_wait_that_cannot_end_fails_at_once() -> None:
    with pytest.raises(RuntimeError, match="nothing can end this wait"):
        node_with(lambda: gather(after(1), asyncio.Event().wait())).call("RUN")


def test_a_future_that_another_procedure_resolves_fails_its_waiter() -> None:
    waiters: list[asyncio.Future[None]] = []

    async def wait() -> None:
        waiters.append(asyncio.Future())
        await asyncio.wait_for(waiters[0], 1)

    async def wake() -> None:
        waiters[0].set_result(None)

    waiter, context = ProcedureRun(wait()), Mock(now_ms=lambda: 0)
    waiter.advance(context)
    ProcedureRun(wake()).advance(context)
    waiter.advance(context, [b":1000\r\n"])
    assert "another procedure has ended this wait" in str(waiter.task.error)
