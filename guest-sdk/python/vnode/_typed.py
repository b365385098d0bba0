"""The typed interface: one command per call, with access to the host's imports.

This imports the bindings that componentize-py generates, so it loads only in a component.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

from componentize_py_types import Err
from wit_world.imports import config
from wit_world.imports.vnode.host_v0_1 import caller, effects, expiry, log, ranges, store, types

from . import _runtime
from ._command import Command
from ._failure import as_error
from ._runtime import IDLE, Bounds, Call, Context, HttpRequest, Level, Lifetime, Row
from ._values import INT_MAX, INT_MIN, Error, Reply, Status, Verbatim, not_a_reply

# A component has these only if its guest imports the SDK's modules that call them.
with suppress(ImportError):
    from wit_world.imports.vnode.host_v0_1 import outbound
with suppress(ImportError):
    from wit_world.imports.vnode.host_v0_1 import request as request_context
with suppress(ImportError):
    from . import _typed_tables as tables
try:
    from wit_world.imports.vnode.host_v0_1.usage import note_context as _note_context
except ImportError:

    def _note_context() -> None:
        """Only an application has the interface `usage`."""


if TYPE_CHECKING:
    from .table._definition import Definition

Ts = TypeVarTuple("Ts")
T = TypeVar("T")


def handle(command: Command, request: types.Command) -> list[types.Node]:
    _runtime.transaction = Transaction(request.context.now_ms, request.context.seed)
    try:
        reply = command.run(request.args)
        if type(reply) is int and INT_MIN <= reply <= INT_MAX:
            return [types.Node_Integer(reply)]
        return list(_nodes(reply))
    except BaseException as exception:
        error = as_error(exception)
        raise Err(types.Error(str(error.code), str(error.message))) from None
    finally:
        _runtime.transaction = IDLE


def read_config(key: str) -> str | None:
    return config.get(key)


def write_log(level: Level, message: str) -> None:
    log.write(log.Level[level.upper()], message)


def _host(function: Callable[[*Ts], T], *args: *Ts) -> T:
    """Calls an import, and raises its failure as an `Error`."""
    try:
        return function(*args)
    except Err as refusal:
        raise Error(refusal.value.message, refusal.value.code) from None


class Transaction:
    """The running command. The host must learn of each use of its context; see wit/usage.wit."""

    def __init__(self, now_ms: int | str, seed: int | str) -> None:
        self._now_ms, self._seed = now_ms, seed

    @property
    def now_ms(self) -> int:
        _note_context()
        return int(self._now_ms)

    @property
    def seed(self) -> int:
        _note_context()
        return int(self._seed)

    def get(self, key: bytes) -> bytes | None:
        return _host(store.get, key)

    def put(self, key: bytes, value: bytes, lifetime: Lifetime) -> None:
        if lifetime is None:
            _host(store.put, key, value)
        elif lifetime == "unchanged":
            _host(expiry.put, key, value, expiry.Lifetime_Unchanged())
        else:
            _host(expiry.put, key, value, expiry.Lifetime_Until(lifetime))

    def delete(self, key: bytes) -> bool:
        return _host(store.delete, key)

    def extended(self) -> "Transaction":
        return self

    def context(self) -> Context:
        return request_context

    def private_prefix(self, key: bytes) -> bytes:
        return _host(ranges.private_prefix, key)

    def deadline(self, key: bytes) -> int | None:
        return _host(expiry.deadline, key)

    def read_range(self, bounds: Bounds, with_values: bool) -> list[Row]:
        projection = store.Projection.ROWS if with_values else store.Projection.KEYS
        rest: ranges.Range | None = _range(bounds)
        rows: list[Row] = []
        while rest and len(rows) < bounds.limit:
            page = _host(ranges.read, rest, bounds.limit - len(rows), projection)
            rows += (Row(row.key, row.value) for row in page.rows)
            rest = page.rest
        return rows

    def delete_range(self, bounds: Bounds) -> int:
        rest: ranges.Range | None = _range(bounds)
        deleted = 0
        while rest and deleted < bounds.limit:
            count, rest = _host(ranges.delete, rest, bounds.limit - deleted)
            deleted += count
        return deleted

    def set_timer(self, name: bytes, due_ms: int, every_ms: int | None, run: Call) -> None:
        _host(effects.set_timer, name, due_ms, every_ms, _invocation(run))

    def cancel_timer(self, name: bytes) -> None:
        _host(effects.cancel_timer, name)

    def send(self, service: str | None, run: Call) -> None:
        _host(effects.send, service, _invocation(run))

    def call_http(self, request: HttpRequest, on_response: Call | None) -> None:
        then = None if on_response is None else _invocation(on_response)
        _host(effects.call_http, _http(request), then)

    def start_http(self, name: bytes, request: HttpRequest, on_end: Call) -> None:
        _host(outbound.start, name, _http(request), _invocation(on_end))

    def cancel_http(self, name: bytes) -> None:
        _host(outbound.cancel, name)

    def publish(self, channel: bytes, message: bytes) -> None:
        _host(effects.publish, channel, message)

    def wait(self, timeout_ms: int) -> None:
        _host(effects.wait, timeout_ms)

    def caller(self) -> str | None:
        user: str | None = caller.name()
        return user

    def open_table(self, entity: bytes, table: "Definition[Any]") -> "tables.HostTable":
        return tables.HostTable(entity, table)

    def repair_tables(
        self, entity: bytes, listed: "list[Definition[Any]]", cursor: str, mode: str
    ) -> str:
        return tables.repair(entity, listed, cursor, mode)


def _range(bounds: Bounds) -> ranges.Range:
    return ranges.Range(bounds.prefix, bounds.start, bounds.end, bounds.reverse)


def _invocation(call: Call) -> effects.Invocation:
    return effects.Invocation(call.name, call.args)


def _http(request: HttpRequest) -> effects.HttpRequest:
    headers = list(request.headers.items())
    return effects.HttpRequest(request.method, request.url, headers, request.body)


def _nodes(value: Reply) -> Iterator[types.Node]:
    """Flattens a reply into nodes in pre-order."""
    if isinstance(value, bytes):
        yield types.Node_Bulk(value)
    elif isinstance(value, Status):
        yield types.Node_Simple(value)
    elif isinstance(value, str):
        yield types.Node_Bulk(value.encode())
    elif value is None:
        yield types.Node_Nil()
    elif isinstance(value, bool):
        yield types.Node_Boolean(value)
    elif isinstance(value, int):
        fits = INT_MIN <= value <= INT_MAX
        yield types.Node_Integer(value) if fits else types.Node_BigNumber(str(value))
    elif isinstance(value, float):
        yield types.Node_Double(value)
    elif isinstance(value, (list, tuple)):
        yield types.Node_Array(len(value))
        for item in value:
            yield from _nodes(item)
    elif isinstance(value, dict):
        yield types.Node_Map(len(value))
        for key, item in value.items():
            yield from _nodes(key)
            yield from _nodes(item)
    elif isinstance(value, Verbatim):
        yield types.Node_Verbatim(("txt", value.text))
    else:
        raise not_a_reply(value)
