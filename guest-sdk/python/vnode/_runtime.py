"""The SDK's backend interface, implemented for the host's two interfaces and the test kit."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, NamedTuple, NoReturn, Protocol, TypeAlias

from ._values import Data, encode

Lifetime: TypeAlias = int | Literal["unchanged"] | None
Level: TypeAlias = Literal["error", "warn", "info", "debug"]


class Row(NamedTuple):
    """One key and its value."""

    key: bytes
    value: bytes


class Call:
    """A command to run later, given as its function or its name, with its arguments."""

    def __init__(self, command: Callable[..., object] | str, *args: Data) -> None:
        self.name = command.upper() if isinstance(command, str) else command_name(command)
        self.args = [encode(arg) for arg in args]


@dataclass(frozen=True)
class HttpRequest:
    """The arguments of `effects.call_http`."""

    method: str
    url: str
    headers: dict[str, str]
    body: bytes


@dataclass(frozen=True)
class Bounds:
    prefix: bytes
    start: bytes | None
    end: bytes | None
    reverse: bool
    limit: int


class Transaction(Protocol):
    """The host operations available to the running command."""

    now_ms: int
    seed: int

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
    def publish(self, channel: bytes, message: bytes) -> None: ...
    def wait(self, timeout_ms: int) -> None: ...
    def caller(self) -> str | None: ...


def _outside(*_: object) -> NoReturn:
    raise RuntimeError("this works only while a command runs; in a test, use TestNode.call")


class _Idle:
    now_ms = seed = 0
    get = put = delete = extended = _outside


IDLE: Transaction = _Idle()

# The backend sets these before it runs a command.
transaction: Transaction = IDLE
read_config: Callable[[str], str | None] = _outside
write_log: Callable[[Level, str], None] = print


def now_ms() -> int:
    """The time of the running command, in milliseconds since 1970."""
    if transaction is IDLE:
        _outside()
    return transaction.now_ms


def caller() -> str | None:
    """The user who sent the running command. None without users, and for timers and messages."""
    return transaction.extended().caller()


def command_name(function: Callable[..., object]) -> str:
    """`del_` is `DEL`: a trailing underscore avoids Python's own names."""
    return function.__name__.removesuffix("_").upper()
