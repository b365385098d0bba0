"""The host's limits on one run of a workflow."""

from .._calls import CommandCall
from .._runtime import HttpRequest
from .._steps import Event
from .._values import Error
from ._log import Log, Logged

_STEPS_MAX = 2000
_FULL = "the workflow's log is full"


class Usage:
    """How much of its limits a run has used."""

    def __init__(self, log: Log) -> None:
        cancelled, full = sum(one.is_cancelled for one in log.steps), f"-TOOBIG {_FULL}".encode()
        self._name = log.name
        self._steps = len(log.steps) - cancelled
        self._bytes = sum(len(one.value) for one in log.results)
        # Once the code has been told to stop, any further step may be compensation.
        self._is_unwinding = cancelled > 0 or any(one.value.startswith(full) for one in log.results)

    def admit(self, new: list[Logged]) -> None:
        """Fails if the new steps leave their workflow stuck."""
        for logged in new:
            if self._steps + len(new) > self._steps_max(logged) and not logged.continuation:
                raise AssertionError(f"{self._name} has more than {_STEPS_MAX} steps")

    def check_room(self, logged: Logged) -> None:
        """Fails a new step if the results fill the log."""
        if logged.step.shielded or self._is_unwinding or logged.continuation:
            return
        limit = {CommandCall: 8, HttpRequest: 8, Event: 12}.get(type(logged.step.action))
        if limit and self._bytes >= limit << 20:
            raise Error(f"{_FULL}; let it continue as new", "TOOBIG")

    def stored(self, result: bytes) -> bytes:
        """What the log stores for the result of an attempt."""
        if len(result) <= 1024 or self._bytes + len(result) <= 16 << 20:
            return result
        return f"-TOOBIG {_FULL}, but the step has taken effect\r\n".encode()

    def _steps_max(self, logged: Logged) -> int:
        if logged.step.shielded:
            return 2 * _STEPS_MAX + 500
        if self._is_unwinding:
            return 2 * _STEPS_MAX + 200
        is_attempted = isinstance(logged.step.action, CommandCall | HttpRequest)
        return _STEPS_MAX if is_attempted else _STEPS_MAX + 100
