"""Reads a recorded command that `host history replay --case` has printed."""

from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes

from ._memory import private_prefix

Rows = dict[bytes, tuple[bytes, int | None]]
"""The value and the deadline of each key."""


@dataclass
class Case:
    now_ms: int = 0
    entity: bytes = b""
    user: str | None = None
    caller: str | None = None
    before: Rows = field(default_factory=dict)
    after: Rows = field(default_factory=dict)
    call: list[bytes] = field(default_factory=list)
    reply: bytes = b""

    @classmethod
    def parse(cls, text: str) -> "Case":
        case = cls()
        for number, line in enumerate(text.splitlines(), 1):
            label, *words = line.split() or ["#"]
            if label.startswith("#"):
                continue
            try:
                case._add(label, [b"" if one == "%" else unquote_to_bytes(one) for one in words])
            except ValueError:
                raise ValueError(f"line {number} of the case is invalid: {line}") from None
        if not case.call:
            raise ValueError("the case has no `call` line")
        return case

    def _add(self, label: str, words: list[bytes]) -> None:
        prefix = private_prefix(self.entity) if label.endswith("-private") else b""
        match label.removesuffix("-private"), words:
            case "time", [ms]:
                self.now_ms = int(ms)
            case "entity", [key]:
                self.entity = key
            case "user", [subject]:
                self.user = subject.decode()
            case "caller", [name]:
                self.caller = name.decode()
            case (("before" | "after") as side, [key, value, *deadline]):
                self.after[prefix + key] = (value, int(deadline[0]) if deadline else None)
                if side == "before":
                    self.before[prefix + key] = self.after[prefix + key]
            case "after", [key]:
                self.after.pop(prefix + key, None)
            case "call", [_, *_]:
                self.call = words
            case "reply", [reply]:
                self.reply = reply
            case _:
                raise ValueError
