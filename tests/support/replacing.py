"""Patch constants, functions and classes in every ringrift module that uses them.

Tests name the object to replace instead of each module that imports it.
"""

import sys
from types import ModuleType

import pytest


def _modules() -> list[ModuleType]:
    return [module for name, module in sys.modules.items() if name.startswith("ringrift.")]


class ConstantPatcher:
    """Overrides constants by name for one test, as in `bounds(MAX_MEMBERS=4)`."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._patch = patch

    def __call__(self, **overrides: float) -> None:
        for name, value in overrides.items():
            known = [module for module in _modules() if hasattr(module, name)]
            assert known, f"no loaded ringrift module defines {name}"
            for module in known:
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
