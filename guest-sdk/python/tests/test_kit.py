"""The store and effects, as the test kit provides them."""

import pytest

from vnode import OK, Error, Key, Reply, Service, caller, config, effects, log, now_ms, store
from vnode.effects import Call
from vnode.testing import Limits, TestNode

service = Service("main", version="1")
other = Service("other", version="1")


@service.write
def put(key: Key, value: bytes, ttl_ms: int | None = None) -> Reply:
    store.put(key, value, expires_ms=ttl_ms and now_ms() + ttl_ms)
    return OK


@service.write
@other.write
def note(key: Key, *words: str) -> None:
    store.put_json(key, [*store.get_json(key, []), *words], expires_ms="unchanged")


@service.write(aggregate="sum")
def del_(*keys: Key) -> int:
    assert len(keys) == 1
    return int(store.delete(keys[0]))


@service.read(aggregate="concat")
def mget(*keys: Key) -> Reply:
    return [store.get(key) for key in keys]


@service.read(waits=True)
def watch(key: Key, timeout_ms: int) -> Reply:
    value = store.get(key)
    if value is None:
        effects.wait(timeout_ms)
    return value


@service.read
def who(key: Key) -> Reply:
    return caller()


@service.write
def run(key: Key, code: str) -> Reply:
    reply: Reply = eval(code, {**globals(), "config": config, "log": log, "Call": Call, "key": key})
    return reply


@pytest.fixture
def node() -> TestNode:
    return TestNode(service, other, config={"limit": "3", "bad": "x"})


def test_a_row_expires_at_its_deadline(node: TestNode) -> None:
    node.call("PUT k [] 100")
    node.call("NOTE k a")
    assert node.call("RUN k store.deadline(key)") == node.now_ms + 100
    node.advance(99)
    assert node.rows() == {b"k": b'["a"]'}
    node.advance(1)
    assert node.call("MGET k") == [None]


def test_a_command_with_an_aggregate_runs_once_for_each_key(node: TestNode) -> None:
    node.call("PUT a 1")
    node.call("PUT b 2")
    assert node.call("MGET b none a") == [b"2", None, b"1"]
    assert node.call("DEL a none b a") == 2


def test_ranges_are_ordered_and_bounded(node: TestNode) -> None:
    for n in "3142":
        node.call(f"PUT {{t}}{n} v{n}")
    last = "store.Range('{t}', end='{t}4', reverse=True, limit=2).rows()"
    assert node.call("RUN t", last) == [[b"{t}3", b"v3"], [b"{t}2", b"v2"]]
    assert node.call("RUN t", "store.Range('{t}', start='{t}2').delete()") == 3
    assert node.rows() == {b"{t}1": b"v1"}


def test_a_command_that_reads_a_bad_setting_fails_and_publishes_nothing(node: TestNode) -> None:
    with pytest.raises(Error, match="setting bad is 'x'"):
        node.call("RUN k", "store.put(key, 1), effects.publish('c', 'm'), config.get_int('bad', 0)")
    assert (node.rows(), node.published) == ({}, [])


def test_a_limit_can_be_raised() -> None:
    node = TestNode(service, limits=Limits(value_bytes_max=2 << 20))
    assert node.call("PUT k", bytes(2 << 20)) == OK


def test_an_out_of_range_number_is_named_in_the_error(node: TestNode) -> None:
    with pytest.raises(ValueError, match="due_ms must be an int"):
        node.call("RUN k", "effects.set_timer('t', Call(note, key), due_ms=1.5)")


def test_timers_fire_in_order_and_repeat_until_cancelled(node: TestNode) -> None:
    timer = "effects.set_timer({0!r}, Call(note, key, {0!r}), due_ms=now_ms() + {1}, every_ms={2})"
    node.call("RUN k", timer.format("once", 1, None))
    node.call("RUN k", timer.format("once", 25, None))
    node.call("RUN k", timer.format("tick", 10, 10))
    node.advance(30)
    node.call("RUN k", "effects.cancel_timer('tick')")
    node.advance(100)
    assert node.rows() == {b"k": b'["tick","tick","once","tick"]'}


def test_messages_reach_other_keys_and_services_in_order(node: TestNode) -> None:
    node.call("RUN k", "[effects.send(Call(note, 'far', n)) for n in (1, 2)]")
    node.call("RUN k", "effects.send(Call('note', 'far', 3), service='other')")
    assert (node.rows(), node.rows("other")) == ({b"far": b'["1","2"]'}, {b"far": b'["3"]'})


def test_an_http_call_is_recorded_and_answered_by_the_test(node: TestNode) -> None:
    node.call("RUN k", "effects.call_http('PUT', 'http://a/', body=1, on_response=Call(note, key))")
    (call,) = node.http_calls
    assert (call.method, call.url, call.body) == ("PUT", "http://a/", b"1")
    with pytest.raises(ValueError, match="retries status 503"):
        call.respond(503, "later")
    call.respond(201, "made")
    assert node.rows() == {b"k": b'["201","made"]'}


def test_a_wait_ends_with_a_change_or_its_timeout(node: TestNode) -> None:
    served, late = node.start("WATCH a 0"), node.start("WATCH b 50")
    node.advance(49)
    node.call("PUT {b}other 1")
    assert [served.done, late.done] == [False, False]
    node.call("PUT a 1")
    node.advance(1)
    assert (served.result(), late.result()) == (b"1", None)


def test_publications_settings_and_log_lines_are_visible(node: TestNode) -> None:
    node.call("RUN k", "effects.publish(key, config.get_int('limit', 0)), log.warn(key)")
    assert (node.published, node.logs) == ([(b"k", b"3")], [("warn", "k")])


def test_the_store_is_closed_outside_a_command() -> None:
    with pytest.raises(RuntimeError, match="only while a command runs"):
        store.get("k")


def test_the_caller_is_the_user_who_sent_the_command(node: TestNode) -> None:
    assert node.call("WHO k") is None
    node.caller = "ada"
    assert node.call("WHO k") == b"ada"
