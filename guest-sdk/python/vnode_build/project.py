"""The project in the current directory: its manifest, its sources and its virtual environment."""

import hashlib
import os
import subprocess
import sys
import tomllib
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path

from .imports import imported_modules
from .prebuilt import prebuilt

SDK = Path(__file__).resolve().parent.parent
SOURCES = Path("src")


def run(command: Sequence[str | Path], failure: str, env: Mapping[str, str] | None = None) -> None:
    if subprocess.run(command, stdout=sys.stderr, env=env, check=False).returncode != 0:
        sys.exit(f"error: {failure}")


def files_in(folder: Path, *, with_hidden: bool = False) -> dict[str, bytes]:
    """The files under a folder by their relative paths, without bytecode."""
    files: dict[str, bytes] = {}
    for path in sorted(folder.iterdir()):
        if (path.name.startswith(".") and not with_hidden) or path.name == "__pycache__":
            continue
        if path.is_dir():
            inner = files_in(path, with_hidden=with_hidden)
            files |= {f"{path.name}/{name}": data for name, data in inner.items()}
        elif path.is_file():
            files[path.name] = path.read_bytes()
    return files


class Project:
    def __init__(self, venv: Path) -> None:
        self.venv = venv
        self.pip = [str(venv / "bin/python"), "-m", "pip", "--disable-pip-version-check", "--quiet"]
        try:
            manifest = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))
            self.name: str = manifest["project"]["name"]
        except (OSError, tomllib.TOMLDecodeError) as error:
            sys.exit(f"error: cannot read pyproject.toml: {error}")
        except KeyError:
            sys.exit('error: pyproject.toml needs `name = "…"` under [project]')
        tools = manifest.get("dependency-groups", {}).get("dev", [])
        self.dependencies: list[str] = [*manifest["project"].get("dependencies", []), "tzdata"]
        settings = manifest.get("tool", {}).get("vnode", {})
        self._checks_types = settings.get("check-types", False)
        self.excluded: list[str] = settings.get("exclude", [])
        """The packages that the component does without, although something depends on them."""
        if not isinstance(self.excluded, list):
            sys.exit('error: `exclude` in pyproject.toml must be a list, such as ["uvloop"]')
        self._tools = [tool for tool in tools if isinstance(tool, str)]
        if self._checks_types:
            self._tools.append("mypy")

    @cached_property
    def sources(self) -> dict[str, bytes]:
        try:
            return files_in(SOURCES)
        except OSError as error:
            sys.exit(f"error: cannot read the sources, which begin with src/app.py: {error}")

    def site_packages(self) -> list[Path]:
        return sorted(self.venv.glob("lib/python*/site-packages"))

    def fingerprint(self, more: object) -> bytes:
        """A hash of `more`, the SDK and the installed packages, which include the compiler."""
        inputs = [more, self.dependencies, self.excluded]
        inputs += [files_in(SDK / folder) for folder in ("vnode", "vnode_build", "wit")]
        inputs += [(SDK / name).read_bytes() for name in ("component.py", "world.wit")]
        for folder in self.site_packages():
            # An installer lists the hash of each file there. Scripts contain this machine's paths.
            for record in sorted(folder.glob("*.dist-info/RECORD")):
                lines = record.read_bytes().splitlines()
                inputs.append([line for line in lines if not line.startswith(b"..")])
        return hashlib.sha256(repr(inputs).encode()).digest()

    def installed_files(self) -> dict[str, bytes]:
        """The hash of each file of the packages, which may have been edited or copied there."""
        return {
            str(path.relative_to(folder)): hashlib.sha256(path.read_bytes()).digest()
            for folder in self.site_packages()
            for path in sorted(folder.rglob("*"))
            if path.is_file() and path.suffix != ".pyc" and path.name != "RECORD"
        }

    def has_editable_package(self) -> bool:
        """Whether a .pth file adds a folder to the path, as after `pip install -e`."""
        return any(
            line and os.path.isdir(folder / line)
            for folder in self.site_packages()
            for file in folder.glob("*.pth")
            for line in file.read_text(errors="replace").splitlines()
        )

    def cache(self, name: str) -> Path:
        """A folder that the user's projects share, or this project's own if there is no home."""
        home = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
        try:
            (folder := Path(home, "vnode/python", name)).mkdir(parents=True, exist_ok=True)
        except OSError:
            (folder := self.venv / "cache" / name).mkdir(parents=True, exist_ok=True)
        return folder

    def check_types(self) -> None:
        """Refuses wrong types. Missing annotations are left to the project's own mypy settings."""
        if not self._checks_types:
            return
        command: list[str | Path] = [
            *(self.venv / "bin/python", "-m", "mypy", "--config-file=", "--no-error-summary"),
            *("--python-version=3.15", "--follow-imports=silent", "--ignore-missing-imports"),
            *("--enable-error-code=unused-awaitable", "--disable-error-code=var-annotated"),
            *("--cache-dir", self.venv / "mypy", "--explicit-package-bases", SOURCES),
        ]
        step = "correct them, or set `check-types = false` in pyproject.toml"
        paths = {"MYPYPATH": f"{SOURCES}:{SDK}"}
        run(command, f"{self.name} has type errors\n  next: {step}", os.environ | paths)

    def imports(self) -> set[str]:
        """The modules that the sources import, except the project's own."""
        return imported_modules(self.sources, [SDK, *self.site_packages()])

    def install(self, compiler: str) -> None:
        """Installs the compiler and the project's packages, unless that has been done."""
        venv, packages = self.venv, [compiler, *self.dependencies, *self._tools]
        stamp, wanted = venv / "installed.txt", "\n".join(packages)
        if stamp.exists() and stamp.read_text() == wanted:
            return
        print(f"installing {', '.join(packages)} into {venv}", file=sys.stderr)
        if not (venv / "bin/pip").exists():
            hint = "on Debian and Ubuntu, install python3-venv"
            run([sys.executable, "-m", "venv", venv], f"cannot create {venv}; {hint}")
        if not self._install_prebuilt_versions(packages):
            run([*self.pip, "install", *packages], "pip could not install the packages")
        stamp.write_text(wanted)

    def _install_prebuilt_versions(self, packages: Sequence[str]) -> bool:
        """Tries to choose versions whose extensions come with the host, and so need no Rust."""
        if not (versions := prebuilt()):
            return False
        constraints = self.venv / "prebuilt.txt"
        constraints.write_text("".join(f"{package}=={version}\n" for package, version in versions))
        command = [*self.pip, "install", "--constraint", str(constraints), *packages]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0
