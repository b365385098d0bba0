"""The interfaces that every guest exports."""

from functools import cache

from componentize_py_types import Err
from wit_world.exports.vnode import host_v0_1 as exports
from wit_world.exports.vnode.host_v0_1 import service as wit_service
from wit_world.exports.vnode.host_v0_1 import vnode as wit
from wit_world.imports.vnode.host_v0_1 import types

from .. import _batch, _typed
from .._command import Command
from .program import service, try_settings


@cache
def _commands() -> list[Command]:
    return list(service().commands.values())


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


@exports.vnode.guest
class Vnode(exports.Vnode):
    def describe(self) -> wit.Descriptor:
        return wit.Descriptor(
            name=service().name,
            version=service().version,
            schema_reads_from=service().oldest_schema,
            schema_writes=service().schema,
            merge=wit.MergePolicy.LAST_WRITE,
            commands=[_spec(command) for command in _commands()],
            n=None,
            r=None,
            w=None,
        )

    def init(self, identity: wit.Identity) -> None:
        # A rollout starts an instance for every vnode. Only those that get a command should load.
        if identity.partition == 0:
            try_settings()

    def handle(self, command: types.Command) -> list[types.Node]:
        return _typed.handle(service().commands[command.name], command)

    def handle_coverage(self, command: types.Command, cursor: bytes | None) -> wit.CoveragePage:
        raise Err(types.Error("ERR", "this guest has no coverage commands"))

    def merge(self, key: bytes, values: list[bytes]) -> bytes:
        return values[0]


@exports.batch.guest
class Batch(exports.Batch):
    def serves_any(self) -> bool:
        return True

    def handle_batch(self, frames: bytes) -> bytes:
        return _batch.handle(_commands(), frames)


@exports.service.guest
class Service(exports.Service):
    def default_consistency(self) -> wit_service.Consistency:
        return wit_service.Consistency[service().consistency.upper()]

    def yielding_commands(self) -> list[str]:
        return []

    def waiting_commands(self) -> list[str]:
        return [command.name for command in _commands() if command.waits]
