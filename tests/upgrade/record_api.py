"""Turns rustdoc's JSON into a test that compiles only while a release's public API exists.

Usage: record_api.py VERSION CRATE.json... > host/tests/released_api/FILE.rs
host/docs/internals/formats.md has the command that makes the JSON.
"""

import json
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]
SECTIONS = ("items", "methods", "structs", "open_structs", "enums")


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


def main() -> None:
    version, *files = sys.argv[1:]
    crates = [Crate(Path(file)) for file in sorted(files)]
    print(f"//! The public API of release {version}, recorded by tests/upgrade/record_api.py.")
    for section in SECTIONS:
        print(f"\n{section}! {{")
        for line in (line for crate in crates for line in crate.lines[section]):
            print(textwrap.fill(line, 100, initial_indent=" " * 4, subsequent_indent=" " * 8))
        print("}")


if __name__ == "__main__":
    main()
