"""Other bounds, functions and classes than the product's own, wherever they are used.

Tests name what they replace, and not the module that happens to look it up.
"""

import sys
from types import ModuleType

import pytest


def _modules() -> list[ModuleType]:
    return [module for name, module in sys.modules.items() if name.startswith("ringrift.")]


class ConstantPatcher:
    """bounds(MAX_MEMBERS=4) lasts until the end of the test."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._patch = patch

    def __call__(self, **wanted: float) -> None:
        for name, value in wanted.items():
            known = [module for module in _modules() if hasattr(module, name)]
            assert known, f"nothing goes by {name}"
            for module in known:
                self._patch.setattr(module, name, value)


class ObjectPatcher:
    """instead(load_evaluator, other) lasts until the end of the test."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._patch = patch

    def __call__(self, real: object, other: object) -> None:
        used = [(m, name) for m in _modules() for name, value in vars(m).items() if value is real]
        assert used, f"nothing uses {real}"
        for module, name in used:
            self._patch.setattr(module, name, other)
