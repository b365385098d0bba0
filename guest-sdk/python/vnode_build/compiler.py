"""Runs componentize-py."""

import json
import os
import sys
from collections.abc import Iterable, Set
from pathlib import Path
from tempfile import TemporaryDirectory

from .project import SDK, SOURCES, Project, run

PACKAGE = "componentize-py==0.25.1"
FEATURES = {"app", "fetch", "identity", "migration", "outbound"}
"""The SDK's modules that need a world of world.wit. Older hosts lack those interfaces."""


def features_of(modules: Set[str]) -> set[str]:
    """The features of a guest that imports these modules."""
    features = {feature for feature in FEATURES if f"vnode.{feature}" in modules}
    if "vnode.files" in modules:
        features.add("fetch")
    return features | {"identity", "outbound"} if "app" in features else features


def write_bindings(project: Project, folder: Path) -> None:
    with TemporaryDirectory() as scratch:
        command = _command(project, FEATURES | {"source"}, scratch)
        run([*command, "bindings", folder], "cannot generate the bindings")


def componentize(project: Project, features: Set[str], modules: Set[str], output: Path) -> None:
    """Builds a component that has these features, and has loaded these modules."""
    print(f"compiling {project.name}", file=sys.stderr)
    # componentize-py finds the installed packages through this.
    os.environ["VIRTUAL_ENV"] = str(project.venv.resolve())
    plan = {"features": features, "absent": FEATURES - features, "modules": modules}
    with TemporaryDirectory() as scratch:
        Path(scratch, "plan.json").write_text(json.dumps(plan, default=sorted))
        paths = [f"--python-path={path}" for path in (SOURCES, SDK, scratch)]
        command = [*_command(project, features, scratch), "componentize", *paths, "component"]
        run([*command, "--output", output], f"cannot compile {project.name}")


def _command(project: Project, features: Iterable[str], scratch: str) -> list[str | Path]:
    # componentize-py panics if it has to merge the worlds itself.
    includes = "".join(
        f"include vnode:python/python-{one};" for one in ("guest", *sorted(features))
    )
    world = Path(scratch, "world.wit")
    world.write_text(f"package vnode:build; world guest {{ {includes} }}")
    return [
        *(project.venv / "bin/componentize-py", "--quiet"),
        *("--wit-path", SDK / "wit", "--wit-path", SDK / "world.wit", "--wit-path", world),
        *("--world", "vnode:build/guest"),
        *("--import-interface-name", "vnode:host/store@0.1.0=store"),
        *("--import-interface-name", "wasi:config/store@0.2.0-rc.1=config"),
    ]
