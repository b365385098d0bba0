"""Mounts a WSGI application, such as Flask or Django. This needs host 0.1.4.

    site = Flask(__name__)
    wsgi.mount(service, "site", site, anonymous=True)

Each request is a procedure, so the host may replay it, and it must not depend on globals.
"""

import inspect
import io
import sys
from collections.abc import Callable, Iterable
from contextvars import copy_context
from functools import partial
from typing import Any, Self, Unpack
from urllib.parse import unquote

from ._mount.outgoing import PIECE_BYTES, Outgoing
from ._mount.route import Exchange, MountOptions, declare
from .app import App
from .web import Response

__all__ = ["MountOptions", "mount"]

_Application = Callable[[dict[str, Any], Any], Iterable[bytes]]


def mount(
    service: App, name: str, application: _Application, **options: Unpack[MountOptions]
) -> None:
    """Hands requests to an application. The mount `site` is the procedure `WEB.SITE`."""
    if not callable(application):
        raise TypeError(f"the mount {name} needs a WSGI application, which is callable")
    if any(map(inspect.iscoroutinefunction, (application, type(application).__call__))):
        raise TypeError(f"the application of {name} is async; mount it with vnode.asgi")
    declare(service, name, partial(_serve, application), options)


async def _serve(application: _Application, exchange: Exchange) -> Response:
    environ, outgoing = await _environ(exchange), exchange.outgoing
    # Flask keeps the request in context variables, and other requests run between two chunks.
    run = copy_context().run
    result = run(application, environ, partial(_start_response, outgoing))
    try:
        if isinstance(result, list | tuple):
            for part in result:
                outgoing.hold(part)
        else:
            chunks = run(iter, result)
            while not outgoing.is_endless_in_vain or outgoing.response is None:
                if (chunk := run(next, chunks, None)) is None:
                    break
                if chunk:
                    await outgoing.write(chunk)
        return await outgoing.finish()
    finally:
        if hasattr(result, "close"):
            run(result.close)


def _start_response(
    outgoing: Outgoing, status: str, headers: list[tuple[str, str]], exc_info: Any = None
) -> Callable[[bytes], None]:
    if exc_info and outgoing.has_begun:
        raise exc_info[1].with_traceback(exc_info[2])
    if not exc_info and outgoing.response:
        raise RuntimeError("the application has called start_response twice")
    pairs = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]
    outgoing.start(int(status.partition(" ")[0]), pairs)
    return outgoing.hold


class _FileWrapper:
    """Reads in larger blocks than frameworks do, because each costs a round."""

    def __init__(self, file: Any, block_size: int = PIECE_BYTES) -> None:
        self._file = file

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        block: bytes = self._file.read(PIECE_BYTES)
        if not block:
            raise StopIteration
        return block

    def close(self) -> None:
        if hasattr(self._file, "close"):
            self._file.close()


async def _environ(exchange: Exchange) -> dict[str, Any]:
    request = exchange.request
    body = io.BytesIO(request.body)
    if exchange.upload:
        async for chunk in exchange.upload:
            body.write(chunk)
    environ: dict[str, Any] = {}
    for name, value in exchange.headers:
        # `x_user` must not pass for the `x-user` that a proxy has set.
        if "_" not in name and name != "transfer-encoding":
            key, text = name.upper().replace("-", "_"), value.encode().decode("latin-1")
            key = key if key in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{key}"
            environ[key] = f"{environ[key]},{text}" if key in environ else text
    if size := body.seek(0, io.SEEK_END):
        environ["CONTENT_LENGTH"] = str(size)
    body.seek(0)
    return environ | {
        "REQUEST_METHOD": request.method,
        "SCRIPT_NAME": unquote(exchange.prefix, "latin-1"),
        "PATH_INFO": unquote(request.path.removeprefix(exchange.prefix), "latin-1"),
        "QUERY_STRING": request.query_string,
        "RAW_URI": request.path + f"?{request.query_string}" * bool(request.query_string),
        "REMOTE_ADDR": request.client,
        "SERVER_NAME": exchange.host,
        "SERVER_PORT": str(exchange.port),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": exchange.scheme,
        "wsgi.input": body,
        "wsgi.input_terminated": True,
        "wsgi.file_wrapper": _FileWrapper,
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": True,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
