"""Declared procedures and workflows."""

import inspect
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any, Generic, ParamSpec

from ._calls import Invocation, must_use, typed
from ._hints import codec_of
from ._signature import Signature
from ._values import Reply, milliseconds

P = ParamSpec("P")


def require_async(function: Callable[..., object]) -> None:
    if not inspect.iscoroutinefunction(function):
        raise TypeError(f"{function.__qualname__}: write it as `async def`")


class Procedure:
    """An async function that is called with the arguments of a command."""

    def __init__(self, function: Callable[..., Awaitable[Any]], *, is_internal: bool) -> None:
        require_async(function)
        self.signature = Signature(function)
        self._function, self._is_internal = function, is_internal

    async def run(self, args: list[bytes]) -> Reply:
        self.signature.check_arity(args)
        value = await self._function(*self.signature.decode_arguments(args))
        return self.signature.encode_reply(value, is_internal=self._is_internal)


class Workflow(Procedure, Generic[P]):
    """A workflow. Calling it does not run its body, but returns the `Invocation` that starts it.

    The result of that is false if the id was in use.
    """

    def __init__(self, function: Callable[P, Awaitable[Any]], retention: timedelta) -> None:
        super().__init__(function, is_internal=False)
        if not self.signature.fewest or not self.signature.parameters[0][1].is_text:
            raise TypeError(f"{function.__qualname__}: its first parameter must be `id: str`")
        self.retention_ms = milliseconds("retention", retention)
        self.__doc__ = function.__doc__

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Invocation[bool]:
        words = self.signature.encode_arguments(args, kwargs)
        return must_use(Invocation(self.signature.name, words, typed(codec_of(bool))))
