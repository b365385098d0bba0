"""What a host does between a guest and its endpoints: headers, redirects and batches."""

import re
from collections.abc import Iterable, Iterator
from datetime import timedelta
from urllib.parse import urldefrag, urljoin, urlsplit

from .._runtime import HttpRequest, is_instruction
from .._values import encode

_CREDENTIAL = re.compile("vnode-secret-.*|(proxy-)?authorization|cookie")
_EVENT_END = re.compile(rb"\n\r?\n|\r\r")
_UNFINISHED = re.compile(rb"([\xc0-\xff]|[\xe0-\xff][\x80-\xbf]|[\xf0-\xff][\x80-\xbf]{2})\Z")


def for_guest(headers: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
    """The headers of a client or an endpoint, as a host passes them on."""
    return [(name.lower(), value) for name, value in headers if not is_instruction(name)]


def next_hop(last: HttpRequest, status: int, location: str | None) -> HttpRequest | None:
    """The request that follows, if this response is a redirect."""
    if location is None or status not in (301, 302, 303, 307, 308):
        return None
    url = urldefrag(urljoin(last.url, location)).url
    is_foreign = urlsplit(url)[:2] != urlsplit(last.url)[:2]
    is_get = last.method != "HEAD" if status == 303 else status < 303 and last.method == "POST"
    headers = {
        name: value
        for name, value in last.headers.items()
        if not (is_foreign and _CREDENTIAL.fullmatch(name))
        and not (is_get and name.startswith("content-"))
    }
    return HttpRequest("GET" if is_get else last.method, url, headers, b"" if is_get else last.body)


def batches(pieces: Iterable[bytes | str | timedelta], kind: str) -> Iterator[bytes | timedelta]:
    """Moves the end of each piece back to that of a character, or of an event."""
    rest = b""
    for piece in pieces:
        if isinstance(piece, timedelta):
            yield piece
            continue
        rest += encode(piece)
        if kind.startswith("text/event-stream"):
            end = max((one.end() for one in _EVENT_END.finditer(rest)), default=0)
        else:
            end = len(_UNFINISHED.sub(b"", rest))
        yield rest[:end]
        rest = rest[end:]
    yield rest
