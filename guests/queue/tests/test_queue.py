import pytest

from app import service
from vnode import Error
from vnode.testing import TestNode


@pytest.fixture
def node() -> TestNode:
    return TestNode(service, config={"attempts": "2"})


def test_jobs_are_delivered_in_order_and_removed_when_acknowledged(node: TestNode) -> None:
    jobs = [node.call("PUSH q", f"job {n}") for n in range(1, 12)]
    for job in jobs:
        assert node.call("POP q") == [job, b"job %d" % job, 1]
        assert node.call("ACK q", job) == 1
    node.advance(60_000)
    assert node.call("POP q") is None
    assert node.call("ACK q 1") == node.call("RELEASE q 1") == 0
    assert node.rows() == {b"{q}last": b"11"}


def test_a_delayed_job_goes_to_one_waiting_worker(node: TestNode) -> None:
    node.call("PUSH q mail 1000")
    first, second = node.start("POP q 5000"), node.start("POP q 5000")
    node.advance(999)
    assert not first.done
    node.advance(1)
    assert first.result() == [1, b"mail", 1]
    assert not second.done
    node.advance(4000)
    assert second.result() is None


def test_a_job_is_retried_and_then_fails(node: TestNode) -> None:
    node.call("PUSH q mail")
    for attempt in (1, 2):
        assert node.call("POP q 0 100") == [1, b"mail", attempt]
        node.advance(99)
        assert node.call("POP q") is None
        node.advance(1)
    assert node.call("POP q") is None
    assert node.call("FAILED q") == [[1, b"mail"]]
    assert node.call("ACK q 1") == 1
    assert node.call("FAILED q") == []


def test_a_worker_can_give_a_job_back(node: TestNode) -> None:
    node.call("PUSH q mail")
    node.call("POP q")
    assert [node.call("RELEASE q 1"), node.call("RELEASE q 1")] == [1, 0]
    assert node.call("POP q") == [1, b"mail", 2]


@pytest.mark.parametrize("line", ["PUSH q mail -1", "POP q -1", "POP q 0 -1", "PUSH {q} mail"])
def test_bad_arguments_are_refused(node: TestNode, line: str) -> None:
    with pytest.raises(Error, match="must not"):
        node.call(line)
    assert node.rows() == {}
