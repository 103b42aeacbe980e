"""Keep released Python names working after they are moved or renamed.

An import hook applies the tables in `old_names.py`. It creates old modules on demand, also for
`python -m` and `import *`, and adds aliases to current modules and their classes. ringrift itself
uses only current names, and type checkers do not see the aliases.

Subclasses can override a renamed method under either name. Classes that implement a protocol
without inheriting from it cannot, so do not rename the methods of protocols.
"""

# The Makefile imports the package on Python 3.9, to report that a newer version is needed.
from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence
from importlib.abc import Loader
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import CodeType, ModuleType
from typing import Any, cast

from .old_names import MODULES, NAMES, SHADOWED_NAMES

PREFIX = "ringrift."


class _OldModuleLoader(Loader):
    """Creates a module that forwards to the modules that replaced it."""

    def exec_module(self, module: ModuleType) -> None:
        old = module.__name__.removeprefix(PREFIX)
        current = [importlib.import_module(PREFIX + name) for name in MODULES[old].split()]
        shadowed = SHADOWED_NAMES.get(old, {})

        def forward(name: str) -> object:
            for candidate in current:
                if hasattr(candidate, current_name := shadowed.get(name, name)):
                    return getattr(candidate, current_name)
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")

        names = {*shadowed, *(name for candidate in current for name in dir(candidate))}
        public = sorted(name for name in names if not name.startswith("_"))
        vars(module).update(
            __getattr__=forward, __all__=public, __dir__=public.copy, __doc__=current[0].__doc__
        )

    def get_code(self, name: str) -> CodeType:
        """Return the code that `python -m` runs for an old module."""
        current = PREFIX + MODULES[name.removeprefix(PREFIX)].split()[0]
        source = f"import runpy; runpy.run_module({current!r}, None, '__main__', alter_sys=True)"
        return compile(source, f"<{name}>", "exec")


class _AliasingLoader(SourceFileLoader):
    """Loads a current module, then adds its old names."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        relocated: dict[str, str] = {}
        methods: dict[str, dict[str, str]] = {}
        for old, new in NAMES[self.name.removeprefix(PREFIX)].items():
            class_name, _, attribute = old.rpartition(".")
            if ":" in new:
                relocated[old] = new
            elif class_name:
                methods.setdefault(class_name, {})[attribute] = new
            else:
                setattr(module, old, getattr(module, new))
                if new in vars(module).get("__all__", ()):
                    vars(module)["__all__"].append(old)
        for class_name, renames in methods.items():
            _alias_methods(getattr(module, class_name), renames)
        if relocated:
            _forward_lazily(module, relocated)


def _alias_methods(base: Any, renames: dict[str, str]) -> None:
    """Give methods both names in a class and its subclasses, so either name can be overridden."""

    def mirror(cls: type) -> None:
        for old, new in renames.items():
            for defined, missing in ((new, old), (old, new)):
                if defined in vars(cls) and missing not in vars(cls):
                    setattr(cls, missing, vars(cls)[defined])
        for subclass in cls.__subclasses__():
            mirror(subclass)

    def init_subclass(cls: Any, **options: object) -> None:
        cast("Any", super(base, cls)).__init_subclass__(**options)
        mirror(cls)

    mirror(base)
    base.__init_subclass__ = classmethod(init_subclass)


def _forward_lazily(module: ModuleType, relocated: dict[str, str]) -> None:
    """Resolve relocated names on first use, because importing them now could create a cycle."""

    def forward(name: str) -> object:
        if name == "__all__":
            return [each for each in dir(module) if not each.startswith("_")]
        if name not in relocated:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        location, _, current_name = relocated[name].partition(":")
        return getattr(importlib.import_module(PREFIX + location), current_name)

    vars(module).update(__getattr__=forward, __dir__=lambda: [*vars(module), *relocated])


class _Finder:
    """Selects the loaders above, and leaves all other modules to Python."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith(PREFIX):
            return None
        relative = name.removeprefix(PREFIX)
        if relative in MODULES:
            is_package = any(old.startswith(f"{relative}.") for old in MODULES)
            return ModuleSpec(name, _OldModuleLoader(), is_package=is_package)
        spec = PathFinder.find_spec(name, path, target) if relative in NAMES else None
        if spec is not None and spec.origin is not None:
            spec.loader = _AliasingLoader(name, spec.origin)
        return spec


def find_moved_modules() -> None:
    """Install the import hook.

    It runs first, so that a leftover `__pycache__` directory cannot shadow a moved package.
    """
    sys.meta_path.insert(0, _Finder())
