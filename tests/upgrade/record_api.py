"""Adds a release's offered API to a test that compiles only while all released items exist.

Usage: record_api.py CRATE.json...
host/docs/internals/formats.md has the command that makes rustdoc's JSON.
"""

import json
import re
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]
SECTIONS = ("items", "methods", "structs", "open_structs", "enums")
RECORD = Path(__file__).parents[2] / "host/tests/released_api/recorded.rs"
# The releases up to 0.1.3 offered all their crates, and the record keeps those items.
OFFERED = ("guest_sdk", "vnode_config::Config ", "vnode_server::node::Node ")


def identifier(name: str) -> str:
    return f"r#{name}" if name in ("in", "type") else name


def has_parameters(item: Json) -> bool:
    """Whether an item cannot be named without choosing types."""
    return any("lifetime" not in one["kind"] for one in item["generics"]["params"])


class Crate:
    """The public paths of one crate, as lines for the macros in macros.rs."""

    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_text())
        self.index: dict[str, Json] = document["index"]
        self.lines: dict[str, list[str]] = {section: [] for section in SECTIONS}
        self.described: set[int] = set()
        root = self.index[str(document["root"])]
        self.add_module(root, root["name"])

    def get(self, ids: list[int]) -> Iterator[Json]:
        return (self.index[str(one)] for one in ids if str(one) in self.index)

    def exports(self, module: Json) -> Iterator[tuple[str, Json | None]]:
        """The names in a module, each with its item unless that is of another crate."""
        for item in self.get(module["inner"]["module"]["items"]):
            use = item["inner"].get("use")
            target = next(self.get([use["id"]]), None) if use else item
            if not use:
                yield item["name"], item
            elif not use["is_glob"]:
                yield use["name"], target
            elif target and "module" in target["inner"]:
                yield from self.exports(target)

    def add_module(self, module: Json, path: str, parents: tuple[int, ...] = ()) -> None:
        # A prelude may export a module that contains it.
        if module["id"] in parents:
            return
        exports = sorted(self.exports(module), key=lambda export: export[0])
        if names := sorted({name for name, _ in exports} - {"_"}):
            self.lines["items"].append(f"{path} {{ {' '.join(names)} }}")
        for name, item in exports:
            if item and "module" in item["inner"]:
                self.add_module(item, f"{path}::{name}", (*parents, module["id"]))
            elif item and item["id"] not in self.described:
                self.described.add(item["id"])
                self.add_type(item, f"{path}::{name}")

    def add_type(self, item: Json, path: str) -> None:
        inner = item["inner"].get("struct") or item["inner"].get("enum")
        if not inner or has_parameters(inner):
            return
        if methods := sorted(self.methods(inner)):
            self.lines["methods"].append(f"{path} {{ {' '.join(methods)} }}")
        is_open = "non_exhaustive" in item["attrs"]
        if "variants" in inner and not is_open and not inner["has_stripped_variants"]:
            variants = " ".join(self.variant(one) for one in self.get(inner["variants"]))
            self.lines["enums"].append(f"{path} {{ {variants} }}")
        kind = inner.get("kind")
        plain = kind.get("plain") if isinstance(kind, dict) else None
        if plain and plain["fields"]:
            section = "open_structs" if is_open or plain["has_stripped_fields"] else "structs"
            self.lines[section].append(f"{path} {{ {self.names(plain['fields'])} }}")

    def methods(self, inner: Json) -> Iterator[str]:
        for block in (one["inner"]["impl"] for one in self.get(inner["impls"])):
            if block["trait"] is None and not has_parameters(block):
                for item in self.get(block["items"]):
                    function = item["inner"].get("function")
                    if not function or not has_parameters(function):
                        yield item["name"]

    def names(self, fields: list[int]) -> str:
        return " ".join(identifier(field["name"]) for field in self.get(fields))

    def variant(self, item: Json) -> str:
        kind = item["inner"]["variant"]["kind"]
        if kind == "plain":
            return str(item["name"])
        if "tuple" in kind:
            return f"{item['name']}({' '.join(map(str, range(len(kind['tuple']))))})"
        return f"{item['name']}({self.names(kind['struct']['fields'])})"


def recorded(text: str, section: str) -> list[str]:
    """The lines of one section of a record."""
    body = re.search(rf"^{section}! {{$(.*?)^}}$", text, re.DOTALL | re.MULTILINE)
    return [
        " ".join(line.split())
        for line in re.findall(r"\S+ {.*?}", body[1] if body else "", re.DOTALL)
    ]


def merged(lines: list[str]) -> Iterator[str]:
    """One line for each path, with all its names."""
    paths: dict[str, dict[str, None]] = {}
    for line in lines:
        path, names = line.split(" ", 1)
        paths.setdefault(path, {}).update(dict.fromkeys(re.findall(r"[\w#]+(?:\(.*?\))?", names)))
    return (" ".join([path, "{", *paths[path], "}"]) for path in sorted(paths))


def main() -> None:
    crates, earlier = [Crate(Path(file)) for file in sys.argv[1:]], RECORD.read_text()
    text = "//! The API of the releases from 0.1.1 on, recorded by tests/upgrade/record_api.py.\n"
    for section in SECTIONS:
        new = [
            line for crate in crates for line in crate.lines[section] if line.startswith(OFFERED)
        ]
        text += f"\n{section}! {{\n"
        for line in merged(recorded(earlier, section) + new):
            text += (
                textwrap.fill(line, 100, initial_indent=" " * 4, subsequent_indent=" " * 8) + "\n"
            )
        text += "}\n"
    RECORD.write_text(text)


if __name__ == "__main__":
    main()
