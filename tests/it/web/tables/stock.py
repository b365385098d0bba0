"""The guest `stock` in Python, without its notes and its changing keys."""

from dataclasses import dataclass

from vnode.app import App, Entity, read, write
from vnode.table import Table
from vnode.table.shared import SharedIndex

SWITCHES = "a----"

service = App("stock", version="1")


@dataclass
class Item:
    id: int
    name: str
    group: str = SWITCHES[0]

    def __post_init__(self) -> None:
        if "s" in SWITCHES and "!" in self.name:
            raise ValueError("it is too loud")


@dataclass
class Early:
    id: int
    name: str


@dataclass
class View:
    all: list[Item]
    name: list[Item]
    group: list[Item]
    count: int
    count_of: int


ITEMS = Table("items", Item, key=lambda item: item.id)
BY_NAME = ITEMS.index("name", lambda item: item.name.lower() if "f" in SWITCHES else item.name)
BY_GROUP = ITEMS.index("group", lambda item: item.group, counted=True)
GROUPED = SharedIndex(ITEMS, "grouped", lambda item: (item.group, item.id))
EARLY = Table("items", Early, key=lambda item: item.id)
service.indexes(ITEMS)


@service.entity("shelf:")
class Shelf(Entity[str]):
    @write
    def seed(self, id: int, name: str) -> None:
        EARLY.of(self.key).put(Early(id, name))

    @write
    def store(self, item: Item) -> None:
        ITEMS.of(self.key).put(item)

    @write
    def remove(self, id: int) -> None:
        ITEMS.of(self.key).delete(id)

    @read
    def view(self, group: str) -> View:
        items = ITEMS.of(self.key)
        of_group = items.by(BY_GROUP).equal(group).rows()
        counts = len(items), items.count_of(BY_GROUP, group)
        return View(items.all().rows(), items.by(BY_NAME).rows(), of_group, *counts)


@service.procedure
async def grouped(group: str) -> list[tuple[str, Item]]:
    return [(one.entity, one.record) for one in (await GROUPED.of(group).page()).rows]
