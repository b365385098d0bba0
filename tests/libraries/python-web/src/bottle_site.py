"""Bottle keeps the request in a `threading.local`."""

import hashlib
from collections.abc import Iterator

from bottle import Bottle, redirect, request, response, template

site = Bottle()


@site.route("/echo/<rest:path>", ["GET", "POST", "PUT"], name="echo")
def echo(rest: str) -> dict[str, object]:
    return {
        "parts": [request.method, request.script_name, rest, request.query.getall("q")],
        "url": request.url,
        "cookies": dict(request.cookies),
        "repeated": request.get_header("x-many"),
        "body": request.body.read().decode(),
    }


@site.get("/cookies")
def cookies() -> None:
    response.set_cookie("a", "1")
    response.set_cookie("b", "two words", httponly=True)
    redirect(site.get_url("echo", rest="a"))


@site.get("/page")
def page() -> str:
    return template("<p>{{name}}</p>", name="<tea>")


@site.get("/stream")
def stream() -> Iterator[str]:
    for at in range(int(request.query.n)):
        yield f"{request.query.q} {at}\n"


@site.post("/upload")
def upload() -> str:
    return request.forms.note + hashlib.sha256(request.files.file.file.read()).hexdigest()


@site.get("/fail")
def fail() -> str:
    raise KeyError
