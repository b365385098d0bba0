"""Lines for the node's log. `print` writes there too, at level info."""

from . import _runtime

__all__ = ["debug", "error", "info", "warn"]


def error(message: object) -> None:
    _runtime.write_log("error", str(message))


def warn(message: object) -> None:
    _runtime.write_log("warn", str(message))


def info(message: object) -> None:
    _runtime.write_log("info", str(message))


def debug(message: object) -> None:
    _runtime.write_log("debug", str(message))
