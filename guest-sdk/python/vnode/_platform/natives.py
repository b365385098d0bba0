"""Finds the packages that cannot work without their native extensions. This runs in the build."""

import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib import import_module
from traceback import walk_stack


class Attempts:
    """An entry of `sys.meta_path` that notes whose top level tries to import an extension."""

    def __init__(self, packages: Mapping[str, str]) -> None:
        self._packages = packages
        self._importers: defaultdict[str, set[str]] = defaultdict(set)

    def find_spec(self, name: str, path: object, target: object = None) -> None:
        if name in self._packages:
            frames = (frame for frame, _ in walk_stack(sys._getframe()))
            tops = (frame for frame in frames if frame.f_code.co_name == "<module>")
            self._importers[self._packages[name]] |= {top.f_code.co_filename for top in tops}

    def without_fallback(self, users: Mapping[str, Mapping[str, str]]) -> Iterator[str]:
        """A package has a fallback if one of its modules tries an extension, and still loads.

        `users` has, for each package, the files and names of the modules that may do so.
        """
        for package, modules in users.items():
            if not self._has_fallback(package, modules):
                yield package

    def _has_fallback(self, package: str, modules: Mapping[str, str]) -> bool:
        for file, module in modules.items():
            # A module that has tried, and is not loaded, has failed.
            if file not in self._importers[package]:
                with suppress(Exception, SystemExit):
                    import_module(module)
            if module in sys.modules and file in self._importers[package]:
                return True
        return False
