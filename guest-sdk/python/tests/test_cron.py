"""Timers with a cron expression fire at the same times as on a host."""

from datetime import datetime
from pathlib import Path

import pytest

from vnode import Error, Key, Service, effects, now_ms, store
from vnode.effects import Call
from vnode.testing import TestNode

PINNED = (Path(__file__).resolve().parents[2] / "tests/cron.txt").read_text().splitlines()

service = Service("main", version="1")


@service.write
def ring(key: Key) -> None:
    store.put_json(key, [*store.get_json(key, []), now_ms()])


@service.write
def start(key: Key, cron: str, zone: str) -> None:
    effects.schedule_timer("bell", Call(ring, key), cron=cron, zone=zone)


@service.write
def stop(key: Key) -> list[int]:
    effects.cancel_timer("bell")
    times: list[int] = store.get_json(key, [])
    return times


def ms(time: str) -> int:
    return round(datetime.fromisoformat(time).timestamp() * 1000)


@pytest.mark.parametrize("line", [line for line in PINNED if not line.startswith("#")])
def test_a_pinned_expression_fires_at_its_times_or_is_refused(line: str) -> None:
    cron, zone, after, expected = line.split(" | ")
    node = TestNode(service)
    node.now_ms = ms(after)
    if expected.startswith("not"):
        with pytest.raises(Error, match=expected):
            node.call("START k", cron, zone)
        return
    times = [ms(time) for time in expected.split()]
    node.call("START k", cron, zone)
    node.advance(times[-1] - node.now_ms)
    node.call("STOP k")
    node.advance(400 * 86_400_000)
    assert node.call("STOP k") == times
