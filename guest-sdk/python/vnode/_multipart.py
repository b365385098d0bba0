"""Reads the text fields of a `multipart/form-data` body (RFC 7578)."""

import re

from ._values import Invalid


def fields(content_type: str, body: str) -> list[tuple[str, str]]:
    """The names and values, without files."""
    boundary = _parameters(content_type).get("boundary", "")
    found: list[tuple[str, str]] = []
    for part in f"\r\n{body}".split(f"\r\n--{boundary}")[1:]:
        if boundary and part.startswith("--"):
            return found
        head, gap, value = part.partition("\r\n\r\n")
        disposition = re.search(r"(?im)^content-disposition:.*", head)
        parameters = _parameters(disposition[0] if disposition else "")
        if not gap or "name" not in parameters:
            break
        if "filename" not in parameters:
            found.append((parameters["name"].replace("%22", '"'), value))
    raise Invalid("the body is invalid: its parts are malformed or incomplete")


def _parameters(header: str) -> dict[str, str]:
    pairs = re.findall(r';\s*(\w+)=(?:"([^"]*)"|([^;\s]*))', header)
    return {name.lower(): quoted or bare for name, quoted, bare in pairs}
