"""What a guest cannot import. The build, a node and the test kit raise the same errors."""

from collections.abc import Mapping

BUILDABLE = {"jiter", "pydantic-core"}
"""The packages whose native extensions the build compiles."""

_UNAVAILABLE = "_bz2 _ctypes _curses _lzma _zstd fcntl grp mmap pwd readline resource termios"
UNAVAILABLE = frozenset(_UNAVAILABLE.split())
"""The standard library's extensions that the interpreter lacks."""

_ON_REQUEST = """
    _pydatetime _pydecimal _pyio _pyrepl _sqlite3 bdb curses doctest ensurepip ftplib idlelib
    imaplib mailbox multiprocessing pdb pickletools poplib profiling pydoc pydoc_data smtplib
    sqlite3 tkinter turtle turtledemo unittest venv webbrowser xmlrpc
"""
ON_REQUEST = frozenset(_ON_REQUEST.split())
"""Large modules of little use in a guest, which a component has only if the build imports them."""


def unavailable(module: str) -> str:
    return f"a guest's Python has no module {module.lstrip('_')}; remove the code that needs it"


def not_requested(module: str) -> str:
    return f"the build has left this module out; add `import {module}` to src/app.py"


def native(package: str, module: str) -> str:
    return (
        f"the package {package} needs the native extension {module}, which a guest cannot load; "
        "use a package in pure Python"
    )


class Finder:
    """An entry of `sys.meta_path` that refuses modules, each for its reason."""

    def __init__(self, reasons: Mapping[str, str]) -> None:
        self._reasons = reasons

    def find_spec(self, name: str, path: object, target: object = None) -> None:
        if name in self._reasons:
            raise ModuleNotFoundError(self._reasons[name], name=name)
