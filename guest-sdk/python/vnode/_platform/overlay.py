"""Leads `open` and the functions of `os` to the files in memory, for the paths under /tmp.

Modules copy these functions, so they are replaced from the start. What they lead to, in
adapters/scratch_calls.py, loads only when a guest needs it.
"""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from importlib import import_module
from typing import Any

from .bundle import Bundle

ROOT = "/tmp"
FIRST_DESCRIPTOR = 1 << 24
"""No real file has a descriptor this high."""
is_loading = False

# The last three copy the function when they are imported.
_OPENS = {"builtins": "open", "io": "open", "tarfile": "bltn_open"}
_OPENS |= {"bz2": "_builtin_open", "tokenize": "_builtin_open"}
_OF_OS = """
    access chmod close fchmod fdatasync fstat fsync ftruncate listdir listxattr lseek lstat mkdir
    open read remove rename replace rmdir scandir stat truncate unlink utime write
"""
_is_in_memory: Callable[[str], bool]


def install(is_in_memory: Callable[[str], bool] = lambda _: True) -> None:
    """`is_in_memory` may leave a path under /tmp to the real file system."""
    global _is_in_memory
    _is_in_memory = is_in_memory
    for module, name in _OPENS.items():
        if module in sys.modules:
            _overlay(sys.modules[module], name, "builtins.open")
    for name in _OF_OS.split():
        if hasattr(os, name):
            _overlay(os, name, name)


def lend_descriptors(bundle: Bundle) -> None:
    """Lets `os.open` read the files of the bundle, as Starlette does to send one."""
    real = os.open

    def function(path: Any, flags: int, *args: Any, **options: Any) -> Any:
        if flags & (os.O_WRONLY | os.O_CREAT) or not bundle.has(path):
            return real(path, flags, *args, **options)
        return _calls().lend_descriptor(path, flags)

    vars(os)["open"] = staticmethod(function)


@contextmanager
def loading() -> Iterator[None]:
    """Lets the top level create the files that every call then finds."""
    global is_loading
    before, is_loading = is_loading, True
    try:
        yield
    finally:
        is_loading = before


def is_ours(target: object) -> bool:
    if isinstance(target, int):
        return target >= FIRST_DESCRIPTOR
    if not isinstance(target, str | bytes | os.PathLike):
        return False
    path = os.path.normpath(os.fsdecode(target))
    return f"{path}/".startswith(f"{ROOT}/") and _is_in_memory(path)


@cache
def _calls() -> Any:
    return import_module(".adapters.scratch_calls", __package__)


def _overlay(owner: object, name: str, ours: str) -> None:
    real = getattr(owner, name)
    targets = 2 if name in ("rename", "replace") else 1

    def function(*args: Any, **options: Any) -> Any:
        named = args[:targets] or [options.get(one) for one in ("file", "path", "src", "dst")]
        return (_calls().FUNCTIONS[ours] if any(map(is_ours, named)) else real)(*args, **options)

    function.__name__ = name
    # Like a built-in function, a `staticmethod` does not bind when a class stores it.
    setattr(owner, name, unbound := staticmethod(function))
    for supporting in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if real in supporting:
            supporting.add(unbound)
