"""A command: its arity, keys and syntax derived from a signature, and parsing its arguments."""

import inspect
import math
import sys
from collections.abc import Callable
from operator import call
from types import NoneType, UnionType
from typing import Literal, NamedTuple, TypeAlias, Union, get_args, get_origin

from ._runtime import command_name
from ._values import Error, Key, Reply, parse_int

Kind: TypeAlias = Literal["read", "write", "any"]
Aggregate: TypeAlias = Literal["sum", "concat", "all-ok"]
Parser: TypeAlias = Callable[[bytes], object]


class Keys(NamedTuple):
    """Which arguments are keys. The command's name is at position 0, and -1 is the last."""

    first: int
    last: int
    step: int


def summary_of(function: Callable[..., object]) -> str:
    return (inspect.getdoc(function) or "").partition("\n")[0]


def _parse_text(word: bytes) -> str:
    try:
        return word.decode()
    except UnicodeDecodeError:
        raise Error("value is not valid UTF-8") from None


def _parse_float(word: bytes) -> float:
    try:
        if not math.isnan(number := float(word)):
            return number
    except ValueError:
        pass
    raise Error("value is not a valid float")


_PARSERS: dict[object, Parser] = {
    Key: Key,
    bytes: bytes,
    str: _parse_text,
    int: parse_int,
    float: _parse_float,
}


class Command:
    def __init__(
        self,
        function: Callable[..., Reply],
        kind: Kind,
        *,
        blind: bool = False,
        waits: bool = False,
        aggregate: Aggregate | None = None,
    ) -> None:
        self.function = function
        self.name = command_name(function)
        self.summary = summary_of(function)
        self.kind = kind
        self.writes = kind == "write"
        self.blind = blind
        self.waits = waits
        self.aggregate = aggregate
        if inspect.iscoroutinefunction(function):
            raise self._invalid("it cannot be async; use effects to do something later")
        self._read_signature()

    def _read_signature(self) -> None:
        self._parsers: list[Parser] = []
        self._rest: Parser | None = None
        self._required = 0
        parameters = inspect.signature(self.function).parameters.values()
        self.syntax = " ".join(map(self._add, parameters))
        self._most = sys.maxsize if self._rest else len(self._parsers)
        self.arity = (self._required + 1) * (1 if self._required == self._most else -1)
        self.keys = self._find_keys()
        self.key_slice = self._key_slice()
        """Selects the keys from the arguments."""

    def run(self, args: list[bytes]) -> Reply:
        self.check_arity(args)
        parsers = self._parsers
        if self._rest:
            parsers = parsers + [self._rest] * (len(args) - len(parsers))
        return self.function(*map(call, parsers, args))

    def check_arity(self, args: list[bytes]) -> None:
        if not self._required <= len(args) <= self._most:
            raise Error(f"wrong number of arguments for '{self.name.lower()}' command")

    def _add(self, parameter: inspect.Parameter) -> str:
        """Adds the next parameter, and returns its syntax."""
        name, hint = parameter.name, parameter.annotation
        if isinstance(hint, str):
            # `get_type_hints` would also resolve the return type, whose names may not be imported.
            hint = eval(hint, inspect.unwrap(self.function).__globals__)
        if get_origin(hint) in (Union, UnionType):
            types = [one for one in get_args(hint) if one is not NoneType]
            hint = types[0] if len(types) == 1 else None
        if hint not in _PARSERS:
            raise self._invalid(f"annotate {name} as Key, bytes, str, int or float")
        if parameter.kind in (parameter.KEYWORD_ONLY, parameter.VAR_KEYWORD):
            raise self._invalid(f"{name} must be positional")
        if parameter.kind is parameter.VAR_POSITIONAL:
            self._rest = _PARSERS[hint]
            if hint is not Key or Key in self._parsers:
                return f"[{name} ...]"
            self._required = len(self._parsers) + 1
            return f"{name} [{name} ...]"
        self._parsers.append(_PARSERS[hint])
        if parameter.default is parameter.empty:
            self._required += 1
            return name
        if hint is Key and self.kind != "any":
            raise self._invalid(f"the key {name} cannot have a default")
        return f"[{name}]"

    def _find_keys(self) -> Keys | None:
        at = [n for n, parser in enumerate([*self._parsers, self._rest], 1) if parser is Key]
        if self.aggregate and (self._rest is not Key or len(at) > 1):
            raise self._invalid("with an aggregate, its only keys must be `*keys: Key`")
        if not at:
            if self.kind != "any":
                raise self._invalid("it needs a parameter of type Key, by which it is routed")
            return None
        step = at[1] - at[0] if len(at) > 1 and self._rest is not Key else 1
        if at != list(range(at[0], at[-1] + 1, step)):
            raise self._invalid("its keys must be evenly spaced; put them next to each other")
        return Keys(at[0], -1 if self._rest is Key else at[-1], step)

    def _key_slice(self) -> slice:
        first, last, step = self.keys or (1, 0, 1)
        return slice(first - 1, None if last == -1 else last, step)

    def _invalid(self, why: str) -> TypeError:
        return TypeError(f"command {self.name}: {why}")
