"""Entities, procedures and their declarations."""

import random
import time
import uuid
from collections.abc import Callable
from itertools import count
from typing import Any

import pytest

from vnode import Error, Invalid, Key, NotFound, Service, effects, identity, now_ms, outbound, store
from vnode._calls import ProcedureRun
from vnode._describe import describe
from vnode.app import App, Entity, Singleton, call, gather, read, write
from vnode.effects import Call, Secret
from vnode.testing import DroppedWriteWarning, TestNode
from vnode.testing._memory import MemoryContext

service = App("bank", version="1")
other = Service("other", version="1")
serial = count()


@service.entity("account.")
class Account(Entity[int]):
    @write("public")
    def deposit(self, amount: int = 1) -> int:
        """Add money"""
        balance = store.get_int(self.key) + amount
        if balance < 0:
            raise NotFound("no money")
        store.put(self.key, balance)
        return balance

    @read("internal")
    def owner(self) -> str | None:
        user = identity.optional_user()
        return user.id if user else None

    @write
    def pay(self, to: int) -> None:
        Account(to).deposit(amount=5).send()
        effects.set_timer("interest", self.deposit(), due_ms=now_ms() + 10)

    @write
    def fetch(self, url: str | None) -> None:
        if url is None:
            outbound.cancel("rate")
            return
        headers = {"authorization": Secret("KEY", "Bearer ")}
        outbound.start("rate", "GET", url, headers=headers, on_end=Call(Account.fetched, self.key))

    @write("internal")
    def fetched(self, status: int, body: str) -> None:
        store.put(self.key, status)

    @write(waits=True)
    def forgetful(self) -> None:
        store.put(self.key, 1)
        effects.wait(10)


@service.entity("ledger")
class Ledger(Singleton):
    @read
    def name(self) -> str:
        return str(self.key)


@other.read
def echo(key: Key) -> bytes:
    return key


@service.procedure("anonymous")
async def deposit_all(ids: list[int], amount: int) -> list[int]:
    return list(await gather(*(Account(id).deposit(amount) for id in ids)))


@service.procedure
async def lucky() -> int:
    await call("ECHO", f"{random.random()} {uuid.uuid4()} {time.time()}").on("other")
    return await Account(1).deposit(random.randrange(1, 1000))


@service.procedure
async def unstable() -> int:
    return await Account(1).deposit(next(serial))


@pytest.fixture
def node() -> TestNode:
    return TestNode(service, other, secrets={"KEY": "k"})


def test_a_method_is_a_command_of_its_entity(node: TestNode) -> None:
    command = service.commands["DEPOSIT"]
    assert (command.syntax, command.arity, command.summary) == ("key [amount]", -2, "Add money")
    assert [node.call("DEPOSIT account.7"), node.run(Account(7).deposit(2))] == [1, 3]
    assert node.run(Ledger().name()) == "ledger"


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("DEPOSIT 7", r"INVALID the key of DEPOSIT must be like account\.ID"),
        ("DEPOSIT account.07", "must be like"),
        ("DEPOSIT 'account. 7'", "must be like"),
        ("NAME ledger2", "must be like ledger$"),
        ("DEPOSIT account.7 x", "INVALID the argument amount is invalid"),
        ("DEPOSIT account.7 1 2", "wrong number of arguments"),
        ("DEPOSIT_ALL [1]", "wrong number of arguments"),
        ("OWNER account.7", "unknown command"),
    ],
)
def test_a_bad_call_is_refused(node: TestNode, line: str, why: str) -> None:
    with pytest.raises(Error, match=why):
        node.call(line)


def test_a_call_can_be_a_message_or_a_timer(node: TestNode) -> None:
    node.call("PAY account.1 2")
    node.advance(10)
    assert node.rows() == {b"account.1": b"1", b"account.2": b"5"}


def test_gathered_calls_all_finish_and_raise_the_class_of_their_code(node: TestNode) -> None:
    node.call("DEPOSIT account.2 9")
    with pytest.raises(NotFound, match="no money"):
        node.call("DEPOSIT_ALL [1,2] -4")
    assert node.call("DEPOSIT_ALL [2,1,2] 1") == [6, 1, 7]


def test_gathered_calls_share_a_round_in_their_order() -> None:
    async def twice(id: int) -> int:
        return await Account(id).deposit(await Account(id).deposit())

    run, context = ProcedureRun(gather(twice(1), twice(2))), MemoryContext(None, 0, 0)
    rounds = [run.advance(context, results) for results in ([], [b":3\r\n", b":4\r\n"])]
    assert [[b" ".join(one.args) for one in sent.calls] for sent in rounds if sent] == [
        [b"account.1 1", b"account.2 1"],
        [b"account.1 3", b"account.2 4"],
    ]


