"""Stands for `ssl`, whose names HTTP clients import. The host does the TLS of a fetch."""

from typing import NoReturn


class SSLError(OSError):
    pass


class SSLContext:
    def __init__(self, *_: object, **__: object) -> None:
        create_default_context()


def create_default_context(*_: object, **__: object) -> NoReturn:
    raise SSLError("a guest has no sockets; use httpx.AsyncClient, for which the host does TLS")
