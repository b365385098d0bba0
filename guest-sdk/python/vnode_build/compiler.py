"""Runs componentize-py."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from . import wasm
from .project import SDK, SOURCES, Project, files_in, run
from .table_code import table_code
from .variables import declared

PACKAGE = "componentize-py==0.26.0"
FEATURES = {"app", "fetch", "identity", "migration", "outbound", "table"}
"""The SDK's modules that need a world of world.wit."""

_SQLITE_USE = re.compile(rb"sqlite(\+pysqlite)?://|backends\.sqlite3")
# These huge functions run only before the snapshot, or when the interpreter exits.
_SPENT = {
    "__wasm_apply_data_relocs",
    "_PyAST_Fini",
    "_PyUnicode_InitStaticStrings",
    "add_ast_annotations",
}


def features_of(modules: Set[str]) -> set[str]:
    """The features of a guest that imports these modules."""
    features = {feature for feature in FEATURES if f"vnode.{feature}" in modules}
    if modules & {"vnode.asgi", "vnode.wsgi"}:
        features |= {"app", "fetch"}
    if "vnode.blocking" in modules:
        features.add("app")
    if "vnode.files" in modules:
        features.add("fetch")
    return features | {"identity", "outbound", "table"} if "app" in features else features


def write_bindings(project: Project, folder: Path) -> None:
    with TemporaryDirectory() as scratch:
        command = _command(project, FEATURES | {"blocking", "source"}, scratch)
        run([*command, "bindings", folder], "cannot generate the bindings")


def build(project: Project, output: Path) -> None:
    """The release build. No two snapshots are equal, so the host compares a hash of the inputs."""
    modules = project.imports()
    project.check_types()
    sources, installed = files_in(SOURCES, with_hidden=True), project.installed_files()
    sections: dict[bytes, object] = {b"vnode-inputs": [sources, installed, variables()]}
    if "vnode.table" in modules and (code := table_code(sources)) is not None:
        sections[b"vnode-table-code"] = [code, installed]
    digests = {name: project.fingerprint(inputs) for name, inputs in sections.items()}
    needs_sources = componentize(project, features_of(modules), modules, output)
    with output.open("ab") as file:
        # The sources of an editable package may be anywhere, so every build counts as a change.
        if not project.has_editable_package():
            file.writelines(wasm.custom_section(*section) for section in digests.items())
        if needs_sources:
            file.write(source_section(sources))


def pack(sources: Mapping[str, bytes]) -> bytes:
    """The content of the section of wit/source.wit, as vnode/_sources.py reads it."""
    sizes = json.dumps({path: len(data) for path, data in sources.items()})
    return b"".join([sizes.encode(), b"\n", *sources.values()])


def source_section(sources: Mapping[str, bytes]) -> bytes:
    return wasm.custom_section(b"vnode-source", pack(sources))


