"""A small forum; see ../../typescript."""

from dataclasses import dataclass
from html import escape
from typing import Annotated, TypeVar

from vnode import Conflict, Invalid, NotFound, store
from vnode.app import App, Entity, Within, atomic, read, write
from vnode.table import Table
from vnode.web import Response

T = TypeVar("T")

service = App("forum", version="0.1.0")


@dataclass
class Post:
    id: int
    author: int
    title: str
    body: str


@dataclass
class Profile:
    id: int
    name: str
    bio: str


@dataclass
class Listed:
    id: int
    author: Profile | None
    title: str
    body: str


@dataclass
class Transfer:
    from_: int
    to: int
    amount: Annotated[int, Within(1)]


POSTS = Table("posts", Post, key=lambda post: post.id)
PROFILES = Table("profile", Profile, key=lambda _: ())


def found(value: T | None) -> T:
    if value is None:
        raise NotFound("there is no such record")
    return value


@service.entity("board:")
class Board(Entity[str]):
    @read("internal")
    def get_post(self, id: int) -> Post:
        """One post"""
        return found(POSTS.of(self.key).get(id))

    @write("internal")
    def add_post(self, author: Annotated[int, Within(0)], title: str, body: str) -> dict[str, int]:
        """Add a post"""
        if not (1 <= len(title) <= 200 and 1 <= len(body) <= 10_000):
            raise Invalid("the title or the body is empty or too long")
        posts = POSTS.of(self.key)
        posts.insert(post := Post(len(posts) + 1, author, title, body))
        return {"id": post.id}


@service.entity("author:")
class Author(Entity[int]):
    @write("internal")
    def register(self, profile: Profile) -> None:
        """Store the profile, and grant the first credits"""
        PROFILES.of(self.key).insert(profile)
        store.put(self.key, 1_000_000)

    @read("internal")
    def credits(self) -> dict[str, int]:
        """The credits"""
        return {"credits": int(found(store.get(self.key)))}

    @write("internal")
    def adjust(self, change: int) -> int:
        """Add or remove credits, and return what is left"""
        left = int(found(store.get(self.key))) + change
        if left < 0:
            raise Conflict("too few credits")
        store.put(self.key, left)
        return left


service.route_to("GET", "/boards/{board}/posts/{id}", Board.get_post, anonymous=True)
service.route_to("POST", "/boards/{board}/posts", Board.add_post, anonymous=True)
service.route_to("GET", "/authors/{id}/credits", Author.credits, anonymous=True)


@service.get("/hello", anonymous=True)
async def hello() -> dict[str, str]:
    return {"hello": "world"}


@service.get("/boards/{board}/posts", anonymous=True)
async def list_(board: str) -> list[Listed]:
    posts = await POSTS.of(Board(board)).all().reverse().limit(50).rows()
    ids = list({post.author: None for post in posts})
    by_id = dict(zip(ids, await PROFILES.of([Author(one) for one in ids]).get(()), strict=True))
    return [Listed(post.id, by_id[post.author], post.title, post.body) for post in posts]


@service.get("/boards/{board}/page", anonymous=True)
async def page(board: str) -> Response:
    rows = "".join(
        f"<tr><td>{post.id}</td><td>{escape(post.title)}</td><td>{escape(post.body)}</td></tr>"
        for post in await POSTS.of(Board(board)).all().reverse().limit(200).rows()
    )
    return Response.html(f"<!doctype html><title>Posts</title><table>{rows}</table>")


@service.post("/transfers", anonymous=True)
async def transfer(body: Transfer) -> dict[str, int]:
    left, _ = await atomic(
        Author(body.from_).adjust(-body.amount), Author(body.to).adjust(body.amount)
    )
    return {"left": left}


@service.post("/authors", anonymous=True)
async def register_author(body: Profile) -> dict[str, int]:
    await Author(body.id).register(body)
    return {"id": body.id}
