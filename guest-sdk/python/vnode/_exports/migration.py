"""The interface `migration`."""

from componentize_py_types import Err
from wit_world.exports.vnode import host_v0_1 as exports
from wit_world.exports.vnode.host_v0_1 import migration as wit

from .._failure import as_error
from ..migration import convert
from .program import service


@exports.migration.guest
class Migration(exports.Migration):
    def migrate(self, written: int, wanted: int, rows: list[wit.Row]) -> list[bytes]:
        guest = service()
        try:
            return convert(guest, written, wanted, [(row.key, row.value) for row in rows])
        except BaseException as exception:
            raise Err(as_error(exception).message) from None
