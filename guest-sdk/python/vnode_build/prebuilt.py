"""The native extensions that were installed with the host, such as the core of pydantic."""

import os
from pathlib import Path

SUFFIX = ".cpython-315-wasm32-wasi.so"


def prebuilt() -> dict[tuple[str, str], Path]:
    """The libraries by their package and version. `host build` names their folder."""
    folder = os.environ.get("VNODE_PYTHON_EXTENSIONS")
    libraries = {}
    for path in sorted(Path(folder).glob(f"*{SUFFIX}")) if folder else ():
        package, _, version = path.name.removesuffix(SUFFIX).rpartition("-")
        libraries[package, version] = path
    return libraries
