"""A checkout: reserves stock, charges for it, and then ships it or refunds the money."""

from datetime import timedelta
from decimal import Decimal
from typing import Annotated, Literal

import httpx
from pydantic import BaseModel, Field, ValidationError

from vnode import Error, Forbidden, config, identity, store, workflow
from vnode.app import App, Entity, Within, read, write
from vnode.web import Request

service = App("checkout", version="0.1.0", statuses={"NOQUOTE": 502})

Quantity = Annotated[int, Within(1, 1_000_000_000)]
# Nothing refuses to ship or release what was reserved, so any failure is worth another attempt.
PERSIST = workflow.Retry(attempts=1000)


@service.entity("item:")
class Item(Entity[str]):
    @write
    def restock(self, count: Quantity) -> int:
        """Add to the stock, and return it"""
        return add(self.key.row("stock"), count)

    @read
    def stock(self) -> int:
        """The quantity that is neither reserved nor shipped"""
        return store.get_int(self.key.row("stock"))

    @read
    def shipped(self) -> int:
        """The quantity that was shipped"""
        return store.get_int(self.key.row("shipped"))

    @write("internal")
    def reserve(self, quantity: Quantity) -> bool:
        """Take from the stock, if there is enough"""
        is_enough = store.get_int(self.key.row("stock")) >= quantity
        if is_enough:
            add(self.key.row("stock"), -quantity)
        return is_enough

    @write("internal")
    def ship(self, quantity: Quantity) -> None:
        """Ship a reserved quantity"""
        add(self.key.row("shipped"), quantity)


def add(key: bytes, amount: int) -> int:
    total = store.get_int(key) + amount
    store.put(key, total)
    return total


@service.workflow
async def checkout(
    id: str, item: str, quantity: Quantity
) -> Literal["shipped", "refunded", "sold out"]:
    """Reserve an item and charge for it, then ship it or refund the money"""
    if not await workflow.step("reserve", Item(item).reserve(quantity)):
        return "sold out"
    try:
        is_paid = await charge(id, item, quantity)
    except workflow.Cancelled:
        await undo(id, item, quantity)
        raise
    if not is_paid:
        await undo(id, item, quantity)
        return "refunded"
    await workflow.step("ship", Item(item).ship(quantity), retry=PERSIST, shielded=True)
    return "shipped"


async def charge(id: str, item: str, quantity: int) -> bool:
    """Whether the provider confirms the payment in time. If not, it may still have charged."""
    order = {"order": id, "item": item, "quantity": quantity}
    try:
        response = await workflow.http("charge", "POST", payments("/charges"), json=order)
        timeout = timedelta(milliseconds=config.get_int("payment_timeout_ms", 900_000))
        return response.status < 300 and await workflow.event("payment", bool, timeout=timeout)
    except workflow.Cancelled:
        raise
    except Error:
        return False


async def undo(id: str, item: str, quantity: int) -> None:
    # The stock comes first, so that it is right even if the provider is down for good.
    await workflow.step("release", Item(item).restock(quantity), retry=PERSIST, shielded=True)
    url, order = payments("/refunds"), {"order": id}
    response = await workflow.http("refund", "POST", url, json=order, shielded=True)
    # 404 means that there was no charge.
    if response.status >= 300 and response.status != 404:
        raise Error(f"the provider has answered the refund with {response.status}", "REFUSED")


def payments(path: str) -> str:
    url = config.get("payments_url")
    if url is None:
        # This is not an `Error`, so the order waits for the setting instead of failing.
        raise LookupError("set payments_url, and then retry this workflow")
    return url + path


class Cart(BaseModel):
    item: str = Field(min_length=1, max_length=100)
    quantity: int = Field(ge=1, le=1_000_000_000)
    currency: str = Field(pattern="^[A-Z]{3}$")


class Quote(BaseModel):
    total: Decimal = Field(ge=0)
    currency: str


@service.post("/quotes", anonymous=True)
async def quote(body: Cart) -> Quote:
    """Asks the provider what it would charge. Unlike a charge, this need not survive a crash."""
    try:
        async with httpx.AsyncClient() as client:
            response = await client.post(payments("/quotes"), json=body.model_dump())
        return Quote.model_validate_json(response.raise_for_status().content)
    except (httpx.HTTPError, ValidationError) as error:
        raise Error("the provider has given no quote; try again later", "NOQUOTE") from error


class Payment(BaseModel, strict=True):
    order: str
    paid: bool


@service.post("/webhooks/payment", anonymous=True)
async def payment(request: Request) -> bool:
    """Passes the provider's verdict on, and answers whether the order was still open."""
    if not await identity.verify_hmac("WEBHOOK_KEY", request.body, request.header("x-signature")):
        raise Forbidden("the signature is wrong")
    verdict = request.decode(Payment)
    return await workflow.signal(verdict.order, "payment", verdict.paid)
