"""Reads the parts of a `multipart/form-data` body (RFC 7578)."""

import re

from ._values import Invalid


def parts(content_type: str, body: str) -> list[tuple[dict[str, str], str]]:
    """The `name`, `type` and any `filename` of each part, with its content."""
    boundary = _parameters(content_type).get("boundary", "")
    found: list[tuple[dict[str, str], str]] = []
    for part in f"\r\n{body}".split(f"\r\n--{boundary}")[1:]:
        if boundary and part.startswith("--"):
            return found
        head, gap, value = part.partition("\r\n\r\n")
        disposition = re.search(r"(?im)^content-disposition:.*", head)
        parameters = _parameters(disposition[0] if disposition else "")
        if not gap or "name" not in parameters:
            break
        kind = re.search(r"(?im)^content-type:(.*)", head)
        names = {key: text.replace("%22", '"') for key, text in parameters.items()}
        found.append((names | {"type": kind[1].strip() if kind else "text/plain"}, value))
    raise Invalid("the body is invalid: its parts are malformed or incomplete")


def fields(content_type: str, body: str) -> list[tuple[str, str]]:
    """The names and values, without files."""
    found = parts(content_type, body)
    return [(head["name"], value) for head, value in found if "filename" not in head]


def _parameters(header: str) -> dict[str, str]:
    pairs = re.findall(r';\s*(\w+)=(?:"([^"]*)"|([^;\s]*))', header)
    return {name.lower(): quoted or bare for name, quoted, bare in pairs}
