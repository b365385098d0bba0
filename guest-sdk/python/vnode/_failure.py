"""Turns an uncaught exception into an error reply that says where it was raised."""

from traceback import walk_tb

from . import log
from ._values import Error

# componentize-py mounts each directory of the Python path under its number.
SOURCES, _SDK = "/0/", "/1/"


def as_error(exception: BaseException) -> Error:
    if isinstance(exception, Error):
        return exception
    frames = [(frame.f_code, line) for frame, line in walk_tb(exception.__traceback__)]
    own = [frame for frame in frames if frame[0].co_filename.startswith(SOURCES)]
    places = [
        f"{_project_path(code.co_filename)}:{line} in {code.co_name}"
        for code, line in reversed(own or frames)
    ]
    kind = type(exception).__name__
    # The exception's text may contain users' data, which does not belong in the log.
    log.error(f"{kind} at {', called from '.join(places[:16])}")
    # The source location comes first, because the host truncates a long message.
    text = f"{kind} at {places[0]}: {exception}".removesuffix(": ")
    return Error(text.encode(errors="backslashreplace").decode())


def _project_path(mounted: str) -> str:
    for mount, folder in ((SOURCES, "src/"), (_SDK, "sdk/")):
        if mounted.startswith(mount):
            return folder + mounted.removeprefix(mount)
    return mounted
