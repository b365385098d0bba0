"""A request that tells the host which of its parts a route uses; see wit/usage.wit."""

from wit_world.imports.vnode.host_v0_1 import usage

from ..web import Request, cookie_in


class SentRequest(Request):
    """Its headers may be given as in wit/text.wit, and are then decoded only if they are used."""

    __slots__ = ("_client", "_headers")

    @property
    def headers(self) -> list[tuple[str, str]]:
        usage.note_headers()
        return self._pairs()

    @headers.setter
    def headers(self, headers: list[tuple[str, str]] | str) -> None:
        self._headers = headers

    @property
    def client(self) -> str:
        usage.note_client()
        return self._client

    @client.setter
    def client(self, client: str) -> None:
        self._client = client

    def header(self, name: str) -> str | None:
        name = name.lower()
        # The bindings would trap on a lone surrogate.
        usage.note_header(name.encode(errors="replace").decode())
        return next((value for one, value in self._pairs() if one.lower() == name), None)

    def cookie(self, name: str) -> str | None:
        usage.note_header("cookie")
        return cookie_in(self._pairs(), name)

    def _pairs(self) -> list[tuple[str, str]]:
        if isinstance(self._headers, str):
            lines = (line.partition(":") for line in self._headers.split("\n")[1:])
            self._headers = [(name, value) for name, _, value in lines]
        return self._headers
