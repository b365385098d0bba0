"""Provides native extensions as libraries that componentize-py links.

An installed host comes with one version of each. Any other is compiled from its Rust sources.
"""

import fcntl
import os
import subprocess
import sys
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory

from .prebuilt import SUFFIX, prebuilt
from .project import Project, run

_TARGET = "wasm32-wasip2"
_PYO3_CONFIG = """\
implementation=CPython
version=3.15
shared=true
pointer_width=32
suppress_build_script_link_lines=true
"""


def library(project: Project, package: str, version: str, module: str) -> Path:
    """The library of a package's extension module. It is compiled at most once on each machine."""
    if ready := prebuilt().get((package, version)):
        return ready
    cached = project.cache("extensions") / f"{package}-{version}{SUFFIX}"
    with cached.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not cached.exists():
            linker = _linker(package, version)
            print(f"compiling {package} {version} once, which takes minutes", file=sys.stderr)
            with TemporaryDirectory() as scratch:
                archive = _compile(_download(project, f"{package}=={version}", Path(scratch)))
                _link(linker, archive, module, cached.with_suffix(".tmp"))
            cached.with_suffix(".tmp").replace(cached)
    return cached


def _linker(package: str, version: str) -> Path:
    def libraries(*target: str) -> Path:
        command = ["rustc", "--print", "target-libdir", *target]
        return Path(subprocess.check_output(command, text=True).strip())

    step = f"run `rustup target add {_TARGET}`"
    try:
        if libraries("--target", _TARGET).is_dir():
            return libraries().with_name("bin") / "rust-lld"
    except (OSError, subprocess.CalledProcessError):
        step = f"install Rust (https://rustup.rs), and {step}"
    for ready in (other for name, other in prebuilt() if name == package):
        step = f"allow {package} {ready} in pyproject.toml, which comes with the host; or {step}"
    sys.exit(f"error: {package} {version} must be compiled from Rust for {_TARGET}\n  next: {step}")


def _download(project: Project, requirement: str, folder: Path) -> Path:
    source_only = f"--no-binary={requirement.partition('==')[0]}"
    failure = f"cannot get the source of {requirement}"
    run([*project.pip, "download", "--no-deps", source_only, "-d", folder, requirement], failure)
    (archive,) = folder.iterdir()
    run(["tar", "-xzf", archive, "-C", folder], failure)
    return folder / archive.name.removesuffix(".tar.gz")


def _compile(source: Path) -> Path:
    maturin = tomllib.loads((source / "pyproject.toml").read_text("utf-8"))["tool"]["maturin"]
    (source / "pyo3.txt").write_text(_PYO3_CONFIG)
    environment = os.environ | {
        "PYO3_CONFIG_FILE": str(source / "pyo3.txt"),
        "PYO3_BUILD_EXTENSION_MODULE": "1",
        "CARGO_ENCODED_RUSTFLAGS": "",
        # Every node compiles this code again, so it should be small.
        "CARGO_PROFILE_RELEASE_OPT_LEVEL": "z",
    }
    command: list[str | Path] = [
        *("cargo", "rustc", "--quiet", "--release", "--lib", "--crate-type=staticlib"),
        *("--manifest-path", source / maturin.get("manifest-path", "Cargo.toml")),
        *("--features", ",".join(maturin.get("features", []))),
        *("--target", _TARGET, "--target-dir", source / "target"),
    ]
    run(command, f"cannot compile {source.name}\n  next: try `rustup update`", environment)
    (archive,) = source.glob(f"target/{_TARGET}/release/*.a")
    return archive


def _link(linker: Path, archive: Path, module: str, output: Path) -> None:
    """Leaves the symbols of libc and CPython as imports, which spares a C toolchain for WASI."""
    command: list[str | Path] = [
        *(linker, "-flavor", "wasm", "-shared", "--experimental-pic", "--strip-debug"),
        *("--unresolved-symbols=import-dynamic", "--no-export-dynamic"),
        *(f"--export=PyInit_{module.rpartition('.')[2]}", archive, "-o", output),
    ]
    run(command, f"cannot link {module}")
