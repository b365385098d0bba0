"""A service and the decorators that declare its commands."""

from collections.abc import Callable
from typing import Literal, TypedDict, TypeVar, Unpack, overload

from ._command import Aggregate, Command, Kind
from ._values import Reply

F = TypeVar("F", bound=Callable[..., Reply])


class Options(TypedDict, total=False):
    blind: bool
    """The command does not read its keys, so the host need not fetch them."""
    waits: bool
    """The command may call `effects.wait`."""
    aggregate: Aggregate
    """Run once for each of `*keys: Key`, wherever it is stored, and combine the replies."""


class Declare:
    """Declares a function as a command: `@service.write`, or `@service.write(blind=True)`."""

    def __init__(self, commands: dict[str, Command], kind: Kind) -> None:
        self._commands = commands
        self._kind = kind

    @overload
    def __call__(self, function: F, /) -> F: ...
    @overload
    def __call__(self, /, **options: Unpack[Options]) -> Callable[[F], F]: ...
    def __call__(
        self, function: F | None = None, /, **options: Unpack[Options]
    ) -> F | Callable[[F], F]:
        def declare(function: F) -> F:
            command = Command(function, self._kind, **options)
            if self._commands.setdefault(command.name, command) is not command:
                raise TypeError(f"command {command.name} is declared twice")
            return function

        return declare if function is None else declare(function)


class Service:
    """The commands of a guest. `src/app.py` must have one, named `service`.

    In a strong service the commands on one `{tag}` are linearizable. A causal one keeps the last of
    concurrent writes.
    """

    def __init__(
        self, name: str, *, version: str, consistency: Literal["strong", "causal"] = "strong"
    ) -> None:
        if consistency not in ("strong", "causal"):
            raise ValueError(f'consistency must be "strong" or "causal", not {consistency!r}')
        self.name = name
        self.version = version
        self.consistency = consistency
        self.commands: dict[str, Command] = {}
        self.read = Declare(self.commands, "read")
        """Declares a command that has a key and does not write."""
        self.write = Declare(self.commands, "write")
        """Declares a command that has a key and may write."""
        self.any = Declare(self.commands, "any")
        """Declares a command that needs no key and does not write."""
