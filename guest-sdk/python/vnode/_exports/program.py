"""Loads the guest's `service`: at build time, or at an instance's first call.

The latter happens in development, and if top-level code needs the service's settings.
"""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from importlib import import_module
from pathlib import Path

from componentize_py_types import Err
from wit_world.imports import config

from .. import _ambient, _runtime, _typed
from .._failure import SOURCES, explain
from .._platform import adapters, missing, overlay, packing
from .._platform.bundle import Bundle
from .._platform.environ import Variables
from .._service import Service

# The build mounts its plan as the third directory of the Python path.
_PLAN_FILE = "/2/plan.json"
_PLAN = json.loads(Path(_PLAN_FILE).read_bytes())
FEATURES: list[str] = _PLAN["features"]
_bundle, _for_good = Bundle(), ExitStack()
_variables = Variables(_PLAN["secrets"], _PLAN["stand_ins"])

if "table" in FEATURES:
    from wit_world.imports.vnode.host_v0_1 import tables
if "source" in FEATURES:
    from wit_world.imports.vnode.host_v0_1 import source

    from .. import _sources


class _NativePackages(Exception):
    """Raised with the names of the native packages that have no fallback in pure Python."""


@contextmanager
def building() -> Iterator[None]:
    """Does whatever need not wait for an instance, and reports to vnode_build/compiler.py."""
    report: dict[str, object] = {}
    try:
        _install_platform()
        if _PLAN["preloaded"] is None:
            with overlay.loading(), _refusing_native_packages():
                report["outline"] = _outline(_load_project())
                report["warnings"] = list(_preload())
        else:
            with overlay.loading():
                report["reader"] = _load_packages()
        yield
        report["variables"] = sorted(_variables.used)
        report["loaded"] = _loaded_packages() if _variables.used else []
        report["has_sqlite"] = "_sqlite3" in sys.modules
        _pack()
        _variables.end_build(_read_settings, _PLAN_FILE)
    except _NativePackages as refusal:
        report["refused"] = refusal.args[0]
        raise
    except BaseException as exception:
        report["error"], report["variables"] = _explain_load(exception), sorted(_variables.used)
        raise
    finally:
        Path("/2/report.json").write_text(json.dumps(report))


def _install_platform() -> None:
    _ambient.install()
    _variables.install()
    packing.use_bytecode_cache()
    packing.add_time_zones(_bundle)
    _for_good.enter_context(_bundle.mounted())
    overlay.install()
    overlay.lend_descriptors(_bundle)
    adapters.install(lambda: True)
    reasons = {module: missing.native(name, module) for module, name in _PLAN["native"].items()}
    reasons |= {module: missing.unavailable(module) for module in missing.UNAVAILABLE}
    sys.meta_path.insert(0, missing.Finder(reasons))
    if _PLAN["has_loop"]:
        from .._platform import httpx, loop

        loop.install()
    if _PLAN["blocks"]:
        import_module("vnode._platform.wire")
    if "vnode.wsgi" in _PLAN["modules"]:
        from .._platform.adapters import threads

        threads.separate_locals()
    # Do this after importing asyncio, so that asyncio loads without `ssl` support.
    adapters.provide_ssl()
    if _PLAN["has_loop"]:
        httpx.install([one for one in httpx.MODULES if one in _PLAN["packages"]], lambda: True)
        if "anyio" in _PLAN["packages"]:
            import_module("anyio._backends._asyncio")


@contextmanager
def _refusing_native_packages() -> Iterator[None]:
    """Checks packages after the block, since top-level code may configure one before its import."""
    if not _PLAN["native"]:
        yield
        return
    from .._platform.natives import Attempts

    sys.meta_path.insert(0, attempts := Attempts(_PLAN["native"]))
    try:
        yield
    finally:
        if refused := list(attempts.without_fallback(_PLAN["native_users"])):
            raise _NativePackages(refused)
        sys.meta_path.remove(attempts)


def _load_project() -> Service:
    if "source" not in FEATURES:
        return service()
    # This loads the modules that the guest's top level needs, but does not import by name.
    found = _import_service()
    _sources.forget_project()
    _sources.precompile_project()
    return found


