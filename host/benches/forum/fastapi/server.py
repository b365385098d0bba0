"""The forum in FastAPI and SQLite. Every commit is synced before its reply.

The handlers are async although SQLite blocks, because that is faster than FastAPI's threads.
"""

import sqlite3
from html import escape
from typing import Any

from fastapi import FastAPI, HTTPException
from fastapi.responses import HTMLResponse
from pydantic import BaseModel, Field


class Draft(BaseModel):
    author: int = Field(ge=0)
    title: str = Field(min_length=1, max_length=200)
    body: str = Field(min_length=1, max_length=10_000)


class Profile(BaseModel):
    id: int
    name: str = Field(min_length=1)
    bio: str


class Post(BaseModel):
    id: int
    author: int
    title: str
    body: str


class Listed(BaseModel):
    id: int
    author: Profile
    title: str
    body: str


class Transfer(BaseModel):
    sender: int = Field(alias="from")
    to: int
    amount: int = Field(ge=1)


db = sqlite3.connect("forum.db")
db.row_factory = sqlite3.Row
db.executescript("""
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE authors (id INTEGER PRIMARY KEY, name TEXT, bio TEXT, credits INTEGER);
    CREATE TABLE posts (board INTEGER, id INTEGER, author INTEGER, title TEXT, body TEXT,
        PRIMARY KEY (board, id)) WITHOUT ROWID""")

POSTS = "SELECT id, author, title, body FROM posts WHERE board = ?"
WITH_AUTHORS = """
    SELECT posts.id, author, title, body, name, bio FROM posts JOIN authors ON authors.id = author
    WHERE board = ? ORDER BY posts.id DESC LIMIT 50"""
ADD_POST = """
    INSERT INTO posts SELECT :board, coalesce(max(id), 0) + 1, :author, :title, :body
    FROM posts WHERE board = :board RETURNING id"""
REGISTER = "INSERT INTO authors VALUES (:id, :name, :bio, 1000000) RETURNING id"
ADJUST = "UPDATE authors SET credits = credits + ? WHERE id = ? RETURNING credits"

site = FastAPI()


def one(query: str, parameters: Any) -> dict[str, Any]:
    rows = db.execute(query, parameters).fetchall()
    if not rows:
        raise HTTPException(404, "there is no such record")
    return dict(rows[0])


@site.get("/hello")
async def hello() -> dict[str, str]:
    return {"hello": "world"}


@site.get("/boards/{board}/posts/{id}")
async def get_post(board: int, id: int) -> Post:
    return Post(**one(f"{POSTS} AND id = ?", (board, id)))


@site.post("/boards/{board}/posts")
async def add_post(board: int, draft: Draft) -> dict[str, int]:
    with db:
        return one(ADD_POST, {"board": board, **vars(draft)})


@site.get("/boards/{board}/posts")
async def list_posts(board: int) -> list[Listed]:
    return [
        Listed(id=id, author=Profile(id=author, name=name, bio=bio), title=title, body=body)
        for id, author, title, body, name, bio in db.execute(WITH_AUTHORS, (board,))
    ]


@site.get("/boards/{board}/page")
async def page(board: int) -> HTMLResponse:
    rows = "".join(
        f"<tr><td>{id}</td><td>{escape(title)}</td><td>{escape(body)}</td></tr>"
        for id, _, title, body in db.execute(f"{POSTS} ORDER BY id DESC LIMIT 200", (board,))
    )
    return HTMLResponse(f"<!doctype html><title>Posts</title><table>{rows}</table>")


@site.post("/transfers")
async def transfer(body: Transfer) -> dict[str, int]:
    with db:
        left = one(ADJUST, (-body.amount, body.sender))["credits"]
        if left < 0:
            raise HTTPException(409, "too few credits")
        one(ADJUST, (body.amount, body.to))
    return {"left": left}


@site.post("/authors")
async def register(profile: Profile) -> dict[str, int]:
    with db:
        return one(REGISTER, vars(profile))


@site.get("/authors/{id}/credits")
async def credits(id: int) -> dict[str, int]:
    return one("SELECT credits FROM authors WHERE id = ?", (id,))
