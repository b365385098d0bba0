"""Encodes and decodes RESP3."""

from typing import Any

from ._values import INT_MAX, INT_MIN, Error, Reply, Status, Verbatim, error_of, not_a_reply


def resp(value: Reply) -> bytes:
    """Encodes a reply as RESP3."""
    if type(value) is int and INT_MIN <= value <= INT_MAX:
        return b":%d\r\n" % value
    if isinstance(value, bytes):
        return b"$%d\r\n%b\r\n" % (len(value), value)
    if isinstance(value, str):
        return b"+%b\r\n" % value.encode() if isinstance(value, Status) else resp(value.encode())
    if value is None:
        return b"_\r\n"
    if isinstance(value, bool):
        return b"#t\r\n" if value else b"#f\r\n"
    if isinstance(value, int):
        return (b":%d\r\n" if INT_MIN <= value <= INT_MAX else b"(%d\r\n") % value
    if isinstance(value, float):
        return b",%a\r\n" % value
    if isinstance(value, (list, tuple)):
        return b"*%d\r\n%b" % (len(value), b"".join(map(resp, value)))
    if isinstance(value, dict):
        return b"%%%d\r\n%b" % (len(value), b"".join(resp(k) + resp(v) for k, v in value.items()))
    if isinstance(value, Verbatim):
        text = value.text.encode()
        return b"=%d\r\ntxt:%b\r\n" % (len(text) + 4, text)
    raise not_a_reply(value)


def resp_error(error: Error) -> bytes:
    """Encodes an error as RESP3."""
    line = f"{error.code} {error.message}".encode(errors="replace")
    return b"-%b\r\n" % line.replace(b"\r", b" ").replace(b"\n", b" ")


def read(data: bytes) -> Any:
    """Decodes one value, or raises it if it is an error. An error inside a value is an `Error`."""
    if data.startswith(b":"):
        return int(data[1:])
    value = _read(data, 0)[0]
    if isinstance(value, Error):
        raise value
    return value


def _read(data: bytes, at: int) -> tuple[Any, int]:
    """The value at a position, and the position after it."""
    end = data.index(b"\r\n", at)
    sign, head, at = chr(data[at]), data[at + 1 : end], end + 2
    if sign in "$=":
        end = at + int(head)
        return data[at:end] if sign == "$" else Verbatim(data[at + 4 : end].decode()), end + 2
    if sign not in "*~%":
        return _scalar(sign, head), at
    items = []
    for _ in range(int(head) * (2 if sign == "%" else 1)):
        item, at = _read(data, at)
        items.append(item)
    return dict(zip(items[::2], items[1::2], strict=True)) if sign == "%" else items, at


def _scalar(sign: str, line: bytes) -> Any:
    match sign:
        case ":" | "(":
            return int(line)
        case "_":
            return None
        case "#":
            return line == b"t"
        case ",":
            return float(line)
        case "+":
            return Status(line.decode(errors="replace"))
        case "-":
            code, _, message = line.decode(errors="replace").rstrip().partition(" ")
            return error_of(code, message)
    raise ValueError(f"{sign!r} is not a type of RESP3")
