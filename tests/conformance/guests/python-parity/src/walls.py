"""Direct reads, routes to commands, and a route that uses the inputs which its path names."""

import random
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Annotated

from vnode import NotFound, config, identity, now_ms, store
from vnode.app import App, Entity, Within, consistent, random64, read, write
from vnode.table import Table
from vnode.web import Request, Response


@dataclass
class Pin:
    id: int
    text: str
    tag: str


PINS = Table("pins", Pin, key=lambda pin: pin.id)
BY_TAG = PINS.index("tag", lambda pin: pin.tag, counted=True)

# The inputs that both commands and procedures have.
AMBIENT: dict[str, Callable[[], object]] = {
    "user": lambda: user.id if (user := identity.optional_user()) else "",
    "time": now_ms,
    "clock": lambda: round(time.time() * 1000),
    "random": lambda: random.random(),
    "dice": random64,
    "config": lambda: config.get("mood") or "",
    "version": lambda: 2,
}


class Wall(Entity[str]):
    @write("internal")
    def pin(self, id: int, text: str, tag: str) -> int:
        """Store a pin, and count the pins"""
        PINS.of(self.key).put(Pin(id, text, tag))
        return len(PINS.of(self.key))

    @read("internal")
    def peek(self, id: int) -> Pin:
        """One pin"""
        if (pin := PINS.of(self.key).get(id)) is None:
            raise NotFound("no such pin")
        return pin

    @write("internal")
    def flash(self, ms: Annotated[int, Within(minimum=0)]) -> None:
        """Store a row that expires"""
        store.put(self.key, "on", expires_ms=now_ms() + ms)

    @read("internal")
    def sense(self, name: str) -> str:
        """An input of the command"""
        return (store.get(self.key) or b"").decode() if name == "flash" else str(AMBIENT[name]())


def texts(pins: Iterable[Pin | None]) -> str:
    return ",".join(pin.text for pin in pins if pin)


async def use_input(request: Request, wall: str, name: str) -> object:
    if name.startswith("own-"):
        return await Wall(wall).sense(name.removeprefix("own-"))
    pins = PINS.of(Wall(wall))
    match name:
        case "rows":
            return texts(await pins.all().reverse().limit(3).rows())
        case "red":
            return texts(await pins.by(BY_TAG).equal("red").rows())
        case "reds":
            return await pins.count_of(BY_TAG, "red")
        case "count":
            return await pins.count()
        case "second":
            after = (await pins.all().limit(2).page()).next
            return texts((await pins.all().after(after).limit(2).page()).rows) if after else ""
        case "firsts":
            async with consistent():
                return texts(await PINS.of([Wall("a"), Wall("b")]).get(1))
        case "header":
            return request.header("X-Mood") or ""
        case "cookie":
            return request.cookie("taste") or ""
        case "client":
            return request.client
    return AMBIENT[name]()


async def mix(request: Request, wall: str, inputs: str) -> Response:
    """Replies with the value of each input. `odd` ends the list if the number of pins is even."""
    values = []
    for name in inputs.split("/"):
        if name != "odd":
            values.append(str(await use_input(request, wall, name)))
        elif await PINS.of(Wall(wall)).count() % 2 == 0:
            break
    return Response.json(values)


def add_to(service: App) -> None:
    service.entity("wall:")(Wall)
    service.route_to("POST", "/walls/{wall}/pins/{id}", Wall.pin, anonymous=True)
    service.route_to("GET", "/walls/{wall}/pins/{id}", Wall.peek, anonymous=True)
    service.route_to("POST", "/walls/{wall}/flash", Wall.flash)
    service.route_to("GET", "/walls/{wall}/sense", Wall.sense, anonymous=True)
