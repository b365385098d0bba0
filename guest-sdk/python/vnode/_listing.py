"""The tables of an application. Only a listed one can keep a shared index."""

from collections.abc import Callable

from ._codecs import Codec

TABLES: dict[str, tuple[Codec, Callable[[], list[str]]]] = {}
"""The type of each table's records, and the names of its indexes."""
SHARED: set[str] = set()
"""The names of the tables that have a shared index."""
LISTED: set[str] = set()


def require_listed() -> None:
    if unlisted := SHARED - LISTED:
        raise TypeError(
            f"the table {min(unlisted)} has a shared index; list it in `service.indexes(…)`"
        )
