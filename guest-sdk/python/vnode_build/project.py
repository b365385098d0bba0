"""The project in the current directory: its manifest, its sources and its virtual environment."""

import subprocess
import sys
import tomllib
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

from .imports import imported_modules

SDK = Path(__file__).resolve().parent.parent
SOURCES = Path("src")


def run(command: Sequence[str | Path], failure: str) -> None:
    if subprocess.run(command, stdout=sys.stderr, check=False).returncode != 0:
        sys.exit(f"error: {failure}")


def files_in(folder: Path) -> dict[str, bytes]:
    """The files under a folder by their relative paths, without hidden ones and bytecode."""
    files: dict[str, bytes] = {}
    for path in sorted(folder.iterdir()):
        if path.name.startswith(".") or path.name == "__pycache__":
            continue
        if path.is_dir():
            files |= {f"{path.name}/{name}": data for name, data in files_in(path).items()}
        elif path.is_file():
            files[path.name] = path.read_bytes()
    return files


class Project:
    def __init__(self, venv: Path) -> None:
        self.venv = venv
        try:
            manifest = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))
            self.name: str = manifest["project"]["name"]
        except (OSError, tomllib.TOMLDecodeError) as error:
            sys.exit(f"error: cannot read pyproject.toml: {error}")
        except KeyError:
            sys.exit('error: pyproject.toml needs `name = "…"` under [project]')
        tools = manifest.get("dependency-groups", {}).get("dev", [])
        self._packages: list[str] = manifest["project"].get("dependencies", [])
        self._packages += [tool for tool in tools if isinstance(tool, str)]

    @cached_property
    def sources(self) -> dict[str, bytes]:
        try:
            return files_in(SOURCES)
        except OSError as error:
            sys.exit(f"error: cannot read the sources, which begin with src/app.py: {error}")

    def site_packages(self) -> list[Path]:
        return sorted(self.venv.glob("lib/python*/site-packages"))

    def imports(self) -> set[str]:
        """The modules that the sources import, except the project's own."""
        return imported_modules(self.sources, [SDK, *self.site_packages()])

    def install(self, compiler: str) -> None:
        """Installs the compiler and the project's packages, unless that has been done."""
        venv, packages = self.venv, [compiler, *self._packages]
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
