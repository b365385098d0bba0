import hmac
import json

import pytest

from app import Item, checkout, service
from vnode import Error, workflow
from vnode.testing import TestNode
from vnode.web import Response

CONFIG = {"payments_url": "http://pay.test", "payment_timeout_ms": "5000"}


@pytest.fixture
def node() -> TestNode:
    """A node with 5 units of tea, and the order o1 for 2 of them, whose charge has been sent."""
    node = TestNode(service, config=CONFIG, secrets={"WEBHOOK_KEY": "key"})
    node.call("RESTOCK item:tea 5")
    node.call("CHECKOUT o1 tea 2")
    return node


def answer(node: TestNode, path: str, status: int = 200) -> None:
    request = node.http_calls.pop()
    assert (request.url, json.loads(request.body)["order"]) == (f"http://pay.test{path}", "o1")
    request.respond(status, "")


def fail_every_attempt(node: TestNode, path: str) -> None:
    for _ in range(12):
        answer(node, path, 503)
        node.advance(60_000)


def notify(node: TestNode, paid: bool, order: str = "o1", key: bytes = b"key") -> Response:
    body = json.dumps({"order": order, "paid": paid}).encode()
    headers = {"x-signature": hmac.new(key, body, "sha256").hexdigest()}
    return node.request("POST", "/webhooks/payment", headers=headers, body=body)


def outcome(node: TestNode, order: str = "o1") -> tuple[str, int, int]:
    """The order's result or state, the stock and the shipped quantity."""
    status = node.run(workflow.status(order, str))
    return status.result or status.state, node.call("STOCK item:tea"), node.call("SHIPPED item:tea")


def test_a_paid_order_is_shipped_once(node: TestNode) -> None:
    answer(node, "/charges")
    assert outcome(node) == ("running", 3, 0)
    assert [notify(node, True).text, notify(node, True).text] == ["true", "false"]
    assert not node.run(checkout("o1", "tea", 2))
    assert outcome(node) == ("shipped", 3, 2)


def test_a_webhook_may_overtake_the_response(node: TestNode) -> None:
    notify(node, True)
    answer(node, "/charges")
    assert outcome(node) == ("shipped", 3, 2)


def test_an_order_for_more_than_the_stock_is_not_charged(node: TestNode) -> None:
    node.call("CHECKOUT o2 tea 4")
    assert outcome(node, "o2") == ("sold out", 3, 0)
    assert len(node.http_calls) == 1


def test_an_unpaid_order_is_refunded(node: TestNode) -> None:
    answer(node, "/charges")
    notify(node, False)
    answer(node, "/refunds")
    assert outcome(node) == ("refunded", 5, 0)


def test_an_order_without_a_webhook_is_refunded_after_the_timeout(node: TestNode) -> None:
    answer(node, "/charges")
    node.advance(4999)
    assert node.http_calls == []
    node.advance(1)
    notify(node, True)
    answer(node, "/refunds")
    assert outcome(node) == ("refunded", 5, 0)


def test_a_declined_charge_needs_no_money_back(node: TestNode) -> None:
    answer(node, "/charges", 402)
    answer(node, "/refunds", 404)
    assert outcome(node) == ("refunded", 5, 0)


def test_a_cancelled_order_is_compensated(node: TestNode) -> None:
    node.run(workflow.cancel("o1"))
    answer(node, "/refunds")
    assert outcome(node) == ("cancelled", 5, 0)


def test_cancellation_does_not_interrupt_a_refund(node: TestNode) -> None:
    answer(node, "/charges", 402)
    node.run(workflow.cancel("o1"))
    answer(node, "/refunds")
    assert outcome(node) == ("refunded", 5, 0)


def test_the_stock_is_right_while_the_provider_is_down(node: TestNode) -> None:
    fail_every_attempt(node, "/charges")
    fail_every_attempt(node, "/refunds")
    assert outcome(node) == ("failed", 5, 0)
    node.call("WORKFLOW.RETRY o1")
    answer(node, "/refunds")
    assert outcome(node) == ("refunded", 5, 0)


def test_an_order_waits_for_a_missing_setting(node: TestNode) -> None:
    node.config.clear()
    with pytest.raises(LookupError, match="set payments_url"):
        node.call("CHECKOUT o2 tea 1")
    assert outcome(node, "o2") == ("stuck", 2, 0)
    node.config.update(CONFIG)
    node.call("WORKFLOW.RETRY o2")
    assert node.steps("o2") == ["reserve", "charge"]


def test_a_forged_or_stray_webhook_changes_nothing(node: TestNode) -> None:
    answer(node, "/charges")
    assert notify(node, True, key=b"guess").status == 403
    assert node.request("POST", "/webhooks/payment", json={}).status == 403
    assert notify(node, True, order="other").status == 404
    assert outcome(node) == ("running", 3, 0)


def test_clients_cannot_make_stock_vanish_or_appear(node: TestNode) -> None:
    node.call("CHECKOUT o2 tea -1")
    assert outcome(node, "o2") == ("failed", 3, 0)
    with pytest.raises(Error, match="count is invalid: expected at least 1"):
        node.call("RESTOCK item:tea -1")
    with pytest.raises(Error, match="unknown command"):
        node.call("RESERVE item:tea 1")
    assert node.run(Item("tea").stock()) == 3


def test_a_quote_is_checked_in_both_directions(node: TestNode) -> None:
    cart = {"item": "tea", "quantity": 2, "currency": "EUR"}
    quote = {"total": "7.90", "currency": "EUR"}
    node.endpoint = lambda _: Response.json(quote)
    assert node.request("POST", "/quotes", json=cart).decode() == quote
    assert node.request("POST", "/quotes", json=cart | {"quantity": 0}).status == 422
    assert [json.loads(request.body) for request in node.fetches] == [cart]
    quote["total"] = "-1"
    assert node.request("POST", "/quotes", json=cart).status == 502
