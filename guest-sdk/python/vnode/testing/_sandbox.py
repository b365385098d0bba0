"""Gives guest code the platform that it has on a node, and refuses what it lacks there."""

import errno
import os
import sys
from importlib.metadata import packages_distributions
from importlib.util import find_spec
from pathlib import Path
from threading import Thread
from traceback import walk_stack
from typing import Any

from .. import _ambient, _blocking, _runtime
from .._platform import adapters, httpx, loop, missing, overlay
from .._platform.adapters import scratch

_PROCESSES = ("subprocess.Popen", "os.system", "os.fork", "os.posix_spawn")
_SOCKETS = ("socket.__new__", "socket.getaddrinfo")
_WATCHED = {*_PROCESSES, *_SOCKETS, "open", "import"}
_start = Thread.start


def install() -> None:
    loop.install()
    _ambient.sleep_in_procedure = _blocking.sleep
    overlay.install(_is_in_memory)
    adapters.install(_is_guest)
    scratch.top_level = _RealTopLevel(None)
    httpx.install(filter(find_spec, httpx.MODULES), _is_guest)
    sys.addaudithook(_audit)
    Thread.start = _start_thread  # type: ignore[method-assign]


def _is_guest() -> bool:
    return _runtime.transaction is not _runtime.IDLE


def _is_in_memory(path: str) -> bool:
    """A project or its packages may be in the real /tmp, and must stay readable."""
    if not _is_guest():
        return False
    folders = [one for one in (*sys.path, sys.pycache_prefix or "") if one.startswith("/tmp/")]
    return path.split("/")[:3] not in [one.split("/")[:3] for one in folders] and _is_confined()


class _RealTopLevel(scratch.Space):
    """The top level of a guest's modules has run natively, so what it has created is on disk."""

    def find(self, path: str) -> scratch.Node | None:
        running, _runtime.transaction = _runtime.transaction, _runtime.IDLE
        try:
            if os.path.isdir(path):
                return scratch.Node(None, 0o777)
            if path.startswith(f"{overlay.ROOT}/tmp") and os.path.isfile(path):
                return scratch.Node(bytearray(Path(path).read_bytes()), 0o644)
            return super().find(path)
        finally:
            _runtime.transaction = running


def _is_confined() -> bool:
    """Whether a guest is asking, and not a test's own function or a debugger that it has called."""
    if not _is_guest() or "pydevd" in sys.modules:
        return False
    for frame, _ in walk_stack(sys._getframe(1)):
        module = str(frame.f_globals.get("__name__"))
        is_platform = module == __name__ or module.startswith("vnode._platform.")
        if not is_platform and module.partition(".")[0] not in sys.stdlib_module_names:
            return not module.rpartition(".")[2].startswith(("test_", "conftest"))
    return False


def _start_thread(self: Thread) -> None:
    if _is_confined():
        raise RuntimeError("can't start new thread")
    _start(self)


def _audit(event: str, args: tuple[Any, ...]) -> None:
    if event not in _WATCHED or not _is_confined():
        return
    if event in _SOCKETS:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
    if event in _PROCESSES:
        raise OSError(errno.ENOTSUP, "wasi does not support processes.")
    if event == "open" and not isinstance(args[0], int):
        _check_open(os.fsdecode(args[0]), args[2])
    if event == "import":
        _check_import(args[0], args[1])


def _check_open(path: str, flags: int) -> None:
    """A guest can read the files of its sources and packages, and has its own system tables."""
    folders = (*filter(os.path.isabs, sys.path), sys.pycache_prefix or sys.prefix)
    is_bundled = path.startswith(folders) or "/zoneinfo" in path or path.endswith("mime.types")
    if flags & (os.O_WRONLY | os.O_RDWR) or not (is_bundled or path.endswith(".py")):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)


def _check_import(module: str, extension: str | None) -> None:
    top = module.partition(".")[0]
    if module in missing.UNAVAILABLE:
        raise ModuleNotFoundError(missing.unavailable(module), name=module)
    if extension and top not in sys.stdlib_module_names:
        package = packages_distributions().get(top, [top])[0].lower().replace("_", "-")
        source = os.path.join(os.path.dirname(extension), f"{module.rpartition('.')[2]}.py")
        if package not in missing.BUILDABLE and not os.path.exists(source):
            raise ModuleNotFoundError(missing.native(package, module), name=module)
