"""Describes the types of an application's calls, routes and tables; see wit/signatures.wit."""

import inspect
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import MISSING, fields, is_dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from ._codecs import Codec, Definitions, Mismatch, Record, Schema
from ._listing import TABLES
from .app import App

if TYPE_CHECKING:
    from .table._definition import Definition


class Types(NamedTuple):
    parameters: list[tuple[str, Schema]]
    reply: Schema


def describe(app: App) -> tuple[dict[str, Types], dict[str, Schema]]:
    """The types of each public call by its name, and the named types that they refer to."""
    known = Definitions()
    public = (name for name in app.signatures if app.policies[name].is_public)
    calls = {name: _of_call(app, name, lambda codec: codec.schema(known)) for name in public}
    for name, route in app.handlers.items():
        if route.body or route.result or route.query:
            body = [("body", route.body.schema(known))] if route.body else []
            query = [(f"?{one[0]}", _with_default(*one[1:], known)) for one in route.query]
            calls[name] = Types(body + query, route.result.schema(known) if route.result else {})
    return calls, dict(sorted(known.schemas.items()))


def describe_private(app: App) -> dict[str, Types]:
    """The types of the other calls, of tables and of workflows' results; the limits of queues."""
    private = (name for name in app.signatures if not app.policies[name].is_public)
    described = {name: _of_call(app, name, _self_contained) for name in private}
    for name, route in app.handlers.items():
        if route.state:
            described[name] = Types([], _self_contained(route.state))
    for name, (*_, table) in TABLES.items():
        parameters: list[tuple[str, Schema]] = [(index, {}) for index in table.index_names()]
        described[f"table:{name}"] = Types(parameters, _of_records(table))
    for name, queue in app.queues.items():
        described[f"queue:{name}"] = Types([], queue.limits)
    for name in app.workflows:
        described[f"result:{name}"] = Types([], _self_contained(app.signatures[name].result))
    return described


def _of_records(table: "Definition[Any]") -> Schema:
    """The schema of a table's records, with the defaults that `host sql` fills in."""
    schema = _self_contained(table.codec)
    if isinstance(table.codec, Record) and is_dataclass(table.record):
        named: Any = schema["$defs"]
        properties = named[str(schema["$ref"]).rpartition("/")[2]]["properties"]
        declared = {field.name: field for field in fields(table.record)}
        for attribute, name, codec, _ in table.codec.fields:
            field = declared[attribute]
            factory: Any = field.default_factory
            default = factory() if factory in (list, dict, set) else field.default
            with suppress(Mismatch):
                if default is not MISSING:
                    properties[name] = {**properties[name], "default": codec.dump(default)}
    return schema | ({"x-renamed": table.renamed} if table.renamed else {})


def _of_call(app: App, name: str, schema_of: Callable[[Codec], Schema]) -> Types:
    signature = app.signatures[name]
    parameters = [(one, schema_of(codec)) for one, codec in signature.parameters]
    if any(route.command == name for route in app.command_routes):
        # Publish the defaults, because an HTTP request may omit any parameter, not only the last.
        declared = zip(parameters, signature.parameters, signature.defaults, strict=True)
        for (_, schema), (_, codec), default in declared:
            with suppress(Mismatch):
                if default is not inspect.Parameter.empty:
                    schema["default"] = codec.dump(default)
    if name in app.prefixes:
        prefix = re.sub(r"[\\^$.|?*+()\[\]{}]", r"\\\g<0>", app.prefixes[name])
        single = {"x-single": True} if app.prefixes[name] in app.singletons else {}
        parameters.insert(0, ("key", {"type": "string", "pattern": f"^{prefix}", **single}))
    reply = {"type": "boolean"} if name in app.workflows else schema_of(signature.result)
    return Types(parameters, reply)


def _self_contained(codec: Codec) -> Schema:
    known = Definitions()
    return {**codec.schema(known), "$defs": known.schemas}


def _with_default(codec: Codec, default: object, known: Definitions) -> Schema:
    """The schema of a part of the query, which the host calls required unless it has a default."""
    if default is inspect.Parameter.empty:
        return codec.schema(known)
    try:
        return {**codec.schema(known), "default": codec.dump(default)}
    except Mismatch:
        return {**codec.schema(known), "default": None}
