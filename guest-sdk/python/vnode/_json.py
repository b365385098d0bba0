"""JSON with the same bytes as the Rust SDK writes."""

import json
import re
from typing import Any, NoReturn

_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode
_STRING_OR_SMALL_FLOAT = re.compile(r'"(?:\\.|[^"\\])*"|(\d)(?:\.(\d+))?e-0(\d)')


def dumps(value: object) -> str:
    """Compact JSON, in which text that is not ASCII is not escaped."""
    text = _encode(value)
    return _STRING_OR_SMALL_FLOAT.sub(_respell, text) if "e-0" in text else text


def _respell(found: re.Match[str]) -> str:
    """Python writes `1e-05` and `1e-06` where Rust writes `0.00001` and `1e-6`."""
    first, rest, exponent = found.groups("")
    if not first:
        return found[0]
    return f"0.0000{first}{rest}" if exponent == "5" else found[0].replace("e-0", "e-")


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


_decode = json.JSONDecoder(parse_constant=_refuse).decode


def loads(data: bytes | str) -> Any:
    """Parses JSON. Raises `ValueError` for any input that is not JSON in UTF-8."""
    try:
        return _decode(data if isinstance(data, str) else data.decode())
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
