"""Builds the project in the current directory into target/NAME.wasm. `host build` runs this.

It first installs componentize-py and the dependencies of pyproject.toml into a virtual environment.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

if sys.version_info < (3, 11):  # noqa: UP036
    sys.exit(f"error: the SDK needs Python 3.11 or later, but {sys.executable} is older")

import tomllib

COMPILER = "componentize-py==0.25.1"
SDK = Path(__file__).resolve().parent
WORLD: list[str | Path] = [
    *("--wit-path", SDK / "wit", "--wit-path", SDK / "world.wit"),
    *("--world", "vnode:python/python-guest"),
    *("--import-interface-name", "vnode:host/store@0.1.0=store"),
    *("--import-interface-name", "wasi:config/store@0.2.0-rc.1=config"),
]


def run(command: list[str | Path], failure: str) -> None:
    if subprocess.run(command, stdout=sys.stderr, check=False).returncode != 0:
        sys.exit(f"error: {failure}")


def read_project() -> tuple[str, list[str]]:
    """The project's name, and the packages that it needs."""
    try:
        manifest = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))
        project, groups = manifest["project"], manifest.get("dependency-groups", {})
        tools = [tool for tool in groups.get("dev", []) if isinstance(tool, str)]
        return project["name"], [COMPILER, *project.get("dependencies", []), *tools]
    except (OSError, tomllib.TOMLDecodeError) as error:
        sys.exit(f"error: cannot read pyproject.toml: {error}")
    except KeyError:
        sys.exit('error: pyproject.toml needs `name = "…"` under [project]')


def install(venv: Path, packages: list[str]) -> None:
    stamp, wanted = venv / "installed.txt", "\n".join(packages)
    if stamp.exists() and stamp.read_text() == wanted:
        return
    print(f"installing {', '.join(packages)} into {venv}", file=sys.stderr)
    if not (venv / "bin/pip").exists():
        hint = "on Debian and Ubuntu, install python3-venv"
        run([sys.executable, "-m", "venv", venv], f"cannot create {venv}; {hint}")
    pip: list[str | Path] = [venv / "bin/python", "-m", "pip", "--disable-pip-version-check"]
    run([*pip, "install", "--quiet", *packages], "pip could not install the packages")
    stamp.write_text(wanted)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--venv", type=Path, default=Path(".venv"), help="default: .venv")
    parser.add_argument("--output", type=Path, help="default: target/NAME.wasm")
    parser.add_argument("--bindings", type=Path, help="only write the bindings here, for mypy")
    args = parser.parse_args()

    name, packages = read_project()
    install(args.venv, packages)
    # componentize-py finds the installed packages through this.
    os.environ["VIRTUAL_ENV"] = str(args.venv.resolve())
    compiler = [args.venv / "bin/componentize-py", "--quiet", *WORLD]
    if args.bindings:
        run([*compiler, "bindings", args.bindings], "cannot generate the bindings")
        return
    output = args.output or Path("target", f"{name}.wasm")
    output.parent.mkdir(parents=True, exist_ok=True)
    print(f"compiling {name}", file=sys.stderr)
    paths: list[str | Path] = ["--python-path", "src", "--python-path", SDK]
    run([*compiler, "componentize", *paths, "component", "-o", output], f"cannot compile {name}")


if __name__ == "__main__":
    main()
