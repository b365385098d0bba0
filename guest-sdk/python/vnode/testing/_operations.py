"""Simulates the fetches, bodies and sleeps of one procedure; see wit/operations.wit.

An operation is a generator that yields whenever it must wait, with the time at which it can go on
if it knows one.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from math import inf
from typing import TypeAlias, TypeVar

from .. import _json, _multipart
from .._operations import UPLOAD_ID, WHOLE_BYTES_MAX, Begun
from .._resp import resp, resp_error
from .._runtime import HttpRequest
from .._values import Error, Reply, encode, milliseconds
from ..web import Response
from ._files import FileStore
from ._limits import at_most
from ._log import Logged
from ._transport import batches, for_guest, next_hop

T = TypeVar("T")
Waiting: TypeAlias = Generator[float, None, T]

_CHUNK_BYTES_MAX, _BODIES_MAX, _OPEN_MAX, _MOVES_MAX = 64 << 10, 256, 4096, 500_000
_TIMEOUT_MS, _TIMEOUT_MS_MAX = 300_000, 900_000
_REDIRECTS_MAX, _BATCH_BYTES_MAX = 20, 1 << 30


@dataclass
class Chunked:
    """An endpoint's response that arrives in pieces, among which a `timedelta` is a pause.

    A generator of pieces can raise `FetchFailed` to break the response.
    """

    pieces: Iterable[bytes | str | timedelta]
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)


Endpoint: TypeAlias = Callable[[HttpRequest], Response | Chunked]


@dataclass
class Client:
    """The client of a route, or the step that runs a procedure."""

    leaves_after: int | None = None
    """A number of bytes of a streamed response."""
    upload: bytes | None = None
    head: Response | None = None
    received: bytearray = field(default_factory=bytearray)
    has_all: bool = False
    step: Logged | None = None

    @property
    def has_left(self) -> bool:
        return self.leaves_after is not None and len(self.received) >= self.leaves_after


@dataclass
class _Body:
    source: Iterator[bytes | str | timedelta] | None
    """What follows `chunks`; None while the procedure may write more."""
    chunks: deque[bytes] = field(default_factory=deque)
    paused_until: int = 0
    deadline: float = inf
    bytes_left: float = inf
    needs_client: bool = False
    chunk_bytes: int = _CHUNK_BYTES_MAX

    def push(self, data: bytes) -> None:
        self.bytes_left -= len(data)
        if self.bytes_left < 0:
            raise Error("the response is longer than its limit", "FETCHTOOBIG")
        starts = range(0, len(data), self.chunk_bytes)
        self.chunks += (data[at : at + self.chunk_bytes] for at in starts)


def _aborted() -> Error:
    return Error("the operation was aborted, or its body or its client is gone", "ABORTED")


class OpenList:
    """The open operations and calls of one procedure."""

    def __init__(
        self, endpoint: Endpoint, now_ms: Callable[[], int], client: Client, files: FileStore
    ) -> None:
        self.due_ms = inf
        """When an entry can go on, as of the last `poll`."""
        self._endpoint, self._now_ms, self._client = endpoint, now_ms, client
        self._entries: list[Waiting[Reply]] = []
        self._aborted: set[int] = set()
        self._bodies: dict[int, _Body] = {}
        self._files = files
        self._forms: dict[int, tuple[list[tuple[dict[str, str], str]], int]] = {}
        """By body, the remaining parts of a form and the id of its last one."""
        self._moves = 0
        if client.upload is not None:
            self._bodies[UPLOAD_ID] = _Body(iter([client.upload]))

    def add(self, operations: Iterable[Begun], calls: Iterable[Waiting[Reply]]) -> None:
        self._entries += [*map(self._run, operations), *calls]
        at_most("the number of open calls", len(self._entries), _OPEN_MAX)

    def poll(self) -> list[bytes]:
        """A result for each entry, which is empty if that cannot end now."""
        results, moves = dict.fromkeys(self._entries, b""), None
        while moves != self._moves:
            moves, self.due_ms = self._moves, inf
            for entry in self._entries:
                results[entry] = results[entry] or self._step(entry)
        self._entries = [entry for entry, result in results.items() if not result]
        return list(results.values())

    def _step(self, entry: Waiting[Reply]) -> bytes:
        try:
            self.due_ms = min(self.due_ms, next(entry))
            return b""
        except StopIteration as stop:
            result = resp(stop.value)
        except Error as error:
            result = resp_error(error)
        self._count_move()
        return result

    def _count_move(self) -> None:
        """Notes progress, which may let other entries go on."""
        self._moves += 1
        if self._moves > _MOVES_MAX:
            raise AssertionError("a stream does not end; pass disconnect_after to the request")

    def _run(self, operation: Begun) -> Waiting[Reply]:
        steps = self._perform(operation)
        try:
            while operation.id not in self._aborted:
                yield next(steps)
            raise _aborted()
        except StopIteration as stop:
            reply: Reply = stop.value
            return reply
        except Error:
            for name in operation.options.keys() & {"body", "from", "to"}:
                self._bodies.pop(operation.options[name], None)
            raise

    def _perform(self, operation: Begun) -> Waiting[Reply]:
        id, name, options, data = operation
        match name:
            case "fetch":
                return (yield from self._fetch(operation))
            case "read" if options.get("all"):
                return (yield from self._read_all(options["body"], WHOLE_BYTES_MAX))
            case "read":
                return (yield from self._read(options["body"]))
            case "open":
                self._insert(id, _Body(None))
            case "write":
                yield from self._write(options["body"], data)
            case "pipe":
                while chunk := (yield from self._read(options["from"])):
                    yield from self._write(options["to"], chunk)
            case "close":
                self._body(options["body"]).source = iter(())
            case "respond":
                self._client.head = Response(b"", options["status"], options["headers"])
                yield from self._respond(options["body"])
            case "sleep":
                end_ms = self._now_ms() + options["ms"]
                while self._now_ms() < end_ms:
                    yield end_ms
                return self._now_ms()
            case "answer":
                pass
            case "attempt":
                return 1 + (self._client.step.attempts if self._client.step else 0)
            case "disconnected":
                while not self._client.has_left:
                    yield inf
            case "abort":
                self._aborted.add(options["id"])
                self._bodies.pop(options["id"], None)
            case "part":
                return (yield from self._next_part(id, **options))
            case _ if name.startswith("file-"):
                if "body" in options:
                    data = yield from self._read_all(options["body"], inf)
                return self._opened(id, *self._files.perform(name, options, data, self._now_ms()))
            case _:
                raise Error(f"the operation {name} is unknown")
        return None

    def _fetch(self, operation: Begun) -> Waiting[str]:
        id, _, options, data = operation
        method, url, headers = options["method"], options["url"], dict(options["headers"])
        if method in ("GET", "HEAD") and (data or "body" in options):
            raise Error(f"a {method} request cannot have a body")
        body = _Body(None, needs_client=headers.get("vnode-keepalive") != "true")
        timeout_ms = min(int(headers.get("vnode-timeout-ms", _TIMEOUT_MS)), _TIMEOUT_MS_MAX)
        body.deadline = self._now_ms() + timeout_ms
        body.bytes_left = float(headers.get("vnode-response-bytes", inf))
        if "body" in options:
            data = yield from self._read_all(options["body"], inf)
        self._check(body)
        request = HttpRequest(method, url, headers, data)
        answer, url, received = self._exchange(request, is_streamed="body" in options)
        body.source = iter(answer.pieces if isinstance(answer, Chunked) else [answer.body])
        self._insert(id, body)
        if "vnode-batched" in headers:
            body.source = batches(body.source, dict(received).get("content-type", ""))
            body.chunk_bytes = _BATCH_BYTES_MAX
        return _json.dumps({"status": answer.status, "url": url, "headers": received})

    def _exchange(
        self, request: HttpRequest, *, is_streamed: bool
    ) -> tuple[Response | Chunked, str, list[tuple[str, str]]]:
        """The answer, the URL and the response's headers of a request's last hop."""
        for _ in range(_REDIRECTS_MAX + 1):
            answer = self._endpoint(request)
            pairs = for_guest(
                answer.headers.items() if isinstance(answer, Chunked) else answer.headers
            )
            following = next_hop(request, answer.status, dict(pairs).get("location"))
            if not following or request.headers.get("vnode-redirect") == "manual":
                return answer, request.url, pairs
            if is_streamed and following.method != "GET":
                break
            request = following
        raise Error("the request cannot follow its redirect", "FETCHFAILED")

    def _next_part(self, id: int, body: int, content_type: str) -> Waiting[str]:
        if body not in self._forms:
            text = (yield from self._read_all(body, inf)).decode(errors="surrogateescape")
            self._forms[body] = _multipart.parts(content_type, text), id
        parts, last = self._forms[body]
        self._bodies.pop(last, None)
        self._forms[body] = parts[1:], id
        if not parts:
            return "null"
        head = {key: parts[0][0].get(key) for key in ("name", "filename", "type")}
        return self._opened(id, head, parts[0][1].encode(errors="surrogateescape"))

    def _opened(self, id: int, result: object, content: bytes | None) -> str:
        if content is not None:
            self._insert(id, _Body(iter([content])))
        return _json.dumps(result)

    def _respond(self, id: int) -> Waiting[None]:
        while not self._client.has_left:
            if (chunk := (yield from self._read(id))) is None:
                self._client.has_all = True
                return
            self._client.received += chunk
        raise _aborted()

    def _insert(self, id: int, body: _Body) -> None:
        at_most("the number of open bodies", len(self._bodies) + 1, _BODIES_MAX)
        self._bodies[id] = body

    def _body(self, id: int) -> _Body:
        if id not in self._bodies:
            raise _aborted()
        self._check(self._bodies[id])
        return self._bodies[id]

    def _check(self, body: _Body) -> None:
        if body.needs_client and self._client.has_left:
            raise _aborted()
        if self._now_ms() >= body.deadline:
            raise Error("the response has not ended within its time limit", "FETCHTIMEOUT")

    def _read(self, id: int) -> Waiting[bytes | None]:
        while not (body := self._body(id)).chunks:
            if body.source is None:
                yield inf
            elif self._now_ms() < body.paused_until:
                yield min(body.paused_until, body.deadline)
            elif (piece := next(body.source, None)) is None:
                del self._bodies[id]
                return None
            elif isinstance(piece, timedelta):
                body.paused_until = self._now_ms() + milliseconds("a pause", piece)
            else:
                body.push(encode(piece))
        self._count_move()
        return body.chunks.popleft()

    def _read_all(self, id: int, bytes_max: float) -> Waiting[bytes]:
        whole = bytearray()
        while chunk := (yield from self._read(id)):
            whole += chunk
            if len(whole) > bytes_max:
                raise Error(f"the body is longer than {bytes_max} bytes", "TOOBIG")
        return bytes(whole)

    def _write(self, id: int, data: bytes) -> Waiting[None]:
        while self._body(id).chunks:
            yield inf
        self._body(id).push(data)
        self._count_move()
