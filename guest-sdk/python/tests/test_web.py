"""Routes, their requests and responses, and signing in."""

from dataclasses import dataclass
from datetime import timedelta

import pytest

from vnode import Error, identity
from vnode._describe import describe
from vnode.app import App
from vnode.testing import TestNode
from vnode.web import Request, Response

service = App("site", version="1", statuses={"GONE": 410}, files={"/index.html": "<h1>Hi</h1>"})


@dataclass
class Note:
    text: str


@service.put("/notes/{id}", anonymous=True, status=201)
async def save(id: int, body: Note, times: int = 1) -> Note:
    return Note(f"{id} {body.text * times}")


@service.get("/{*rest}", anonymous=True)
async def rest(rest: str, word: str) -> str:
    return f"{rest} {word}"


@service.delete("/errors/{code}", anonymous=True)
async def fail(code: str) -> None:
    if code != "none":
        raise Error("no", code)


@service.post("/login", anonymous=True)
async def login(request: Request) -> Response:
    name = request.form["name"]
    token = await identity.sign_token(name, timedelta(minutes=1), {"role": "cook"})
    return Response.plain(token).with_cookie("name", name, timedelta(days=1))


@service.get("/me")
@service.get("/users/me")
async def me(request: Request) -> Response:
    user = identity.user()
    return Response.json([user.id, user.claims["role"], request.cookie("name")])


@service.procedure("public")
async def whoami() -> str:
    return identity.user().id


@pytest.fixture
def node() -> TestNode:
    return TestNode(service)


def test_parameters_come_from_the_path_the_body_and_the_query(node: TestNode) -> None:
    response = node.request("PUT", "/notes/7?times=2", json=Note("é"))
    assert (response.status, response.text) == (201, '{"text":"7 éé"}')
    assert response.header("Content-Type") == "application/json; charset=utf-8"
    assert node.request("GET", "/a%20b/c?word=x+%221%22").decode(str) == 'a b/c x "1"'


@pytest.mark.parametrize(
    ("method", "target", "body", "status", "message"),
    [
        ("PUT", "/notes/x", '{"text":""}', 404, "no such id"),
        ("PUT", "/notes/1", "{}", 422, "the body is invalid: missing field text"),
        ("PUT", "/notes/1", b"\xff", 422, "the body is invalid"),
        ("PUT", "/notes/1?times=x", '{"text":""}', 422, "expected an integer at times"),
        ("GET", "/a", "", 422, "missing field `word`"),
        ("GET", "/me", "", 401, "sign in first"),
        ("POST", "/nowhere", "", 404, "not found"),
        ("POST", "/_vnode/call/site/whoami", "", 401, "sign in first"),
        ("POST", "/_vnode/call/site/WEB.TEST_WEB.ME", "", 404, "not found"),
        ("DELETE", "/errors/GONE", "", 410, "no"),
        ("DELETE", "/errors/OTHER", "", 400, "no"),
        ("DELETE", "/errors/ERR", "", 500, "no"),
    ],
)
def test_an_error_has_its_status(
    node: TestNode, method: str, target: str, body: str, status: int, message: str
) -> None:
    response = node.request(method, target, body=body)
    assert response.status == status
    assert message in response.decode()["error"]["message"]


def test_a_handler_without_a_result_answers_204(node: TestNode) -> None:
    response = node.request("DELETE", "/errors/none")
    assert (response.status, response.body) == (204, b"")


def test_a_token_signs_in_until_it_expires(node: TestNode) -> None:
    response = node.request("POST", "/login", body="name=Zo%C3%AB+B")
    token, cookie = response.text, response.header("set-cookie") or ""
    assert cookie.startswith("name=Zo%C3%AB%20B; Max-Age=86400; Path=/; HttpOnly")
    headers = {"Cookie": f"a=1; {cookie.partition(';')[0]}"}
    found = node.request("GET", "/users/me", token=token, headers=headers)
    assert found.decode() == ["Zoë B", "cook", "Zoë B"]
    assert node.request("POST", "/_vnode/call/site/whoami", token=token).text == '{"value":"Zoë B"}'
    node.advance(60_000)
    assert node.request("GET", "/me", token=token).status == 401


def test_a_revocation_ends_only_the_earlier_tokens_of_its_user(node: TestNode) -> None:
    tokens = [node.request("POST", "/login", body=f"name={name}").text for name in ("ada", "bob")]
    node.run(identity.revoke_tokens("ada"))
    tokens.append(node.request("POST", "/login", body="name=ada").text)
    assert [node.request("GET", "/me", token=one).status for one in tokens] == [401, 200, 200]
    with pytest.raises(Error, match="empty"):
        node.run(identity.revoke_tokens(""))


def test_a_static_file_is_served(node: TestNode) -> None:
    response = node.request("GET", "/")
    assert (response.text, response.header("content-type")) == ("<h1>Hi</h1>", "text/html")


def test_an_error_page_answers_the_errors_that_have_a_status() -> None:
    app = App("paged", version="1")
    app.delete("/{code}", anonymous=True)(fail)
    app.error_page(lambda error, status: Response.html(error.code, status))
    paged, internal = (TestNode(app).request("DELETE", path) for path in ("/CONFLICT", "/ERR"))
    assert (paged.status, paged.text) == (409, "CONFLICT")
    assert internal.decode()["error"]["code"] == "ERR"


def test_the_routes_of_one_handler_must_agree() -> None:
    app = App("twice", version="1")
    app.delete("/{code}")(fail)
    with pytest.raises(TypeError, match="differ in parameters"):
        app.delete("/other")(fail)


def test_typed_routes_have_signatures() -> None:
    calls, definitions = describe(service)
    note = {"$ref": "#/$defs/Note"}
    times = ("?times", {"type": "integer", "default": 1})
    assert calls["WEB.TEST_WEB.SAVE"] == ([("body", note), times], note)
    assert "WEB.TEST_WEB.ME" not in calls
    assert list(definitions) == ["Note"]


def test_forms_and_queries_are_decoded_however_a_browser_submits_them() -> None:
    app = App("survey", version="1")

    @app.route("CROSS_SITE_POST", "/", anonymous=True)
    async def submit(request: Request, ids: list[int] | None = None, age: int = 7) -> Response:
        return Response.json([request.form_values("a"), ids, age])

    node = TestNode(app)
    response = node.request("POST", "/?ids=1&ids=2&age=", body="a=x&a=y")
    assert response.decode() == [["x", "y"], [1, 2], 7]
    part = '--b\r\nContent-Disposition: form-data; name="a"{}\r\n\r\né\r\n'
    parts = part.format("") + part.format('; filename=""')
    headers = {"content-type": 'multipart/form-data; boundary="b"'}
    assert node.request("POST", "/", body=parts + "--b--", headers=headers).decode()[0] == ["é"]
    assert node.request("POST", "/", body=parts, headers=headers).status == 422


def test_an_error_route_shapes_the_refusals_of_the_host_under_its_path() -> None:
    app = App("shaped", version="1")
    app.get("/api/me")(me)

    @app.route("ERROR", "/api")
    async def refused(status: int, code: str) -> Response:
        return Response.plain(code, status)

    for method, path, status, text in [
        ("GET", "/api/me", 401, "UNAUTHORIZED"),
        ("GET", "/api/none", 404, "NOTFOUND"),
        ("PUT", "/api/me", 405, "INVALID"),
        ("GET", "/none", 404, '{"error"'),
    ]:
        response = TestNode(app).request(method, path)
        assert (response.status, response.text[: len(text)]) == (status, text)
