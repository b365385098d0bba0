"""What `open` and the functions of `os` do with the paths and descriptors of scratch.py."""

import errno
import io
import os
import stat
from collections.abc import Callable
from typing import Any

from ..bundle import Scan, status
from ..overlay import is_ours
from . import scratch
from .scratch import Handle, Node, RawFile, error

_FLAGS = {"r": 0, "w": os.O_CREAT | os.O_TRUNC, "x": os.O_CREAT | os.O_EXCL}
_FLAGS["a"] = os.O_CREAT | os.O_APPEND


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


def lend_descriptor(path: Any, flags: int) -> int:
    """A descriptor for reading a file of the bundle."""
    with open(path, "rb") as file:
        node = Node(bytearray(file.read()), 0o444)
    node.modified = os.stat(path).st_mtime
    return scratch.current().describe(node, flags)


def _stat(path: Any, **_: object) -> os.stat_result:
    node = _node(path)
    mode = node.mode | (stat.S_IFDIR if node.data is None else stat.S_IFREG)
    return status(mode, id(node), len(node.data or b""), node.modified)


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
    if not (is_ours(src) and is_ours(dst)):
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


FUNCTIONS: dict[str, Callable[..., Any]] = {
    "builtins.open": _open,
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
