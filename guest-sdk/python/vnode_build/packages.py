"""Collects the packages that a guest depends on, without the project's development tools."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from importlib.metadata import Distribution, distributions
from pathlib import Path, PurePath

from vnode._platform.missing import BUILDABLE

from . import extensions
from .prebuilt import SUFFIX
from .project import Project

# The defaults of a node's component_bytes_max and memory_per_vnode.
_COMPONENT_MIB_MAX, _MEMORY_MIB_MAX = 128, 64
_REQUIREMENT = re.compile(r"\s*([\w.-]*)\s*(?:\[([^]]*)\])?")
_EXTRA = re.compile(r"""extra\s*==\s*['"]([^'"]+)""")
# Where the component's interpreter finds the packages.
_MOUNTED = "/3/"
_NOT_LIBRARY = {"__main__", "test", "tests", "testing"}
BLOCKING_USE = re.compile(rb"http\.client|urllib\.request|urlopen\(")
_LOOP_USE = re.compile(rb"asyncio\.(sleep|create_task|gather|get_running_loop|get_event_loop)\(")


@dataclass
class Packages:
    sizes: dict[str, int] = field(default_factory=dict)
    """The bytes of each package."""
    missing: dict[str, str] = field(default_factory=dict)
    """The native extensions that a guest lacks, with their packages."""
    native_users: dict[str, dict[str, str]] = field(default_factory=dict)
    """For each of those packages, the files and names of the modules that may import one."""
    needed_by: dict[str, str] = field(default_factory=dict)
    """A package that depends on each one that the project does not list itself."""
    need_event_loop: bool = False
    may_block: bool = False
    """Whether a package uses the standard library's HTTP client."""

    def largest(self) -> str:
        ranked = sorted(self.sizes.items(), key=lambda one: -one[1])
        return ", ".join(f"{name} ({size / 2**20:.1f} MiB)" for name, size in ranked[:5])


def stage(project: Project, folder: Path) -> Packages:
    """Copies the packages into a folder, with extensions for WASI in place of the native ones."""
    staged = Packages()
    for name, package in _required(project, staged.needed_by).items():
        staged.sizes[name] = 0
        code: dict[PurePath, bytes] = {}
        for file in package.files or ():
            source, target = Path(file.locate()), folder / file
            if file.parts[0] == ".." or file.suffix in (".pyc", ".pyi") or not source.is_file():
                continue
            if ".so" in file.suffixes and not file.name.endswith(SUFFIX):
                stem = file.name.partition(".")[0]
                module = ".".join([*file.parent.parts, stem])
                if name not in BUILDABLE:
                    if _is_only_native(source, stem):
                        staged.missing[module] = name
                    continue
                source = extensions.library(project, name, package.version, module)
                target = target.with_name(stem + SUFFIX)
            target.parent.mkdir(parents=True, exist_ok=True)
            staged.sizes[name] += target.write_bytes(content := source.read_bytes())
            if file.suffix == ".py":
                code[file] = content
        staged.need_event_loop |= any(map(_LOOP_USE.search, code.values()))
        staged.may_block |= any(map(BLOCKING_USE.search, code.values()))
        if natives := [module for module, owner in staged.missing.items() if owner == name]:
            staged.native_users[name] = _users(natives, code)
    return staged


def _is_only_native(library: Path, stem: str) -> bool:
    """Whether a library is a module, and not the compiled form of a package's own Python code."""
    is_module = stem.isidentifier() and not stem.endswith("__mypyc")
    return is_module and not library.with_name(f"{stem}.py").exists()


def _users(natives: list[str], code: dict[PurePath, bytes]) -> dict[str, str]:
    """A package's top modules, and those that mention one of its extensions, outermost first."""
    stems = [native.rpartition(".")[2].encode() for native in natives]
    users = {}
    for file in sorted(code, key=lambda one: (len(one.parts), one.stem != "__init__")):
        parts = file.with_suffix("").parts[: -1 if file.stem == "__init__" else None]
        is_user = len(parts) == 1 or any(stem in code[file] for stem in stems)
        if is_user and not _NOT_LIBRARY.intersection(parts):
            users[f"{_MOUNTED}{file}"] = ".".join(parts)
    return users


def refusal(staged: Packages, names: list[str]) -> str:
    """Explains why the build refuses these packages, which have no fallback in Python."""
    lines = ["error: a guest cannot load native extensions, and these packages need theirs:"]
    for name in names:
        module = next(module for module, owner in staged.missing.items() if owner == name)
        chain = [name]
        while chain[-1] in staged.needed_by:
            chain.append(staged.needed_by[chain[-1]])
        lines.append("  " + ", required by ".join([f"{name} ({module})", *chain[1:]]))
    lines.append(
        "  next: use a package in pure Python. If your code does not need them, add "
        f"`exclude = {json.dumps(names)}` under [tool.vnode] in pyproject.toml"
    )
    return "\n".join(lines)


def too_large(staged: Packages) -> str:
    return (
        "error: the loaded modules and the packages' data exceed the 128 MiB of a snapshot\n"
        f"  largest packages: {staged.largest()}\n"
        "  next: remove a package, or move it to another service"
    )


def is_near_memory_limit(memory: int) -> bool:
    """Whether an instance that starts with these bytes has little room under the default limit."""
    return memory >> 20 >= _MEMORY_MIB_MAX * 0.7


def warnings(staged: Packages, size: int, memory: int) -> Iterator[str]:
    if names := ", ".join(sorted({*staged.missing.values()})):
        yield f"a guest has only the Python code of {names}, without the native extensions"
    advice = f"\n  largest packages: {staged.largest()}\n  next: remove a package, or"
    if size > _COMPONENT_MIB_MAX << 20:
        yield (
            f"the component has {size >> 20} MiB, and by default a node accepts "
            f"{_COMPONENT_MIB_MAX} MiB{advice} raise --component-bytes-max on every node"
        )
    if is_near_memory_limit(memory):
        mib = memory >> 20
        yield (
            f"an instance starts with {mib} MiB of its own. By default, calls fail beyond "
            f"{_MEMORY_MIB_MAX} MiB, and guarded rollouts beyond 80 % of that{advice} raise "
            f"memory_per_vnode to {2 * mib}MiB, in the service's limits or on every node"
        )


def _required(project: Project, needed_by: dict[str, str]) -> dict[str, Distribution]:
    """Follows the dependencies. pip has decided the markers, by installing a package or not."""
    found = distributions(path=[str(folder) for folder in project.site_packages()])
    installed = {_normalize(one.name): one for one in found}
    for name in project.excluded:
        installed.pop(_normalize(name), None)
    required, requirements = {}, list(project.dependencies)
    askers: dict[str, str] = {}
    for requirement in requirements:
        name, extras = map(_normalize, _REQUIREMENT.findall(requirement)[0])
        if name in installed:
            if name not in required and requirement in askers:
                needed_by[name] = askers[requirement]
            required[name] = installed[name]
            for one in installed[name].requires or ():
                needs = {_normalize(extra) for extra in _EXTRA.findall(one)}
                if one not in requirements and (not needs or needs & {*extras.split(",")}):
                    requirements.append(one)
                    askers[one] = name
    return required


def _normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower().replace(" ", "")
