"""Describes the types of an application's public calls and routes, as in wit/signatures.wit."""

import re
from typing import NamedTuple

from ._codecs import Definitions, Schema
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
        if route.body or route.result:
            body = [("body", route.body.schema(known))] if route.body else []
            calls[name] = Types(body, route.result.schema(known) if route.result else {})
    return calls, dict(sorted(known.schemas.items()))
