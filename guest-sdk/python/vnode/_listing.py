"""Only a listed table can keep a shared index, so an application must not forget one."""

SHARED: set[str] = set()
"""The names of the tables that have a shared index."""
LISTED: set[str] = set()


def require_listed() -> None:
    if unlisted := SHARED - LISTED:
        raise TypeError(
            f"the table {min(unlisted)} has a shared index; list it in `service.indexes(…)`"
        )
