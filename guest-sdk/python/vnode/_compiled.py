"""Generates the conversions of a dataclass, as `dataclasses` generates its methods.

The code tests common fields inline, and leaves all else to their codecs. Its results and errors are
those of `Record`'s own methods.
"""

from typing import Any

from ._codecs import Convert, Mismatch, Record

_LOAD = """
def load(value):
    if type(value) is not dict:
        return Record.load(record, value)
    try:
        {variables}, = {members},
    except KeyError:
        return Record.load(record, value)
{conversions}
    try:
        return kind({keywords})
    except ValueError as refusal:
        raise Mismatch(str(refusal)) from None
"""
_DUMP = """
def dump(value):
    if type(value) is not kind:
        return Record.dump(record, value)
    {variables}, = {attributes},
{conversions}
    return {{{pairs}}}
"""


def _convert(convert: Convert, name: str, value: Any) -> Any:
    try:
        return convert(value)
    except Mismatch as mismatch:
        raise mismatch.inside(f".{name}") from None


def conversions_of(record: Record, kind: type) -> dict[str, Convert]:
    """The functions `load` and `dump`, or nothing for a class without fields."""
    fields = {f"v{at}": field for at, field in enumerate(record.fields)}
    if not fields:
        return {}

    def conversions(direction: str) -> str:
        return "\n".join(
            f"    if not ({one.codec.quick_test(variable)}):\n"
            f"        {variable} = convert(codecs[{at}].{direction}, {one.name!r}, {variable})"
            for at, (variable, one) in enumerate(fields.items())
        )

    load = _LOAD.format(
        variables=", ".join(fields),
        members=", ".join(f"value[{one.name!r}]" for one in fields.values()),
        conversions=conversions("load"),
        keywords=", ".join(f"{one.attribute}={variable}" for variable, one in fields.items()),
    )
    dump = _DUMP.format(
        variables=", ".join(fields),
        attributes=", ".join(f"value.{one.attribute}" for one in fields.values()),
        conversions=conversions("dump"),
        pairs=", ".join(f"{one.name!r}: {variable}" for variable, one in fields.items()),
    )
    scope: dict[str, Any] = {
        "Record": Record,
        "Mismatch": Mismatch,
        "convert": _convert,
        "record": record,
        "kind": kind,
        "codecs": [one.codec for one in fields.values()],
    }
    exec(load + dump, scope)
    return {"load": scope["load"], "dump": scope["dump"]}
