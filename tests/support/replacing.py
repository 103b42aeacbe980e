"""Patch constants, functions and classes in every ringrift module that uses them.

Tests name the object to replace instead of each module that imports it.
"""

import ast
import inspect
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import cache, partial
from importlib import import_module
from types import ModuleType

import pytest

Uses = list[tuple[ModuleType, str]]


def _modules() -> list[ModuleType]:
    return [module for name, module in sys.modules.items() if name.startswith("ringrift.")]


@cache
def _find_origin(module: ModuleType, name: str) -> ModuleType:
    """Follow `from ... import name` statements to the module that defines `name`."""
    for statement in ast.parse(inspect.getsource(module)).body:
        if isinstance(statement, ast.ImportFrom) and any(a.name == name for a in statement.names):
            return _find_origin(import_module(str(statement.module)), name)
    return module


class _Patcher:
    """Also restores a module that imported a replacement during the test."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._patch = patch
        self._late_imports = ExitStack()

    def close(self) -> None:
        self._late_imports.close()

    def _restore_late_imports(self, list_uses: Callable[[], Uses], real: object) -> None:
        loaded = set(_modules())

        def restore() -> None:
            for module, name in list_uses():
                if module not in loaded:
                    setattr(module, name, real)

        self._late_imports.callback(restore)


def _list_constant_uses(owner: ModuleType, name: str) -> Uses:
    return [(m, name) for m in _modules() if name in vars(m) and _find_origin(m, name) is owner]


def _list_object_uses(target: object) -> Uses:
    return [(m, name) for m in _modules() for name, value in vars(m).items() if value is target]


class ConstantPatcher(_Patcher):
    """Overrides a module's constants for one test, also in the modules that import them.

    An example is `bounds("ringrift.cluster.state.members", MAX_MEMBERS=4)`. Unrelated constants
    with the same name keep their values.
    """

    def __call__(self, module_name: str, /, **overrides: object) -> None:
        owner = import_module(module_name)
        for name, value in overrides.items():
            uses = _list_constant_uses(owner, name)
            assert (owner, name) in uses, f"{module_name} does not define {name}"
            self._restore_late_imports(partial(_list_constant_uses, owner, name), vars(owner)[name])
            for module, _ in uses:
                self._patch.setattr(module, name, value)


class ObjectPatcher(_Patcher):
    """Replaces an object by identity for one test, as in `instead(load_evaluator, fake)`."""

    def __call__(self, real: object, replacement: object) -> None:
        used = _list_object_uses(real)
        assert used, f"no loaded ringrift module uses {real}"
        self._restore_late_imports(partial(_list_object_uses, replacement), real)
        for module, name in used:
            self._patch.setattr(module, name, replacement)