def _outline(found: Service) -> str:
    """The declarations that the host reads once, and on which it relies for every instance."""
    routes = [(one.method, one.path, one.anonymous) for one in getattr(found, "routes", ())]
    commands = [(name, one.kind) for name, one in found.commands.items()]
    others = [getattr(found, name, None) for name in ("command_routes", "policies")]
    return repr([commands, routes, *others])


def _loaded_packages() -> list[str]:
    """The modules that have been imported from anywhere but the project."""
    places = {
        name: getattr(one, "__dict__", {}).get("__file__") for name, one in sys.modules.items()
    }
    return [name for name, file in places.items() if file and not str(file).startswith(SOURCES)]


def _load_packages() -> str | None:
    """Imports what the project will need, without running it.

    Returns the package that has read one of the project's variables, if any.
    """
    for module in _PLAN["preloaded"]:
        # Some modules of Django, for example, can be imported only after the project's settings.
        with suppress(Exception):
            import_module(module)
        if _variables.used:
            return str(module.partition(".")[0])
    _sources.precompile_project()
    _warm()
    return None


def _preload() -> Iterator[str]:
    """Imports what calls are likely to need, so that no instance has to. Yields what fails."""
    for module in ("_strptime", *_PLAN["modules"]):
        try:
            import_module(module)
        except Exception as exception:
            # Only a warning: the guest has loaded without this module, and may never need it.
            yield f"`import {module}` fails in a guest: {exception}"
    _warm()


def _warm() -> None:
    # The standard library has `lazy import`s, which each instance would otherwise run in a call.
    lazy = sys.stdlib_module_names.intersection(vars(sys)["lazy_modules"])
    for module in sorted(lazy - missing.ON_REQUEST):
        with suppress(ImportError):
            import_module(module)
    packing.preload({*_PLAN["attributes"]})
    if {*_PLAN["packages"]} - {"tzdata"}:
        import_module("vnode._platform.warming").warm(SOURCES)


def _pack() -> None:
    left_out = missing.ON_REQUEST - sys.modules.keys()
    if "source" not in FEATURES:
        packing.add_folder(_bundle, SOURCES)
    packing.add_folder(_bundle, packing.PACKAGES)
    packing.add_folder(_bundle, adapters.__path__[0])
    packing.add_folder(_bundle, packing.STANDARD_LIBRARY, left_out)
    sys.meta_path.insert(0, missing.Finder({one: missing.not_requested(one) for one in left_out}))
    sys.path_importer_cache.clear()
    _ambient.isolate_imports()


def _explain_load(exception: BaseException) -> str:
    why = explain(exception)
    if isinstance(exception, ModuleNotFoundError) and "No module named" in why:
        why += "; correct the name, or add its package to `dependencies` in pyproject.toml"
    return why


def _read_settings() -> dict[str, str] | None:
    try:
        return dict(config.get_all())
    except Err:
        return None


def try_settings() -> None:
    """Runs top-level code that needs the settings, so that a deploy fails if that does."""
    # A new service has no secrets yet.
    if _PLAN["preloaded"] is not None and _variables.has_secrets():
        service()


@cache
def service() -> Service:
    found = _import_from_section() if "source" in FEATURES else _import_service()
    # The host's imports cannot be called at build time, so the guest loads without them.
    _runtime.read_config, _runtime.write_log = _typed.read_config, _typed.write_log
    if "table" in FEATURES:
        _runtime.index_name = tables.stored_name
    return found


def _import_from_section() -> Service:
    try:
        with _sources.loading(source.read(), _bundle), overlay.loading():
            found = _import_service()
        if _PLAN.get("outline") not in (None, _outline(found)):
            raise RuntimeError(
                "the commands, routes or visibilities differ from those of the build; they must "
                "not depend on os.environ, so test the variable inside a handler"
            )
        return found
    except BaseException as exception:
        # The host shows this as the reason of the trap. Raising would bury it in a traceback.
        print(_explain_load(exception), file=sys.stderr, flush=True)
        os._exit(1)


def _import_service() -> Service:
    found = getattr(import_module("app"), "service", None)
    if not isinstance(found, Service):
        raise TypeError('src/app.py must define `service = Service("name", version="0.1.0")`')
    for feature in _PLAN["absent"]:
        if f"vnode.{feature}" in sys.modules:
            raise ImportError(
                f"the build did not detect that the application uses vnode.{feature}; "
                f"add `import vnode.{feature}` to src/app.py"
            )
    found._finish()
    return found