def componentize(project: Project, features: Set[str], modules: Set[str], output: Path) -> bool:
    """Builds a component that has these features, and has loaded these modules.

    Returns whether top-level code reads a setting or a secret. The component then has only the
    packages, because a snapshot must not keep what that code has made of a stand-in.
    """
    # Most saves under `host dev` do not get here, and should not wait for this import.
    from . import packages

    with TemporaryDirectory() as scratch, TemporaryDirectory() as folder:
        staged = packages.stage(project, Path(folder))
        print(f"compiling {project.name}", file=sys.stderr)
        imports_asyncio = any(one.partition(".")[0] == "asyncio" for one in modules)
        needs_loop = staged.need_event_loop or imports_asyncio or "vnode.asgi" in modules
        has_loop = "app" in features and needs_loop
        code = b"".join(text for path, text in project.sources.items() if path.endswith(".py"))
        # SQLAlchemy and Django import the driver that a URL or a setting names.
        modules = modules | {"sqlite3"} if _SQLITE_USE.search(code) else modules
        may_block = staged.may_block or packages.BLOCKING_USE.search(code) or b"time.sleep(" in code
        may_block = may_block or "httpx" in staged.sizes or "vnode.blocking" in modules
        blocks = "app" in features and bool(may_block)
        features = features | {"fetch"} if has_loop or blocks else features
        features = features | {"blocking"} if blocks else features
        plan: dict[str, object] = {
            "absent": FEATURES - features,
            "modules": modules,
            "attributes": {name.decode() for name in re.findall(rb"\.(\w+)", code)},
            "packages": [*staged.sizes],
            "native": staged.missing,
            "native_users": staged.native_users,
            "has_loop": has_loop,
            "blocks": blocks,
        }
        plan["secrets"], plan["stand_ins"] = variables()
        # The component sees each of these folders under its number.
        folders = (SOURCES, SDK, scratch, folder, bytecode := project.cache("bytecode"))
        paths = [f"--python-path={path}" for path in folders]
        built = Path(scratch, "component.wasm")

        def is_large(report: dict[str, Any]) -> bool:
            if "is_too_large" in report or "refused" in report:
                return "is_too_large" in report
            return packages.is_near_memory_limit(wasm.memory_bytes(built.read_bytes()))

        def snapshot(preloaded: list[str] | None) -> dict[str, Any]:
            chosen = features if preloaded is None else features | {"source"}
            whole = plan | {"features": chosen, "preloaded": preloaded}
            Path(scratch, "plan.json").write_text(json.dumps(whole, default=sorted))
            command = [*_command(project, chosen, scratch), "componentize", *paths, "component"]
            command += ["--output", built]
            cached_at = bytecode.stat().st_mtime_ns
            report = _run(project, command, Path(scratch, "report.json"))
            # Compiling a huge module grows the interpreter's memory, which never shrinks. A second
            # run finds that module's bytecode in the cache.
            if bytecode.stat().st_mtime_ns != cached_at and is_large(report):
                report = _run(project, command, Path(scratch, "report.json"))
            if "is_too_large" in report:
                sys.exit(packages.too_large(staged))
            if "refused" in report:
                sys.exit(packages.refusal(staged, report["refused"]))
            return report

        report = snapshot(None)
        if report["variables"]:
            # In development, the interpreter outlives this version of the sources.
            plan["outline"] = None if "source" in features else report["outline"]
            _without_project(snapshot, report, features)
        unused = partial(_unused_functions, has_sqlite=report["has_sqlite"])
        component = wasm.stub_functions(built.read_bytes(), unused)
    size, memory = output.write_bytes(component), wasm.memory_bytes(component)
    for warning in (*report["warnings"], *packages.warnings(staged, size, memory)):
        print(f"warning: {warning}", file=sys.stderr)
    return bool(report["variables"])


def variables() -> tuple[list[str], dict[str, str]]:
    try:
        return declared()
    except (OSError, ValueError, TypeError, AttributeError) as error:
        sys.exit(f"error: cannot read vnode.toml: {error}")


def _without_project(
    snapshot: Callable[[list[str]], dict[str, Any]], first: dict[str, Any], features: Set[str]
) -> None:
    """Snapshots the packages that the `first` run loaded, except those that read a variable."""
    if "migration" in features:
        sys.exit(
            f"error: top-level code reads {', '.join(first['variables'])}, but this guest has a "
            "migration, and migrations run without the service's settings\n"
            "  next: read os.environ in a handler"
        )
    preloaded: list[str] = first["loaded"]
    while (report := snapshot(preloaded))["variables"]:
        if not report["reader"]:
            sys.exit(
                f"error: a package reads {', '.join(report['variables'])} during the build\n"
                "  next: give the variable another name, and pass its value to the package"
            )
        preloaded = [one for one in preloaded if one.partition(".")[0] != report["reader"]]


def _run(project: Project, command: list[str | Path], report_file: Path) -> dict[str, Any]:
    """Runs the compiler, and returns what vnode/_exports/program.py has reported."""
    # With this, the top level can also import a package that was installed by hand.
    env = os.environ | {"VIRTUAL_ENV": str(project.venv.resolve()), "RUST_BACKTRACE": "0"}
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    report: dict[str, Any] = json.loads(report_file.read_bytes()) if report_file.exists() else {}
    # The compiler's engine copies at most 128 MiB out of an instance.
    if "too much data is being copied" in done.stderr:
        return {"is_too_large": True}
    if done.returncode != 0 and "refused" not in report:
        why = report.get("error", done.stderr)
        if names := ", ".join(report.get("variables", [])):
            why += (
                f"\n  next: the build uses placeholder values for {names}; if one must have a "
                "certain format, put a made-up value under [stand_ins] in vnode.toml"
            )
        sys.exit(f"error: cannot compile {project.name}: {why}")
    return report


def _unused_functions(names: list[str], *, has_sqlite: bool) -> Iterator[int]:
    """The functions to stub out: a quarter of the interpreter, which a node need not compile."""
    yield from (at for at, name in enumerate(names) if name in _SPENT)
    # SQLite is one object file, so its functions are consecutive.
    sqlite = [at for at, name in enumerate(names) if name.startswith("sqlite3")]
    if "PyInit__sqlite3" in names and not has_sqlite:
        yield from range(sqlite[0], sqlite[-1] + 1)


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
        # The default, `wit`, would hide a package or a project's module of that name.
        *("--bindings-module", "wit_world"),
        *("--import-interface-name", "wasi:config/store@0.2.0-rc.1=config"),
    ]
