"""Fills the bundle. This runs in the component's interpreter, during the build."""

import dis
import gc
import marshal
import os
import sys
import warnings
import zlib
from collections.abc import Iterator, Set
from contextlib import suppress
from importlib.machinery import SourceFileLoader
from importlib.util import source_hash
from types import CodeType, FunctionType

from .bundle import BYTECODE, COMPRESSED, Bundle

STANDARD_LIBRARY, PACKAGES, _CACHE = "/python/", "/3/", "/4/"
_TZDATA, _TIME_ZONES = PACKAGES + "tzdata/zoneinfo/", "/usr/share/zoneinfo/"
# These have megabytes of docstrings, and unlike some packages never read them.
_WITHOUT_DOCSTRINGS = (STANDARD_LIBRARY, PACKAGES + "openai/")
_get_code = SourceFileLoader.get_code


def use_bytecode_cache() -> None:
    """Spares the build the compiling of modules that an earlier build has compiled."""

    def get_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        if loader.path.startswith((STANDARD_LIBRARY, PACKAGES)):
            code: CodeType = marshal.loads(zlib.decompress(_bytecode(loader.path)))
            return code
        return _get_code(loader, name)

    SourceFileLoader.get_code = get_code  # type: ignore[method-assign,assignment]


def add_time_zones(bundle: Bundle) -> None:
    """Puts the package tzdata where a Unix system has its time zones, which all libraries know."""
    os.environ["PYTHONTZPATH"] = _TIME_ZONES
    for path in _walk(_TZDATA):
        bundle.add(_TIME_ZONES + path.removeprefix(_TZDATA), _data(path))


def add_folder(bundle: Bundle, folder: str, without: Set[str] = frozenset()) -> None:
    """Adds a folder's data, and the bytecode of the modules that have not been loaded."""
    loaded = {getattr(module, "__dict__", {}).get("__file__") for module in [*sys.modules.values()]}
    files = {}
    for path in _walk(folder, without):
        if path in loaded or path.endswith(".so"):
            files[path] = b""
        elif path.endswith(".py"):
            try:
                files[path] = BYTECODE + _bytecode(path)
            except SyntaxError:
                files[path] = _data(path)
        elif folder != STANDARD_LIBRARY:
            files[path] = _data(path)
    # The first file hides the real folder.
    for path, content in files.items():
        bundle.add(path, content)


def preload(names: Set[str]) -> None:
    """Runs the imports inside those functions of packages whose names the guest's sources mention.

    A client such as openai's imports a part of itself in the property `chat`. Each instance would
    otherwise do that within the time limit of a call.
    """
    seen: set[FunctionType] = set()
    while new := [one for one in _functions(names) if one not in seen]:
        seen.update(new)
        for function in new:
            steps = [one for one in dis.get_instructions(function) if one.opname != "EXTENDED_ARG"]
            for level, members, step in zip(steps, steps[1:], steps[2:], strict=False):
                if step.opname == "IMPORT_NAME" and level.argval:
                    with suppress(Exception):
                        scope = function.__globals__
                        module = __import__(step.argval, scope, None, members.argval, level.argval)
                        for member in members.argval:
                            getattr(module, member)


def _functions(names: Set[str]) -> Iterator[FunctionType]:
    named = (one for one in gc.get_objects() if type(one) is FunctionType and one.__name__ in names)
    return (one for one in named if one.__code__.co_filename.startswith(PACKAGES))


def _walk(folder: str, without: Set[str] = frozenset()) -> Iterator[str]:
    for entry in list(os.scandir(folder)):
        name = entry.name.removesuffix(".py")
        if name.startswith(".") or name == "__pycache__" or name in without:
            continue
        if entry.is_dir():
            yield from _walk(entry.path)
        elif entry.is_file():
            yield entry.path


_distinct: dict[bytes, bytes] = {}


def _data(path: str) -> bytes:
    content = COMPRESSED + zlib.compress(_read(path))
    return _distinct.setdefault(content, content)


def _read(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.read()


def _bytecode(path: str) -> bytes:
    source = _read(path)
    level = 2 if path.startswith(_WITHOUT_DOCSTRINGS) else 0
    cached = _CACHE + source_hash(f"{level}{path}".encode() + source).hex()
    with suppress(OSError):
        if content := _read(cached):
            return content
    with warnings.catch_warnings(action="ignore"):
        code = compile(source, path, "exec", dont_inherit=True, optimize=level)
    content = zlib.compress(marshal.dumps(code))
    if path.startswith((STANDARD_LIBRARY, PACKAGES)):
        with suppress(OSError):
            with open(unfinished := f"{cached}.{os.urandom(8).hex()}", "wb") as file:
                file.write(content)
            os.replace(unfinished, cached)
    return content
