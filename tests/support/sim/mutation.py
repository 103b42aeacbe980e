"""Register mutants and patch them into production code."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import ModuleType
from typing import Any, Literal
from unittest import mock

from tests.support.paths import ROOT

PAGE = ROOT / "tests/sim/README.md"

Area = Literal["persistence", "log", "snapshot", "membership", "reads", "sessions", "leases"]


@dataclass(frozen=True, slots=True)
class Mutant:
    """A planted bug that replaces `target.attribute` while `active`. `bug` describes it."""

    name: str
    area: Area
    bug: str
    target: type | ModuleType
    attribute: str
    replacement: object

    @contextmanager
    def active(self) -> Iterator[None]:
        with mock.patch.object(self.target, self.attribute, self.replacement):
            yield


MUTANTS: dict[str, Mutant] = {}
RARE: dict[str, Mutant] = {}
"""Mutants too rare for random seeds to trigger, keyed by the scenario script that catches them."""


def mutant[F: Callable[..., Any]](
    area: Area, target: type | ModuleType, attribute: str, scenario: str | None = None
) -> Callable[[F], F]:
    """Register the decorated function as a faulty replacement for `target.attribute`."""

    def register(function: F) -> F:
        bug = (function.__doc__ or "").removesuffix(".")
        static = isinstance(vars(target)[attribute], staticmethod)
        replacement = staticmethod(function) if static else function
        entry = Mutant(function.__name__, area, bug, target, attribute, replacement)
        (RARE if scenario else MUTANTS)[scenario or entry.name] = entry
        return function

    return register
