"""Finds the modules that sources import, without running them."""

import ast
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

_STANDARD_LIBRARY = Path(os.__file__).parent
_STATEMENT = re.compile(
    rb"^[ \t]*(from[ \t]+\S+[ \t]+import[ \t]*\([^)]*\)|(?:from|import)[ \t](?:\\\r?\n|.)*)",
    re.MULTILINE,
)


def imported_modules(sources: Mapping[str, bytes], folders: Sequence[Path]) -> set[str]:
    """The modules that `sources` import from the standard library and from `folders`."""
    code = {path: text for path, text in sources.items() if path.endswith(".py")}
    own = {path.partition("/")[0].removesuffix(".py") for path in code}
    folders = [*folders, _STANDARD_LIBRARY]
    modules = set()
    for node in (node for text in code.values() for node in _nodes(text)):
        if isinstance(node, ast.Import):
            modules |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            members = (f"{node.module}.{alias.name}" for alias in node.names)
            modules |= {node.module, *(one for one in members if _is_module(one, folders))}
    return {module for module in modules if module.partition(".")[0] not in own}


def _nodes(text: bytes) -> Iterator[ast.AST]:
    try:
        yield from ast.walk(ast.parse(text))
    except (SyntaxError, ValueError):
        # The component's Python may be newer than this one, so parse only the imports.
        for statement in _STATEMENT.findall(text):
            if statement != text:
                yield from _nodes(statement)


def _is_module(name: str, folders: Sequence[Path]) -> bool:
    """Whether `from a import b` takes a module, and not only an attribute of `a`."""
    *packages, last = name.split(".")
    places = (folder.joinpath(*packages) for folder in folders)
    # Compare names exactly: some file systems would find `service.py` for `Service`.
    return any(place.is_dir() and {last, f"{last}.py"} & {*os.listdir(place)} for place in places)
