"""The Python kit gives the replies of tests/conformance/corpus.txt."""

import re
from contextlib import suppress
from pathlib import Path

import pytest

from app import service
from probe import expand
from vnode import Error
from vnode.testing import TestNode

CORPUS = (Path(__file__).parents[3] / "corpus.txt").read_text()
CASES = CORPUS.replace("@", "p:000").replace("$URL", "http://127.0.0.1").split("\ncase ")[1:]


def reply_to(node: TestNode, words: list[str]) -> str:
    try:
        reply = node.call(*words)
    except Error as error:
        return f"-{error.code}"
    return reply.decode() if isinstance(reply, bytes) else str(int(reply))


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.splitlines()[0])
def test_case(case: str) -> None:
    node = TestNode(service)
    for line in filter(None, case.splitlines()[1:]):
        statement, arrow, expected = re.split(" ([-=]>) ", line.strip())
        if arrow == "=>":
            node.advance(1000)
        for words in expand(statement):
            if expected == "?":
                with suppress(AssertionError, ValueError):
                    reply_to(node, words)
            else:
                assert reply_to(node, words) == expected.split(" (")[0], line
