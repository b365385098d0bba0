"""Converts stored values between schemas, so that commands see only the current one.

    service = Service("names", version="2.0.0", schema=2)

    @migration.upgrade(service, to=2)
    def add_title(key: bytes, value: bytes) -> bytes:
        return b"|" + value

    @migration.downgrade(service, to=1)
    def drop_title(key: bytes, value: bytes) -> bytes:
        return value.partition(b"|")[2]

Each function converts between two consecutive schemas. It gets every row, those of tables too, and
its result must depend only on its arguments.
"""

from collections.abc import Callable, Iterable
from typing import TypeVar

from ._service import Converter, Service
from ._values import Error

__all__ = ["convert", "downgrade", "upgrade"]

F = TypeVar("F", bound=Converter)


def upgrade(service: Service, *, to: int) -> Callable[[F], F]:
    """Declares the function that converts a value of the schema before `to`."""
    return _declare(service, to - 1, to)


def downgrade(service: Service, *, to: int) -> Callable[[F], F]:
    """Declares the function that converts a value of the schema after `to`.

    It must invert the upgrade byte for byte. Without it, a rollout cannot be rolled back.
    """
    return _declare(service, to + 1, to)


def convert(
    service: Service, written: int, wanted: int, rows: Iterable[tuple[bytes, bytes]]
) -> list[bytes]:
    """Converts the value of each key from one schema to another, as the host has it done."""
    step = 1 if wanted > written else -1
    try:
        chain = [service.converters[at, at + step] for at in range(written, wanted, step)]
    except KeyError:
        raise Error(f"this guest cannot convert values from schema {written} to {wanted}") from None
    values = []
    for key, value in rows:
        for converter in chain:
            value = converter(key, value)
            if not isinstance(value, bytes):
                raise TypeError(f"{converter.__name__} returned {type(value).__name__}, not bytes")
        values.append(value)
    return values


def _declare(service: Service, written: int, wanted: int) -> Callable[[F], F]:
    conversion = f"the conversion from schema {written} to {wanted}"
    if not (1 <= written <= service.schema and 1 <= wanted <= service.schema):
        raise ValueError(f"{conversion} does not fit a service with schema={service.schema}")

    def declare(function: F) -> F:
        if service.converters.setdefault((written, wanted), function) is not function:
            raise TypeError(f"{conversion} is declared twice")
        return function

    return declare
