"""Imports a project from the section `vnode-source`, as if its files were still mounted.

The section is a line with a JSON object of paths and sizes, followed by the files' contents.
"""

import builtins
import errno
import io
import json
import os
import random
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from importlib.abc import MetaPathFinder, SourceLoader
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_loader
from pathlib import Path
from types import CodeType, ModuleType
from typing import IO, Any

from . import _ambient
from ._failure import SOURCES


@cache
def _compile(path: str, source: bytes) -> CodeType:
    return compile(source, path, "exec", dont_inherit=True)


def precompile_project() -> None:
    """Compiles the mounted sources, so that an instance compiles only those that have changed."""
    for path in Path(SOURCES).rglob("*.py"):
        with suppress(SyntaxError, ValueError):
            _compile(str(path), path.read_bytes())


class _Project(MetaPathFinder, SourceLoader):  # type: ignore[misc]
    def __init__(self, section: bytes) -> None:
        stream = io.BytesIO(section)
        sizes: dict[str, int] = json.loads(stream.readline() or "{}")
        self._files = {SOURCES + path: stream.read(size) for path, size in sizes.items()}

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if self.get_filename(name) in self._files:
            return spec_from_loader(name, self)
        folder = SOURCES + name.replace(".", "/") + "/"
        if any(one.startswith(folder) and one.endswith(".py") for one in self._files):
            return ModuleSpec(name, None, is_package=True)
        return None

    def get_filename(self, name: str | None = None) -> str:
        stem = SOURCES + (name or "").replace(".", "/")
        return package if (package := f"{stem}/__init__.py") in self._files else f"{stem}.py"

    def get_code(self, name: str) -> CodeType:
        path = self.get_filename(name)
        return _compile(path, self.get_data(path))

    def get_data(self, path: str) -> bytes:
        if path not in self._files:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return self._files[path]

    def open(
        self,
        file: str | os.PathLike[str],
        mode: str = "r",
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
    ) -> IO[Any]:
        data = io.BytesIO(self.get_data(os.path.normpath(file)))
        return data if "b" in mode else io.TextIOWrapper(data, encoding, errors, newline)


@contextmanager
def mounted(section: bytes) -> Iterator[None]:
    """Lets `import` and `open` find the section's files.

    Random values are the same in every instance, as they are in a snapshot.
    """
    project, real_open = _Project(section), io.open
    sys.meta_path.insert(0, project)
    vars(builtins)["open"] = vars(io)["open"] = project.open
    try:
        with _ambient.entropy(random.Random(section).randbytes):
            yield
    finally:
        vars(builtins)["open"] = vars(io)["open"] = real_open
        sys.meta_path.remove(project)


def forget_project() -> None:
    """Removes the project's modules, so that the next import loads them again."""
    for name, module in list(sys.modules.items()):
        attributes = getattr(module, "__dict__", {})
        places = [attributes.get("__file__"), *attributes.get("__path__", ())]
        if any(str(place).startswith(SOURCES) for place in places):
            del sys.modules[name]
    sys.path[:] = [one for one in sys.path if one != SOURCES.rstrip("/")]
