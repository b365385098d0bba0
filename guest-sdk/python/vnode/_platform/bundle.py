"""The read-only files that a component keeps in memory, because it has no file system.

They appear at the paths at which the build had them, so `import`, `open`, `importlib.resources` and
`importlib.metadata` find them in the usual way.
"""

import builtins
import errno
import io
import marshal
import os
import posix
import stat
import time
import tokenize
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType
from typing import IO, Any, Self, TypeAlias

_Folder: TypeAlias = dict[str, "_Folder | bytes"]
# The first byte of a file says what follows: its data, that compressed, or compressed bytecode.
PLAIN, COMPRESSED, BYTECODE = b"p", b"z", b"b"
_BUILT_AT = int(time.time())


@cache
def compile_source(path: str, source: bytes) -> CodeType:
    return compile(source, path, "exec", dont_inherit=True)


class Bundle:
    def __init__(self) -> None:
        self._root: _Folder = {}

    def add(self, path: str, content: bytes) -> None:
        *parents, name = path.split("/")[1:]
        folder: Any = self._root
        for parent in parents:
            folder = folder.setdefault(parent, {})
        folder[name] = content

    @contextmanager
    def mounted(self) -> Iterator[None]:
        """Lays the bundle's top-level folders over those of the real file system."""
        replacements: list[tuple[object, str, Callable[..., object]]] = [
            *((module, "open", _open) for module in (builtins, io)),
            *((module, name, _stat) for module in (os, posix) for name in ("stat", "lstat")),
            *((module, "listdir", _list) for module in (os, posix)),
            (tokenize, "_builtin_open", _open),
            (os, "scandir", lambda found, path: Scan(path, _list(found, path))),
            (SourceFileLoader, "get_data", _read),
            (SourceFileLoader, "get_code", _code),
        ]
        originals = [(owner, name, getattr(owner, name)) for owner, name, _ in replacements]
        for owner, name, function in replacements:
            setattr(owner, name, self._overlay(name, function, getattr(owner, name)))
        try:
            yield
        finally:
            for original in originals:
                setattr(*original)

    def has(self, path: object) -> bool:
        """Whether the path is in one of the bundle's folders. Raises if nothing is there."""
        return self._find(path) is not None

    def _overlay(self, name: str, ours: Callable[..., Any], real: Callable[..., Any]) -> object:
        def function(*args: Any, **options: Any) -> Any:
            found = self._find(args[0]) if args else None
            return real(*args, **options) if found is None else ours(found, *args, **options)

        def method(loader: SourceFileLoader, argument: str) -> Any:
            found = self._find(path := argument if name == "get_data" else loader.path)
            return real(loader, argument) if found is None else ours(found, path)

        # Like a built-in function, a `staticmethod` does not bind when a class stores it.
        return method if name.startswith("get_") else staticmethod(function)

    def _find(self, path: object) -> _Folder | bytes | None:
        """None if the path is outside the bundle's folders."""
        if not isinstance(path, str | bytes | os.PathLike):
            return None
        first, *parts = os.path.normpath(os.fsdecode(path)).split("/")
        if first or parts[0] not in self._root:
            return None
        found: _Folder | bytes = self._root
        for part in parts:
            if not isinstance(found, dict) or part not in found:
                raise _error(errno.ENOENT, path)
            found = found[part]
        return found


def _error(number: int, path: object) -> OSError:
    return OSError(number, os.strerror(number), str(path))


def _read(found: _Folder | bytes, path: str) -> bytes:
    if isinstance(found, dict):
        raise _error(errno.EISDIR, path)
    if found.startswith(PLAIN):
        return found[1:]
    if found.startswith(COMPRESSED):
        return zlib.decompress(found[1:])
    raise OSError(errno.ENOENT, "a guest does not keep the source of this module", str(path))


def _code(found: bytes, path: str) -> CodeType:
    if found.startswith(BYTECODE):
        code: CodeType = marshal.loads(zlib.decompress(found[1:]))
        return code
    return compile_source(path, _read(found, path))


def _open(
    found: _Folder | bytes,
    path: str,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    *_: object,
    **__: object,
) -> IO[Any]:
    if {*mode} - {*"rbt"}:
        raise _error(errno.EACCES, path)
    file = io.BytesIO(_read(found, path))
    file.name = os.fspath(path)
    return file if "b" in mode else io.TextIOWrapper(file, encoding, errors, newline)


def _stat(found: _Folder | bytes, path: str, **_: object) -> os.stat_result:
    mode = stat.S_IFDIR | 0o555 if isinstance(found, dict) else stat.S_IFREG | 0o444
    has_data = isinstance(found, bytes) and found.startswith((PLAIN, COMPRESSED))
    data = _read(found, path) if has_data else b""
    # Frameworks make an ETag of the size and the time, and in development a file changes without
    # a build. So the fraction of a second follows the content.
    modified = _BUILT_AT + zlib.crc32(data) % 1_000_000 / 1e6
    return status(mode, id(found), len(data), modified)


def status(mode: int, inode: int, size: int, modified: float) -> os.stat_result:
    names = ("st_atime", "st_mtime", "st_ctime")
    more = dict.fromkeys(names, modified) | {"st_blksize": io.DEFAULT_BUFFER_SIZE}
    more |= {f"{name}_ns": round(modified * 1e6) * 1000 for name in names}
    return os.stat_result((mode, inode, 0, 1, 0, 0, size, *[int(modified)] * 3), more)


def _list(found: _Folder | bytes, path: str) -> list[str]:
    if not isinstance(found, dict):
        raise _error(errno.ENOTDIR, path)
    return sorted(found)


class _Entry:
    """Stands for `os.DirEntry`, which cannot be instantiated."""

    def __init__(self, folder: str, name: str) -> None:
        self.name, self.path = name, os.path.join(folder, name)

    def __fspath__(self) -> str:
        return self.path

    def is_dir(self, **_: object) -> bool:
        return os.path.isdir(self.path)

    def is_file(self, **_: object) -> bool:
        return os.path.isfile(self.path)

    def __getattr__(self, name: str) -> Any:
        return getattr(Path(self.path), name)


class Scan(Iterator[_Entry]):
    """The result of `os.scandir`."""

    def __init__(self, folder: str, names: list[str]) -> None:
        self._entries = (_Entry(folder, name) for name in names)

    def __next__(self) -> _Entry:
        return next(self._entries)

    def __enter__(self) -> Self:
        return self

    def close(self, *_: object) -> None:
        self._entries.close()

    __exit__ = close