def test_a_replay_has_the_same_time_and_randomness_but_not_the_same_globals(node: TestNode) -> None:
    assert node.call("LUCKY") > 0
    with pytest.raises(AssertionError, match="UNSTABLE made other calls when it was replayed"):
        node.call("UNSTABLE")


def test_commands_see_the_user_of_their_procedure(node: TestNode) -> None:
    assert node.run(Account(1).owner()) is None
    node.sign_in("ada")
    assert node.run(Account(1).owner()) == "ada"


def test_passwords_and_signatures_are_verified(node: TestNode) -> None:
    hash, mac = node.run(gather(identity.hash_password("right"), identity.hmac("KEY", "text")))
    passwords = [("right", hash), ("wrong", hash), ("right", None)]
    assert [node.run(identity.verify_password(*one)) for one in passwords] == [True, False, False]
    macs = [mac, mac.hex(), "zz", None]
    verdicts = [node.run(identity.verify_hmac("KEY", "text", one)) for one in macs]
    assert verdicts == [True, True, False, False]
    with pytest.raises(Invalid):
        node.run(identity.hash_password(""))


def test_a_call_that_is_not_awaited_has_no_truth_value() -> None:
    with pytest.raises(TypeError, match="await it"):
        bool(identity.verify_password("wrong", None))


def test_a_procedure_has_no_store(node: TestNode) -> None:
    async def reads() -> object:
        return store.get("k")

    with pytest.raises(RuntimeError, match="only a command can use the store"):
        node.run(reads())


def test_a_named_request_is_replaced_or_cancelled_and_reports_failure(node: TestNode) -> None:
    for url in ("http://a/", "null", "http://b/", "http://c/"):
        node.call("FETCH account.1", url)
    (request,) = node.http_calls
    assert request.url == "http://c/"
    assert request.headers == {"vnode-secret-authorization": "KEY Bearer "}
    request.respond(503, "")
    request.respond(200, "")
    assert node.rows() == {b"account.1": b"503"}


def test_a_write_that_a_wait_drops_is_a_warning(node: TestNode) -> None:
    with pytest.warns(DroppedWriteWarning, match="FORGETFUL"):
        node.start("FORGETFUL account.1")


def test_only_public_calls_have_signatures() -> None:
    calls, _ = describe(service)
    assert list(calls) == ["DEPOSIT", "DEPOSIT_ALL"]
    key = ("key", {"type": "string", "pattern": r"^account\."})
    assert calls["DEPOSIT"] == ([key, ("amount", {"type": "integer"})], {"type": "integer"})


def test_a_plain_command_can_be_made_public() -> None:
    app = App("plain", version="1")
    app.allow(app.read(echo), "anonymous")
    response = TestNode(app).request("POST", "/_vnode/call/plain/echo", json={"args": ["k"]})
    assert response.decode() == {"value": "k"}


def test_optional_parameters_at_the_end_may_be_left_out() -> None:
    app = App("optional", version="1")

    @app.procedure
    async def total(a: int | None, b: int, c: int | None, d: int = 4) -> int:
        return (a or 0) + b + (c or 0) + d

    assert TestNode(app).call("TOTAL", 1, 2) == 7
    with pytest.raises(Error, match="wrong number"):
        TestNode(app).call("TOTAL", 1)


def blocking() -> None: ...
async def untyped(a) -> None: ...  # type: ignore[no-untyped-def]
async def no_result(): ...  # type: ignore[no-untyped-def]
async def variadic(*a: int) -> None: ...
async def numbered(id: int) -> None: ...


@pytest.mark.parametrize(
    ("declare", "why"),
    [
        (lambda app: app.procedure(blocking), "blocking: write it as `async def`"),
        (lambda app: app.procedure(untyped), "annotate the parameter a"),
        (lambda app: app.procedure(no_result), "annotate its result"),
        (lambda app: app.procedure(variadic), "must be one positional parameter"),
        (lambda app: app.procedure("everyone"), "visibility must be one of"),
        (lambda app: [app.procedure(numbered) for _ in range(2)], "NUMBERED is declared twice"),
        (lambda app: app.workflow(numbered), "must be `id: str`"),
        (lambda app: app.entity(Account), "needs a key prefix"),
        (lambda app: app.get("items")(numbered), "must start with /"),
    ],
)
def test_a_bad_declaration_is_explained(declare: Callable[[App], Any], why: str) -> None:
    with pytest.raises((TypeError, ValueError), match=why):
        declare(App("bad", version="1"))
