"""The entry point for componentize-py: exports the `service` of `src/app.py`.

The top level runs at build time, and every instance starts from a snapshot of the result.
"""

import gc
from importlib import import_module

from componentize_py_types import Err
from wit_world import exports
from wit_world.exports import service as wit_service
from wit_world.exports import vnode as wit
from wit_world.imports import types

import vnode
from vnode import _ambient, _batch, _runtime, _typed
from vnode._command import Command


def _load() -> vnode.Service:
    # The standard library imports these on first use, which is too late: a component has no files.
    for module in ("_strptime", "encodings.idna"):
        import_module(module)
    _ambient.install()
    found = getattr(import_module("app"), "service", None)
    if not isinstance(found, vnode.Service):
        raise TypeError('src/app.py must define `service = Service("name", version="0.1.0")`')
    # The host's imports cannot be called at build time, so the app loads without them.
    _runtime.read_config, _runtime.write_log = _typed.read_config, _typed.write_log
    return found


def _spec(command: Command) -> wit.CommandSpec:
    return wit.CommandSpec(
        name=command.name,
        summary=command.summary,
        syntax=command.syntax,
        arity=command.arity,
        kind=wit.CommandKind[command.kind.upper()],
        keys=wit.KeyRange(*command.keys, prefix="") if command.keys else None,
        blind=command.blind,
        aggregate=wit.Aggregate[(command.aggregate or "single").upper().replace("-", "_")],
        n=None,
        r=None,
        w=None,
    )


_service = _load()
_commands = list(_service.commands.values())
_descriptor = wit.Descriptor(
    name=_service.name,
    version=_service.version,
    schema_reads_from=1,
    schema_writes=1,
    merge=wit.MergePolicy.LAST_WRITE,
    commands=[_spec(command) for command in _commands],
    n=None,
    r=None,
    w=None,
)


class Vnode(exports.Vnode):
    def describe(self) -> wit.Descriptor:
        return _descriptor

    def init(self, identity: wit.Identity) -> None:
        pass

    def handle(self, command: types.Command) -> list[types.Node]:
        return _typed.handle(_service.commands[command.name], command)

    def handle_coverage(self, command: types.Command, cursor: bytes | None) -> wit.CoveragePage:
        raise Err(types.Error("ERR", "this guest has no coverage commands"))

    def merge(self, key: bytes, values: list[bytes]) -> bytes:
        return values[0]


class Batch(exports.Batch):
    def serves_any(self) -> bool:
        return True

    def handle_batch(self, frames: bytes) -> bytes:
        return _batch.handle(_commands, frames)


class Service(exports.Service):
    def default_consistency(self) -> wit_service.Consistency:
        return wit_service.Consistency[_service.consistency.upper()]

    def yielding_commands(self) -> list[str]:
        return []

    def waiting_commands(self) -> list[str]:
        return [command.name for command in _commands if command.waits]


# Freeze the heap, or garbage collection would write to the snapshot pages that instances share.
gc.collect()
gc.freeze()
