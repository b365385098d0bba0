import hashlib
import os
import tempfile
from collections.abc import Iterator

from flask import (
    Flask,
    Response,
    redirect,
    render_template_string,
    request,
    send_file,
    session,
    stream_with_context,
    url_for,
)

site = Flask(__name__)
site.secret_key = "only for tests"
UPLOADS = tempfile.mkdtemp()


@site.route("/echo/<path:rest>", methods=["GET", "POST", "PUT"])
def echo(rest: str) -> dict[str, object]:
    return {
        "parts": [request.method, request.script_root, rest, request.args.getlist("q")],
        "url": request.url,
        "cookies": request.cookies,
        "repeated": request.headers.get("x-many"),
        "body": request.get_data(as_text=True),
    }


@site.get("/cookies")
def cookies() -> Response:
    response = redirect(url_for("echo", rest="é"))
    response.set_cookie("a", "1")
    response.set_cookie("b", "two words", httponly=True)
    return response


@site.get("/page")
def page() -> str:
    session["visits"] = session.get("visits", 0) + 1
    return render_template_string("<p>{{ name }} {{ session.visits }}</p>", name="<tea>")


@site.get("/stream")
def stream() -> Response:
    def lines() -> Iterator[str]:
        for at in range(int(request.args["n"])):
            yield f"{request.args['q']} {at}\n"

    return Response(stream_with_context(lines()), mimetype="text/plain")


@site.post("/upload")
def upload() -> list[object]:
    path = os.path.join(UPLOADS, "upload")
    was_there = os.path.exists(path) and "keep" in request.form
    request.files["file"].save(path)
    with open(path, "rb") as file:
        return [request.form["note"], hashlib.file_digest(file, "sha256").hexdigest(), was_there]


@site.get("/download")
def download() -> Response:
    file = tempfile.TemporaryFile()  # noqa: SIM115
    file.write(b"tea" * 1_000_000)
    file.seek(0)
    return send_file(file, download_name="tea.txt")


@site.get("/fail")
def fail() -> str:
    raise KeyError
