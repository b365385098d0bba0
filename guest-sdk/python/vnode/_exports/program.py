"""Loads the guest's `service`: at build time, or in development at an instance's first call."""

import json
import os
import sys
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path

from .. import _ambient, _runtime, _typed
from .._failure import explain
from .._service import Service

# The build mounts its plan as the third directory of the Python path.
_PLAN = json.loads(Path("/2/plan.json").read_bytes())
FEATURES: list[str] = _PLAN["features"]

if "source" in FEATURES:
    from wit_world.imports import source

    from .. import _sources


def prepare() -> None:
    """Does at build time whatever need not wait for an instance."""
    _ambient.install()
    if "source" in FEATURES:
        # This loads the modules that the guest's top level needs, but does not import by name.
        _import_service()
        _sources.forget_project()
        _sources.precompile_project()
    else:
        service()
    for module in _PLAN["modules"]:
        # The guest has loaded, so it can do without any of these that is missing or broken.
        with suppress(Exception):
            import_module(module)


@cache
def service() -> Service:
    found = _import_from_section() if "source" in FEATURES else _import_service()
    # The host's imports cannot be called at build time, so the guest loads without them.
    _runtime.read_config, _runtime.write_log = _typed.read_config, _typed.write_log
    return found


def _import_from_section() -> Service:
    try:
        with _sources.mounted(source.read()):
            return _import_service()
    except BaseException as exception:
        why = explain(exception)
        if isinstance(exception, ModuleNotFoundError):
            why += f"; if it exists, add `import {exception.name}` to src/app.py"
        # The host shows this as the reason of the trap. Raising would bury it in a traceback.
        print(why, file=sys.stderr, flush=True)
        os._exit(1)


def _import_service() -> Service:
    found = getattr(import_module("app"), "service", None)
    if not isinstance(found, Service):
        raise TypeError('src/app.py must define `service = Service("name", version="0.1.0")`')
    for feature in _PLAN["absent"]:
        if f"vnode.{feature}" in sys.modules:
            raise ImportError(
                f"the build could not see this; add `import vnode.{feature}` to src/app.py"
            )
    return found
