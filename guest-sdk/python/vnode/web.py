"""The requests and responses of routes."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Self, TypeVar, overload
from urllib.parse import parse_qsl, unquote

from . import _json, _multipart
from ._codecs import Mismatch
from ._hints import codec_of
from ._values import Invalid

__all__ = ["Request", "Response"]

T = TypeVar("T")


class _Head:
    headers: list[tuple[str, str]]

    def header(self, name: str) -> str | None:
        """The value of the first header with this name, in any case."""
        name = name.lower()
        return next((value for one, value in self.headers if one.lower() == name), None)


class _Message(_Head):
    body: bytes

    @property
    def text(self) -> str:
        """The body as text, in which U+FFFD replaces what is not UTF-8."""
        return self.body.decode(errors="replace")

    @overload
    def decode(self, kind: type[T]) -> T: ...
    @overload
    def decode(self, kind: object = ...) -> Any: ...
    def decode(self, kind: object = Any) -> Any:
        """The body, decoded from JSON as this type. Raises `Invalid` if it is not one."""
        try:
            return codec_of(kind).load(_json.loads(self.body))
        except ValueError as why:
            raise Invalid(f"the body is invalid: {why}") from None


@dataclass
class Request(_Message):
    """A request that has matched a route."""

    method: str
    """It is `GET` for a `HEAD` request."""
    path: str
    """As the client sent it, including the service's mount."""
    params: dict[str, str] = field(default_factory=dict)
    """The decoded value of each `{name}` of the route."""
    query_string: str = ""
    headers: list[tuple[str, str]] = field(default_factory=list)
    body: bytes = b""
    """Exactly as it was sent."""
    client: str = "127.0.0.1"
    """The client's IP address."""

    @property
    def query(self) -> dict[str, str]:
        """The decoded query string. Of a repeated name, the last value counts."""
        return dict(parse_qsl(self.query_string, keep_blank_values=True))

    @property
    def form(self) -> dict[str, str]:
        """The body, decoded from an HTML form or a `FormData`, without its files."""
        return dict(self._form_fields())

    def form_values(self, name: str) -> list[str]:
        """Every value of a name in the form, such as the ticked boxes of a group."""
        return [value for one, value in self._form_fields() if one == name]

    def _form_fields(self) -> list[tuple[str, str]]:
        kind = self.header("content-type") or ""
        if kind.lower().startswith("multipart/form-data"):
            return _multipart.fields(kind, self.text)
        return parse_qsl(self.text, keep_blank_values=True)

    def cookie(self, name: str) -> str | None:
        """The value of a cookie, as `Response.with_cookie` has set it."""
        return cookie_in(self.headers, name)


def cookie_in(headers: list[tuple[str, str]], name: str) -> str | None:
    lines = (line for header, line in headers if header.lower() == "cookie")
    pairs = (pair.strip().partition("=") for line in lines for pair in line.split(";"))
    return next((unquote(value) for one, _, value in pairs if one == name), None)


class Response(_Message):
    """An HTTP response. If one of its headers is invalid, the client gets status 500 instead."""

    def __init__(
        self,
        body: bytes | str = b"",
        status: int = 200,
        headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
    ) -> None:
        if not isinstance(body, (bytes, str)):
            raise TypeError(f"a body is bytes or str, not {type(body).__name__}; see Response.json")
        if not isinstance(status, int) or not 200 <= status <= 599:
            raise ValueError(f"a status must be from 200 to 599, not {status!r}")
        self.body = body.encode() if isinstance(body, str) else body
        self.status = status
        self.headers = []
        if headers:
            pairs = headers.items() if isinstance(headers, Mapping) else headers
            self.headers = [(str(name), str(value)) for name, value in pairs]

    @classmethod
    def json(cls, value: object, status: int = 200) -> Self:
        """A response with a value, such as a dataclass, in JSON."""
        try:
            text = _json.dumps(codec_of(Any).dump(value))
        except Mismatch as why:
            raise TypeError(f"cannot encode the response: {why}") from None
        return cls._of_type("application/json", text, status)

    @classmethod
    def plain(cls, text: str, status: int = 200) -> Self:
        """A response with plain text."""
        return cls._of_type("text/plain", text, status)

    @classmethod
    def html(cls, text: str, status: int = 200) -> Self:
        """A response with a page. Escape what users have written with `html.escape`."""
        return cls._of_type("text/html", text, status)

    @classmethod
    def redirect(cls, location: str) -> Self:
        """Status 303, which sends a browser to `location`."""
        return cls(status=303, headers={"location": location})

    @classmethod
    def _of_type(cls, media_type: str, text: str, status: int) -> Self:
        response = cls(text, status, ())
        response.headers.append(("content-type", f"{media_type}; charset=utf-8"))
        return response

    @classmethod
    def _received(cls, status: int, body: bytes, headers: list[tuple[str, str]]) -> Self:
        response = cls(body, headers=headers)
        # An endpoint may answer with a status that a route could not give.
        response.status = status
        return response

    async def _send(self) -> None:
        """Sends a streaming response. Any other is sent by the procedure's last step."""

    def with_header(self, name: str, value: str) -> Self:
        """A copy with one more header."""
        return type(self)(self.body, self.status, [*self.headers, (name, value)])

    def with_cookie(self, name: str, value: str, lifetime: timedelta) -> Self:
        """A copy that sets a cookie to any text, or with a lifetime of zero removes it.

        Scripts cannot read the cookie, and browsers send it only over HTTPS or to localhost.
        """
        safe = "".join(chr(b) if bytes([b]).isalnum() else f"%{b:02X}" for b in value.encode())
        options = f"Max-Age={int(lifetime.total_seconds())}; Path=/; HttpOnly; Secure; SameSite=Lax"
        return self.with_header("set-cookie", f"{name}={safe}; {options}")

    def __repr__(self) -> str:
        return f"<Response {self.status} {self.body[:200]!r}>"
