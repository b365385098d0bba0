"""HTTP requests that report their final failure and can be cancelled. They need host 0.1.2.

As with `effects`, each function takes effect only if the running write command commits.
"""

from typing import Unpack

from . import _runtime
from ._runtime import Call, Headers, RequestOptions, checked_call, http_request
from ._values import Data, encode

__all__ = ["cancel", "start"]


def start(
    name: Data,
    method: str,
    url: str,
    *,
    headers: Headers | None = None,
    body: Data = b"",
    on_end: Call,
    **options: Unpack[RequestOptions],
) -> None:
    """Like `effects.call_http`, but `on_end` also runs when the last attempt has failed.

    It then gets that attempt's status and body, or else the status 0 and the reason. The request
    replaces the tag's request of the same name.
    """
    request = http_request(method, url, headers, body, **options)
    _runtime.transaction.extended().start_http(encode(name), request, checked_call(on_end))


def cancel(name: Data) -> None:
    """Removes the tag's request of this name, if there is one.

    Its `on_end` does not run, but an attempt that has begun may still reach the endpoint.
    """
    _runtime.transaction.extended().cancel_http(encode(name))
