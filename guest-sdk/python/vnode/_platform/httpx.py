"""Makes the default transport of httpx, and of its fork httpx2, send requests through the host."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from importlib import import_module
from typing import Any, NoReturn, TypeVar

from ..fetch import Body, FetchDenied, FetchFailed, FetchTimeout, stream

T = TypeVar("T")

MODULES = ("httpx", "httpx2")


def install(modules: Iterable[str], is_guest: Callable[[], bool]) -> None:
    """The transports keep their own behaviour while `is_guest` is false, as in a test's code."""

    def replace(owner: type, name: str, ours: Callable[..., Any]) -> None:
        original = getattr(owner, name)
        setattr(owner, name, lambda *a, **k: (ours if is_guest() else original)(*a, **k))

    for httpx in map(import_module, modules):
        replace(httpx.AsyncHTTPTransport, "__init__", partial(_init, AsyncExitStack))
        replace(httpx.AsyncHTTPTransport, "handle_async_request", _Sender(httpx).send)
        replace(httpx.HTTPTransport, "__init__", partial(_init, ExitStack))
        replace(httpx.HTTPTransport, "handle_request", _refuse_blocking)


def _init(pool: type, transport: Any, verify: object = True, **options: object) -> None:
    if verify is not True or options.get("cert") or options.get("uds"):
        raise ValueError("the host makes a guest's connections; remove verify, cert and uds")
    transport._has_proxy = options.get("proxy") is not None
    # The transport enters, leaves and closes its pool of connections.
    transport._pool = pool()


def _refuse_blocking(*_: object, **__: object) -> NoReturn:
    raise RuntimeError(
        "a guest cannot block on a request; await an async client, such as httpx.AsyncClient or "
        "AsyncOpenAI, in a procedure or a route"
    )


class _Sender:
    def __init__(self, httpx: Any) -> None:
        self._httpx = httpx
        self._stream = type("Stream", (_Stream, httpx.AsyncByteStream), {})

    async def send(self, transport: object, request: Any) -> Any:
        httpx = self._httpx
        if getattr(transport, "_has_proxy", False) and not httpx._utils.get_environment_proxies():
            raise httpx.ProxyError("the host makes a guest's connections; remove the proxy")
        headers = dict(request.headers)
        # httpx passes extensions on to a redirect, which may lead to another origin.
        first_url, secrets = request.extensions.get("vnode.secret", (request.url, {}))
        if (first_url.scheme, first_url.netloc) == (request.url.scheme, request.url.netloc):
            headers |= secrets
        is_whole = isinstance(request.stream, httpx.ByteStream)
        body = await request.aread() if is_whole else request.stream
        url = str(request.url.copy_with(userinfo=b""))
        sending = stream(request.method, url, headers=headers, body=body, follow_redirects=False)
        answer = await self.wait(request, sending, httpx.ConnectError)
        received = [(name.encode(), value.encode()) for name, value in answer.headers]
        content = self._stream(self, request, answer.body)
        return httpx.Response(answer.status, headers=received, stream=content)

    async def wait(self, request: Any, awaitable: Awaitable[T], failure: type[Exception]) -> T:
        """Applies the request's read timeout, and raises the errors that httpx documents."""
        seconds = request.extensions.get("timeout", {}).get("read")
        if asyncio._get_running_loop() is None:
            # The fetch explains that only a procedure can make it.
            return await awaitable
        try:
            async with asyncio.timeout(seconds):
                return await awaitable
        except TimeoutError:
            raise self._httpx.ReadTimeout(f"no data within the timeout of {seconds} s") from None
        except FetchTimeout as error:
            raise self._httpx.ReadTimeout(str(error)) from error
        except FetchDenied:
            # Only the operator can remedy this, so it must not pass for a fault of the network.
            raise
        except FetchFailed as error:
            raise failure(str(error)) from error


class _Stream:
    def __init__(self, sender: _Sender, request: Any, body: Body) -> None:
        self._sender, self._request, self._body = sender, request, body

    async def __aiter__(self) -> AsyncIterator[bytes]:
        failure = self._sender._httpx.ReadError
        while chunk := await self._sender.wait(self._request, anext(self._body, b""), failure):
            yield chunk

    async def aclose(self) -> None:
        self._body.close()
