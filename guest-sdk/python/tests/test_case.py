"""How the test kit runs a recorded command."""

from pathlib import Path

import pytest

from vnode import Key, Service, caller, now_ms, store
from vnode.testing import TestNode

CASE = (Path(__file__).resolve().parents[2] / "tests/case.txt").read_text()

service = Service("totals", version="1")


@service.write
def add(key: Key, amount: int) -> int:
    total = store.get_int(key) + amount
    store.put(key, total, expires_ms="unchanged")
    store.delete("{a b}:old")
    store.put("{a b}:by", f"{caller()}@{now_ms()}")
    return total


def test_a_case_passes_with_the_recorded_reply_and_rows() -> None:
    node = TestNode(service)
    node.check_case(CASE)
    assert node.rows()[b"\xffprivate\x00\x03a b\x00note"] == b"x\xff"
    assert TestNode(service).run_case(CASE) == 7


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("reply :7", "reply :8", "the reply is"),
        ("total 7 1798603260000", "total 7", ":total' is"),
        ("after {a%20b}:old\n", "", ":old' is absent"),
        ("time 1", "time x", "line 2 of the case"),
        ("call ", "# ", "no `call` line"),
    ],
)
def test_any_other_case_fails(old: str, new: str, why: str) -> None:
    with pytest.raises((AssertionError, ValueError), match=why):
        TestNode(service).check_case(CASE.replace(old, new))
