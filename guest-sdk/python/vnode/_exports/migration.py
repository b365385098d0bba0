"""The interface `migration`."""

from componentize_py_types import Err
from wit_world import exports
from wit_world.exports import migration as wit

from .._failure import as_error
from ..migration import convert
from .program import service


class Migration(exports.Migration):
    def migrate(self, written: int, wanted: int, rows: list[wit.Row]) -> list[bytes]:
        guest = service()
        try:
            return convert(guest, written, wanted, [(row.key, row.value) for row in rows])
        except BaseException as exception:
            raise Err(as_error(exception).message) from None
