"""Leads `open` and the functions of `os` to scratch.py, for its paths and descriptors."""

import errno
import io
import os
import stat
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any

from . import scratch
from .bundle import Scan
from .scratch import Handle, Node, RawFile, error

_FLAGS = {"r": 0, "w": os.O_CREAT | os.O_TRUNC, "x": os.O_CREAT | os.O_EXCL}
_FLAGS["a"] = os.O_CREAT | os.O_APPEND
# The last three copy the function when they are imported.
_OPENS = {"builtins": "open", "io": "open", "tarfile": "bltn_open"}
_OPENS |= {"bz2": "_builtin_open", "tokenize": "_builtin_open"}
_is_in_memory: Callable[[str], bool]


def install(is_in_memory: Callable[[str], bool] = lambda _: True) -> None:
    """`is_in_memory` may leave a path under /tmp to the real file system."""
    global _is_in_memory
    _is_in_memory = is_in_memory
    for module, name in _OPENS.items():
        if module in sys.modules:
            _overlay(sys.modules[module], name, _open)
    for name, function in _FUNCTIONS.items():
        if hasattr(os, name):
            _overlay(os, name, function)


def _overlay(owner: object, name: str, ours: Callable[..., Any]) -> None:
    real = getattr(owner, name)
    targets = 2 if ours is _rename else 1

    @wraps(real)
    def function(*args: Any, **options: Any) -> Any:
        named = args[:targets] or [options.get(one) for one in ("file", "path", "src", "dst")]
        return (ours if any(map(_is_ours, named)) else real)(*args, **options)

    # Like a built-in function, a `staticmethod` does not bind when a class stores it.
    setattr(owner, name, unbound := staticmethod(function))
    for supporting in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if real in supporting:
            supporting.add(unbound)


def _is_ours(target: object) -> bool:
    if isinstance(target, int):
        return target >= scratch.FIRST_DESCRIPTOR
    if not isinstance(target, str | bytes | os.PathLike):
        return False
    path = _path(target)
    return f"{path}/".startswith(f"{scratch.ROOT}/") and _is_in_memory(path)


def _path(target: Any) -> str:
    return os.path.normpath(os.fsdecode(target))


def _handle(descriptor: int) -> Handle:
    return scratch.current().handle(descriptor)


def _node(target: Any, *, to_change: bool = False) -> Node:
    space = scratch.current()
    if isinstance(target, int):
        return space.handle(target).node
    return (space.own if to_change else space.get)(_path(target))


def _open(
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: Callable[[Any, int], int] | None = None,
) -> Any:
    kind, plus = "".join(one for one in mode if one not in "bt+"), "+" * ("+" in mode)
    if kind not in _FLAGS:
        raise ValueError(f"invalid mode: {mode!r}")
    flags = _FLAGS[kind] | (os.O_RDWR if plus else os.O_RDONLY if kind == "r" else os.O_WRONLY)
    name = file if isinstance(file, int) else os.fspath(file)
    handle = _handle(file if isinstance(file, int) else (opener or _os_open)(name, flags))
    if kind == "a":
        handle.seek(0, os.SEEK_END)
    raw = RawFile(handle, name, "rb+" if plus and kind == "w" else f"{kind}b{plus}", closefd)
    if buffering == 0:
        return raw
    buffer: Any = io.BufferedRandom if plus else io.BufferedReader
    buffered = (buffer if plus or kind == "r" else io.BufferedWriter)(raw)
    if "b" in mode:
        return buffered
    text: Any = io.TextIOWrapper(buffered, encoding, errors, newline, buffering == 1)
    text.mode = mode
    return text


def _os_open(path: Any, flags: int, mode: int = 0o666, **_: object) -> int:
    return scratch.current().open(_path(path), flags, mode)


def _stat(path: Any, **_: object) -> os.stat_result:
    node = _node(path)
    mode = node.mode | (stat.S_IFDIR if node.data is None else stat.S_IFREG)
    names = ("st_atime", "st_mtime", "st_ctime")
    times = {name: node.modified for name in names}
    times |= {f"{name}_ns": round(node.modified * 1e6) * 1000 for name in names}
    fields = (mode, id(node), 0, 1, 0, 0, len(node.data or b""), *[int(node.modified)] * 3)
    return os.stat_result(fields, times | {"st_blksize": io.DEFAULT_BUFFER_SIZE})


def _list(path: Any) -> list[Any]:
    names = scratch.current().names(_path(path))
    return [*map(os.fsencode, names)] if isinstance(os.fspath(path), bytes) else names


def _make_folder(path: Any, mode: int = 0o777, **_: object) -> None:
    scratch.current().add(_path(path), Node(None, mode & ~0o022))


def _remove_folder(path: Any, **_: object) -> None:
    if _list(path):
        raise error(errno.ENOTEMPTY, path)
    scratch.current().remove(_path(path))


def _remove_file(path: Any, **_: object) -> None:
    if _node(path).data is None:
        raise error(errno.EISDIR, path)
    scratch.current().remove(_path(path))


def _rename(src: Any, dst: Any, **_: object) -> None:
    if not (_is_ours(src) and _is_ours(dst)):
        raise error(errno.EXDEV, src)
    space, source, target = scratch.current(), _path(src), _path(dst)
    node = space.own(source)
    if source == target:
        return
    if target.startswith(f"{source}/"):
        raise error(errno.EINVAL, src)
    if space.find(target):
        (_remove_folder if node.data is None else _remove_file)(target)
    space.add(target, node)
    for name in space.names(source) if node.data is None else ():
        _rename(f"{source}/{name}", f"{target}/{name}")
    space.remove(source)


def _truncate(path: Any, length: int) -> None:
    with _open(path, "r+b", 0, closefd=not isinstance(path, int)) as file:
        file.truncate(length)


def _change_mode(path: Any, mode: int, **_: object) -> None:
    _node(path, to_change=True).mode = stat.S_IMODE(mode)


def _set_times(path: Any, times: Any = None, *, ns: Any = None, **_: object) -> None:
    now = Node(None, 0).modified
    _node(path, to_change=True).modified = times[1] if times else ns[1] / 1e9 if ns else now


def _check(path: Any) -> None:
    _node(path)


_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "open": _os_open,
    "close": lambda fd: _handle(fd).close(),
    "read": lambda fd, size: _handle(fd).read(size),
    "write": lambda fd, data: _handle(fd).write(data),
    "lseek": lambda fd, offset, whence: _handle(fd).seek(offset, whence),
    "access": lambda path, mode, **_: bool(scratch.current().find(_path(path))),
    "listdir": _list,
    "listxattr": lambda *_, **__: [],
    "scandir": lambda path: Scan(os.fspath(path), _list(path)),
    "mkdir": _make_folder,
    "rmdir": _remove_folder,
    "utime": _set_times,
    **dict.fromkeys(("stat", "lstat", "fstat"), _stat),
    **dict.fromkeys(("remove", "unlink"), _remove_file),
    **dict.fromkeys(("rename", "replace"), _rename),
    **dict.fromkeys(("truncate", "ftruncate"), _truncate),
    **dict.fromkeys(("chmod", "fchmod"), _change_mode),
    **dict.fromkeys(("fsync", "fdatasync"), _check),
}
