"""Builds the project in the current directory into target/NAME.wasm. `host build` runs this.

It first installs componentize-py and the dependencies of pyproject.toml into a virtual environment.
With VNODE_DEV=1, as under `host dev`, it appends the sources to an interpreter that it builds once.
"""

import argparse
import os
import sys
from pathlib import Path

if sys.version_info < (3, 11):  # noqa: UP036
    sys.exit(f"error: the SDK needs Python 3.11 or later, but {sys.executable} is older")

from vnode_build import compiler, interpreter
from vnode_build.project import Project


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--venv", type=Path, default=Path(".venv"), help="default: .venv")
    parser.add_argument("--output", type=Path, help="default: target/NAME.wasm")
    parser.add_argument("--bindings", type=Path, help="only write the bindings here, for mypy")
    args = parser.parse_args()

    project = Project(args.venv)
    project.install(compiler.PACKAGE)
    if args.bindings:
        compiler.write_bindings(project, args.bindings)
        return
    output = args.output or Path("target", f"{project.name}.wasm")
    output.parent.mkdir(parents=True, exist_ok=True)
    if os.environ.get("VNODE_DEV") == "1":
        interpreter.build(project, output)
    else:
        compiler.build(project, output)


if __name__ == "__main__":
    main()
