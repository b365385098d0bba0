"""The bytes of the batch interface, against the layout in wit/batch.wit."""

import random
import struct
import time
from collections.abc import Callable
from contextlib import suppress

import pytest

from vnode import OK, Error, Key, Reply, _ambient, _batch, effects, store
from vnode._command import Command, Kind
from vnode._resp import resp

NOW = 5000
ABSENT, UNSENT, DEFERRED = b"\0", b"\2", b"\2"
Body = Callable[[Key], Reply]


def sized(data: bytes) -> bytes:
    return struct.pack("<I", len(data)) + data


def frame(value: bytes = ABSENT, seed: int = 7, now_ms: int = NOW) -> bytes:
    return struct.pack("<QQQHBHH", now_ms, seed, 9, 3, 0, 0, 1) + sized(b"k") + b"\1\0" + value


def run(body: Body, frames: bytes = frame(), kind: Kind = "write") -> bytes:
    def command(key: Key) -> Reply:
        return body(key)

    return _batch.handle([Command(command, kind)], frames)


def ok(reply: bytes, *writes: bytes) -> bytes:
    return struct.pack("<xH", len(writes)) + b"".join(writes) + sized(reply)


def test_each_frame_has_its_answer() -> None:
    answers = run(store.get, frame(b"\1" + sized(b"old")) + frame(UNSENT) + frame())
    assert answers == ok(b"$3\r\nold\r\n") + DEFERRED + ok(b"_\r\n")


@pytest.mark.parametrize(
    ("lifetimes", "effect"),
    [
        ([None], b"\1" + sized(b"v")),
        ([NOW + 1], struct.pack("<BQ", 2, NOW + 1) + sized(b"v")),
        (["unchanged"], b"\3" + sized(b"v")),
        ([NOW + 1, "unchanged"], struct.pack("<BQ", 2, NOW + 1) + sized(b"v")),
        ([NOW], b"\0"),
        ([NOW, "unchanged"], b"\1" + sized(b"v")),
    ],
)
def test_the_last_write_of_a_key_is_its_effect(lifetimes: list[int | None], effect: bytes) -> None:
    def body(key: Key) -> Reply:
        for lifetime in lifetimes:
            store.put(key, "v", expires_ms=lifetime)
        return OK

    assert run(body, frame(UNSENT)) == ok(b"+OK\r\n", b"\0\0" + effect)


def test_only_a_key_with_a_value_is_deleted() -> None:
    answers = run(store.delete, frame(b"\1" + sized(b"")) + frame())
    assert answers == ok(b"#t\r\n", b"\0\0\0") + ok(b"#f\r\n")


def swallow(key: Key) -> None:
    with suppress(BaseException):
        store.get("other")


@pytest.mark.parametrize(
    "body",
    [
        lambda key: store.get(key.row("x")),
        lambda key: store.put(key.row("x"), 1),
        lambda key: store.Range(key.row("")).keys(),
        lambda key: effects.publish(key, "hello"),
        store.deadline,
        swallow,
    ],
)
def test_anything_beyond_the_declared_keys_defers(body: Body) -> None:
    assert run(body) == DEFERRED


def test_a_write_by_a_read_command_defers() -> None:
    assert run(lambda key: store.put(key, 1), kind="read") == DEFERRED


def test_an_error_drops_the_writes() -> None:
    def body(key: Key) -> None:
        store.put(key, 1)
        raise Error("no", "LIMITED")

    assert run(body) == b"\1" + sized(b"LIMITED") + sized(b"no")


def test_an_exception_becomes_an_error_with_its_source_location() -> None:
    def body(key: Key) -> float:
        return 1 / 0

    place = f"{__file__}:{body.__code__.co_firstlineno + 1} in body"
    message = f"ZeroDivisionError at {place}: division by zero"
    assert run(body) == b"\1" + sized(b"ERR") + sized(message.encode())


def test_replies_are_resp3() -> None:
    reply: Reply = {"é": (1.5, -3, 2**63, [])}
    assert resp(reply) == b"%%1\r\n$2\r\n\xc3\xa9\r\n*4\r\n,1.5\r\n:-3\r\n(%d\r\n*0\r\n" % 2**63
    assert b"a command cannot return set" in run(lambda key: {1})  # type: ignore[arg-type,return-value]


def test_random_and_time_depend_on_the_command_alone() -> None:
    def body(key: Key) -> Reply:
        return [random.gauss(), random.random(), random.randrange(2**60), time.time()]

    _ambient.install()
    first, second = frame(seed=1), frame(seed=2, now_ms=6500)
    assert run(body, first + second + first) == b"".join(
        run(body, one) for one in (first, second, first)
    )
    assert run(body, first) != run(body, frame(seed=2))
    assert run(body, second).endswith(b",6.5\r\n")
    assert b"cannot sleep" in run(lambda key: time.sleep(1))
