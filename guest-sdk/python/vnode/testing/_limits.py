"""The host's limits on commands and their effects."""

import re
from dataclasses import dataclass

from .._resp import resp
from .._runtime import Call, HttpRequest
from .._values import Error, Reply

_METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE")
_RESERVED = "connection|content-length|expect|host|idempotency-key|transfer-encoding|upgrade"
_HEADER_NAME = re.compile(rf"(?!({_RESERVED})$)[\w.-]+", re.ASCII | re.IGNORECASE)


@dataclass(frozen=True, kw_only=True)
class Limits:
    """The limits of a simulated host, with the names and the defaults of its settings."""

    key_bytes_max: int = 4096
    value_bytes_max: int = 1 << 20
    args_max: int = 1024
    reply_bytes_max: int = 4 << 20
    host_calls_max: int = 10_000

    def _check_key(self, key: bytes) -> None:
        at_most("a key or name (key_bytes_max)", len(key), self.key_bytes_max)

    def _check_value(self, size: int) -> None:
        at_most("a value or call (value_bytes_max)", size, self.value_bytes_max)

    def _check_reply(self, reply: Reply) -> None:
        at_most("the reply (reply_bytes_max)", len(resp(reply)), self.reply_bytes_max)

    def _check_args(self, args: list[bytes]) -> None:
        at_most("the number of arguments (args_max)", len(args) + 1, self.args_max)
        self._check_value(max(map(len, args), default=0))


def at_most(what: str, size: int, limit: int) -> None:
    if size > limit:
        raise Error(f"{what} is too large: {size}, but the limit is {limit}", "TOOBIG")


def size_of_call(call: Call) -> int:
    return len(call.name) + sum(len(arg) + 1 for arg in call.args)


def check_request(request: HttpRequest) -> int:
    """Fails unless a host can send the request. Returns its size."""
    if not re.fullmatch("https?://[!-~]+", request.url):
        raise Error(f"{request.url!r} is not an HTTP URL in ASCII without spaces")
    if request.method not in _METHODS:
        raise Error(f"the method must be one of {', '.join(_METHODS)}")
    if request.body and not request.method.startswith("P"):
        raise Error("only POST, PUT and PATCH requests may have a body")
    size = len(request.url) + len(request.body)
    for name, value in request.headers.items():
        sent = name.removeprefix("vnode-secret-")
        if not (_HEADER_NAME.fullmatch(sent) and re.fullmatch("[ -~]*", value)):
            raise Error(f"the header {name} is malformed, or is reserved for the host")
        size += len(name) + len(value)
    return size
