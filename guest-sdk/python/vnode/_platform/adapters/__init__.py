"""Adapts libraries to a guest's platform, each right after its import.

A component holds an adapter as compressed bytecode until its library is imported.
"""

import sys
from collections.abc import Callable
from functools import wraps
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

# By module, the file and the function that adapt it.
_ADAPTERS = {
    "anyio._backends._asyncio": ("threads", "adapt_anyio"),
    "http.client": ("clients", "adapt_http_client"),
    "httplib2": ("clients", "adapt_httplib2"),
    "ssl": ("tls", "adapt_ssl"),
    "stripe": ("clients", "adapt_stripe"),
    "urllib3.connection": ("clients", "adapt_urllib3"),
    "urllib3.util.wait": ("clients", "adapt_urllib3_wait"),
    "shutil": ("files", "adapt_shutil"),
    "tempfile": ("files", "adapt_tempfile"),
}
_is_guest: Callable[[], bool]


def install(is_guest: Callable[[], bool]) -> None:
    """Libraries keep their own behaviour while `is_guest` is false, as in a test's code."""
    global _is_guest
    _is_guest = is_guest
    sys.meta_path.insert(0, _Finder())
    for name in _ADAPTERS.keys() & sys.modules.keys():
        _adapt(sys.modules[name])


def provide_ssl() -> None:
    """Lets `ssl` load in an interpreter without its extension."""
    sys.meta_path.insert(0, _SslFinder())


def replace(owner: object, name: str, ours: Callable[..., Any]) -> None:
    """Replaces a function or a method for guests. `ours` gets the original and its arguments."""
    original = getattr(owner, name)

    @wraps(original)
    def chosen(*args: Any, **options: Any) -> Any:
        return ours(original, *args, **options) if _is_guest() else original(*args, **options)

    setattr(owner, name, chosen)


def _adapt(module: ModuleType) -> None:
    file, function = _ADAPTERS[module.__name__]
    getattr(import_module(f"{__name__}.{file}"), function)(module)


class _Loader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _adapt(module)


class _SslFinder:
    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, __path__) if name == "_ssl" else None


class _Finder:
    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if name in _ADAPTERS else None
        if spec and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _Loader(name, spec.loader.path)
        return spec
