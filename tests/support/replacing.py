"""Patch constants, functions and classes in every ringrift module that uses them.

Tests name the object to replace instead of each module that imports it.
"""

import ast
import inspect
import sys
from functools import cache
from importlib import import_module
from types import ModuleType

import pytest


def _modules() -> list[ModuleType]:
    return [module for name, module in sys.modules.items() if name.startswith("ringrift.")]


@cache
def _find_origin(module: ModuleType, name: str) -> ModuleType:
    """Follow `from ... import name` statements to the module that defines `name`."""
    for statement in ast.parse(inspect.getsource(module)).body:
        if isinstance(statement, ast.ImportFrom) and any(a.name == name for a in statement.names):
            return _find_origin(import_module(str(statement.module)), name)
    return module


class ConstantPatcher:
    """Overrides a module's constants for one test, also in the modules that import them.

    An example is `bounds("ringrift.cluster.state.members", MAX_MEMBERS=4)`. Unrelated constants
    with the same name keep their values.
    """

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._patch = patch

    def __call__(self, module_name: str, /, **overrides: object) -> None:
        owner = import_module(module_name)
        for name, value in overrides.items():
            users = [m for m in _modules() if name in vars(m) and _find_origin(m, name) is owner]
            assert owner in users, f"{module_name} does not define {name}"
            for module in users:
                self._patch.setattr(module, name, value)


class ObjectPatcher:
    """Replaces an object by identity for one test, as in `instead(load_evaluator, fake)`."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._patch = patch

    def __call__(self, real: object, replacement: object) -> None:
        used = [(m, name) for m in _modules() for name, value in vars(m).items() if value is real]
        assert used, f"no loaded ringrift module uses {real}"
        for module, name in used:
            self._patch.setattr(module, name, replacement)
