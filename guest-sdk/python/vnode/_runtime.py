"""The SDK's backend interface, implemented for the host's two interfaces and the test kit."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, NoReturn, Protocol, TypeAlias, TypedDict

from ._unused import mark_used
from ._values import Data, Error, encode, milliseconds, unsigned

if TYPE_CHECKING:
    from .table._backend import StoredTable
    from .table._definition import Definition

Lifetime: TypeAlias = int | Literal["unchanged"] | None
Level: TypeAlias = Literal["error", "warn", "info", "debug"]


class Row(NamedTuple):
    """One key and its value."""

    key: bytes
    value: bytes


class Call:
    """A command to run later, given as its function or its name, with its arguments."""

    service: str | None = None
    """The command's service; None for the caller's own."""

    def __init__(self, command: Callable[..., object] | str, *args: Data) -> None:
        self.name = command.upper() if isinstance(command, str) else command_name(command)
        self.args = [encode(arg) for arg in args]


@dataclass(frozen=True)
class Secret:
    """The value of an HTTP header: `prefix`, and the secret that `host secret set` has stored.

    The host fills it in, so the guest never holds it.
    """

    name: str
    prefix: str = ""


Headers: TypeAlias = Mapping[str, str | Secret]
_OPTIONS = {"batched", "keepalive", "redirect", "response-bytes", "response-headers", "timeout-ms"}


@dataclass(frozen=True)
class HttpRequest:
    """An outgoing request. Its options are among its headers, as in wit/operations.wit."""

    method: str
    url: str
    headers: dict[str, str]
    body: bytes


class RequestOptions(TypedDict, total=False):
    """The options of an effect's or a step's request. They need host 0.1.3 on every node."""

    attempt_timeout: timedelta | None
    """Limits each attempt, to at most 15 minutes. The default is 10 seconds."""
    response_bytes: int | None
    """Limits the response's body, to at most 8 MiB. The default is 1 MiB."""
    response_headers: bool
    """Reports the response's headers. A command gets a third argument: a JSON array of pairs."""
    follow_redirects: bool
    """The default is false."""


def is_instruction(name: str) -> bool:
    """Whether a header of this name instructs the host; see wit/operations.wit."""
    lead, _, option = name.lower().partition("-")
    return lead == "vnode" and (option.startswith("secret-") or option in _OPTIONS)


def http_request(
    method: str,
    url: str,
    headers: Headers | None,
    body: Data,
    *,
    attempt_timeout: timedelta | None = None,
    response_bytes: int | None = None,
    response_headers: bool = False,
    follow_redirects: bool = False,
) -> HttpRequest:
    """Converts the parts of a request. The bindings would trap on a wrong type."""
    texts = {}
    for name, value in (headers or {}).items():
        # The name may come from a user, who must not choose a secret.
        if is_instruction(str(name)):
            raise Error(f"the header {name} is reserved for the host")
        if isinstance(value, Secret):
            texts[f"vnode-secret-{name}"] = f"{value.name} {value.prefix}"
        else:
            texts[str(name)] = str(value)
    if attempt_timeout is not None:
        texts["vnode-timeout-ms"] = str(milliseconds("a timeout", attempt_timeout))
    if response_bytes is not None:
        texts["vnode-response-bytes"] = str(unsigned("response_bytes", response_bytes))
    if response_headers:
        texts["vnode-response-headers"] = "true"
    if follow_redirects:
        texts["vnode-redirect"] = "follow"
    return HttpRequest(str(method), str(url), texts, encode(body))


@dataclass(frozen=True)
class Bounds:
    prefix: bytes
    start: bytes | None
    end: bytes | None
    reverse: bool
    limit: int


class SignedIn(Protocol):
    """A user whose token the host has verified."""

    subject: str
    issuer: str
    is_own: bool
    claims: str


class Context(Protocol):
    """The host's interface `request`."""

    def signed_in_user(self) -> SignedIn | None: ...
    def now_ms(self) -> int: ...
    def random(self) -> int: ...


class Transaction(Protocol):
    """The host operations available to the running command, procedure or workflow."""

    @property
    def now_ms(self) -> int: ...
    @property
    def seed(self) -> int: ...

    def context(self) -> Context: ...
    def get(self, key: bytes) -> bytes | None: ...
    def put(self, key: bytes, value: bytes, lifetime: Lifetime) -> None: ...
    def delete(self, key: bytes) -> bool: ...

    def extended(self) -> "Extended":
        """The host operations that the batch interface lacks."""


class Extended(Protocol):
    def deadline(self, key: bytes) -> int | None: ...
    def read_range(self, bounds: Bounds, with_values: bool) -> list[Row]: ...
    def delete_range(self, bounds: Bounds) -> int: ...
    def set_timer(self, name: bytes, due_ms: int, every_ms: int | None, run: Call) -> None: ...
    def cancel_timer(self, name: bytes) -> None: ...
    def send(self, service: str | None, run: Call) -> None: ...
    def call_http(self, request: HttpRequest, on_response: Call | None) -> None: ...
    def start_http(self, name: bytes, request: HttpRequest, on_end: Call) -> None: ...
    def cancel_http(self, name: bytes) -> None: ...
    def private_prefix(self, key: bytes) -> bytes: ...
    def publish(self, channel: bytes, message: bytes) -> None: ...
    def wait(self, timeout_ms: int) -> None: ...
    def caller(self) -> str | None: ...
    def open_table(self, entity: bytes, table: "Definition[Any]") -> "StoredTable": ...
    def repair_tables(
        self, entity: bytes, listed: "list[Definition[Any]]", cursor: str, mode: str
    ) -> str: ...


def _outside(*_: object) -> NoReturn:
    raise RuntimeError("this works only while a command runs; in a test, use TestNode.call")


class _Idle:
    now_ms = seed = 0
    get = put = delete = extended = context = _outside


IDLE: Transaction = _Idle()

# The backend sets these before it runs a command.
transaction: Transaction = IDLE
read_config: Callable[[str], str | None] = _outside
write_log: Callable[[Level, str], None] = print
index_name: Callable[[str, str], str] = "{}.{}".format
"""The name under which this version stores an index, given its table and its own name."""


def now_ms() -> int:
    """When the command or procedure began, in milliseconds since 1970.

    In a procedure, it advances when a fetch or a sleep ends. In a workflow, it is the time at which
    its last step finished.
    """
    if transaction is IDLE:
        _outside()
    return transaction.now_ms


def caller() -> str | None:
    """The user who sent the running command. None without users, and for timers and messages."""
    return transaction.extended().caller()


def checked_call(run: Call) -> Call:
    if not isinstance(run, Call):
        raise TypeError(f"expected Call(command, *args), not {type(run).__name__}")
    mark_used(run)
    return run


def command_name(function: Callable[..., object]) -> str:
    """`del_` is `DEL`: a trailing underscore avoids Python's own names."""
    return function.__name__.removesuffix("_").upper()
