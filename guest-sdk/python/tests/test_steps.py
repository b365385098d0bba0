"""Procedures as steps, and what lies between a fetch and its endpoint."""

from datetime import timedelta

import pytest

from vnode import Error, workflow
from vnode.app import App
from vnode.effects import Secret
from vnode.fetch import attempt, fetch, sleep, stream
from vnode.testing import Chunked, TestNode

URL = "https://a.test/v1/x"
app = App("steps", version="1")


@app.procedure("internal")
async def events(id: str) -> list[str]:
    if await attempt() == 1:
        raise Error("not yet")
    await sleep(timedelta(seconds=5))
    if id == "cancelled":
        await workflow.cancel(id)
    answer = await stream("GET", URL, batched=True)
    return [batch.decode() async for batch in answer.body]


@app.workflow
async def listen(id: str) -> list[str]:
    return await workflow.run("read", events, id, retry=workflow.Retry(2))


@pytest.mark.parametrize(
    ("kind", "expected"),
    [("text/plain", ["a\n\nb", "é\n", "\nc"]), ("text/event-stream", ["a\n\n", "bé\n\n", "c"])],
)
def test_a_step_runs_a_procedure_unless_it_is_cancelled(kind: str, expected: list[str]) -> None:
    node, pieces = TestNode(app), [b"a\n\nb\xc3", b"\xa9\n", b"\nc"]
    node.endpoint = lambda _: Chunked(pieces, headers={"content-type": kind})
    node.run(listen("whole"))
    node.run(listen("cancelled"))
    node.advance(1000)
    assert node.run(workflow.status("whole", list[str])).result == expected
    assert node.run(workflow.status("cancelled")).state == "cancelled"
    assert len(node.fetches) == 1


def test_secrets_stay_with_their_origin_and_no_header_can_name_one() -> None:
    node = TestNode(app, secrets={"KEY": "k"})
    moves = {URL: "y", "https://a.test/v1/y": "//b.test/z"}
    node.endpoint = lambda sent: (
        Chunked([], 303, {"location": moves[sent.url]})
        if sent.url in moves
        else Chunked([], headers={"vnode-secret-a": "KEY"})
    )
    assert node.run(fetch("POST", URL, headers={"k": Secret("KEY")}, keep_alive=True)).headers == []
    hops = [(one.method, one.headers) for one in node.fetches]
    assert hops == [("POST", {"k": "k"}), ("GET", {"k": "k"}), ("GET", {})]
    with pytest.raises(Error, match="reserved"):
        node.run(fetch("GET", URL, headers={"Vnode-Secret-A": "KEY"}))
