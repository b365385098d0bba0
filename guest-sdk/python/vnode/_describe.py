"""Describes the types of an application's public calls and routes, as in wit/signatures.wit."""

import inspect
import re
from typing import NamedTuple

from ._codecs import Codec, Definitions, Mismatch, Schema
from .app import App


class Types(NamedTuple):
    parameters: list[tuple[str, Schema]]
    reply: Schema


def describe(app: App) -> tuple[dict[str, Types], dict[str, Schema]]:
    """The types of each call by its name, and the named types that they refer to."""
    known, calls = Definitions(), {}
    for name, signature in app.signatures.items():
        if not app.policies[name].is_public:
            continue
        parameters = [(one, codec.schema(known)) for one, codec in signature.parameters]
        if name in app.prefixes:
            prefix = re.sub(r"[\\^$.|?*+()\[\]{}]", r"\\\g<0>", app.prefixes[name])
            parameters.insert(0, ("key", {"type": "string", "pattern": f"^{prefix}"}))
        reply = {"type": "boolean"} if name in app.workflows else signature.result.schema(known)
        calls[name] = Types(parameters, reply)
    for name, route in app.handlers.items():
        if route.body or route.result or route.query:
            body = [("body", route.body.schema(known))] if route.body else []
            query = [(f"?{one[0]}", _with_default(*one[1:], known)) for one in route.query]
            calls[name] = Types(body + query, route.result.schema(known) if route.result else {})
    return calls, dict(sorted(known.schemas.items()))


def _with_default(codec: Codec, default: object, known: Definitions) -> Schema:
    """The schema of a part of the query, which the host calls required unless it has a default."""
    if default is inspect.Parameter.empty:
        return codec.schema(known)
    try:
        return {**codec.schema(known), "default": codec.dump(default)}
    except Mismatch:
        return {**codec.schema(known), "default": None}
