"""The kit and a node give the same answers."""

import json

import pytest
from conftest import Send

LINE = {"item": "tea", "count": 1}
ANSWERS = {
    "/use/zoneinfo": "2024-07-01 14:00:00+02:00",
    "/use/dateutil": "2024-07-01 17:30:00+05:30",
    "/use/codecs": "['80', 'efbbbfe282ac', 'a2e3']",
    "/use/idna": "b'xn--bcher-kva.example'",
    "/use/uuid": "886313e1-3b8a-5372-9b90-0c9aee199e5d",
    "/use/zipfile": "['a.txt']",
    "/use/email": "Subject: tea\n\nhot",
    "/use/import": '<?xml version="1.0" ?><a/>',
    "/use/metadata": "26.2.0",
    "/use/markdown": '<h1 id="tea">Tea</h1>',
    "/use/jinja": "<p>&lt;tea&gt;</p>",
    "/use/glob": "['page.html']",
    "/use/yaml": "{'a': [1, 2]}",
    "/use/attrs": "Point(x=3)",
    "/use/room": "24",
    "/use/lock": "RuntimeError",
    "/use/socket": "PermissionError",
    "/use/thread": "RuntimeError",
    "/use/write": "PermissionError",
    "/httpx": ["a=b+c", "ab", "unpacked", "Bearer sesame", "nobody", "ReadTimeout", "NoneType"],
    "/api/quote": "7.90",
    "/openai/parse": [LINE, LINE],
    "/openai/responses": ["tea", "response.output_text.delta", "response.completed"],
}


@pytest.mark.parametrize("path", ANSWERS)
def test_a_library_gives_its_usual_answer(send: Send, path: str) -> None:
    status, text = send("GET", path, None)
    assert (status, json.loads(text)) == (200, ANSWERS[path])


def test_openai_streams(send: Send) -> None:
    assert send("GET", "/openai/stream", None) == (200, "one;two;three;")


def test_pydantic_checks_parameters_and_writes_results(send: Send) -> None:
    order = {"lines": [{"item": "tea"}], "shop": "https://A.example", "due": "2024-07-01T12:00Z"}
    expected = {"lines": [LINE], "shop": "https://a.example/", "due": "2024-07-03T12:00:00Z"}
    assert json.loads(send("POST", "/orders?days=2", order)[1]) == expected
    assert "less than or equal to 7" in send("POST", "/orders?days=8", order)[1]
    status, text = send("POST", "/orders", order | {"lines": [LINE | {"count": 0}]})
    assert status == 422
    assert "greater than 0 at lines[0].count" in text


def test_fastapi_runs_plain_handlers_and_describes_them(send: Send) -> None:
    status, text = send("POST", "/api/lines/tea", {"item": "tea"})
    assert (status, json.loads(text)) == (201, {"line": LINE, "percent": 10})
    assert send("POST", "/api/lines/milk", LINE) == (404, '{"detail":"no such shop"}')
    status, text = send("POST", "/api/lines/tea", LINE | {"count": 0})
    assert (status, json.loads(text)["detail"][0]["loc"]) == (422, ["body", "count"])
    schema = json.loads(send("GET", "/api/openapi.json", None)[1])
    assert (schema["servers"], [*schema["paths"]]) == (
        [{"url": "/api"}],
        ["/lines/{shop}", "/quote"],
    )


def test_checkout_asks_for_a_quote(checkout: Send) -> None:
    cart = {"item": "tea", "quantity": 2, "currency": "EUR"}
    assert checkout("POST", "/quotes", cart) == (200, '{"total":"7.90","currency":"EUR"}')
    assert checkout("POST", "/quotes", cart | {"currency": "euros"})[0] == 422
