"""Record which statements each test runs, and select the tests for a mutant."""

import ast
from collections import defaultdict
from collections.abc import Collection, Sequence
from functools import cache
from pathlib import Path
from typing import Final

import msgspec
import pytest

from ringrift.base.writing import atomic_write
from tools.mutation.forks import run_forked
from tools.mutation.mutants import Mutant, compute_digest

MAX_TEST_CPU_S: Final = 8.0
DISTANT_TEST_PENALTY: Final = 4
"""A test outside the module's own test directory is ordered as if it took this much longer."""


class Trace(msgspec.Struct, frozen=True):
    """The duration of a test that passes, and the functions and statements that it runs."""

    seconds: float
    places: frozenset[str]


class Selector:
    """Traces the test files that are new or edited, and caches their traces in `directory`."""

    def __init__(
        self, items: Sequence[pytest.Item], modules: Sequence[str], directory: Path
    ) -> None:
        self.traces: dict[str, Trace] = {}
        files: defaultdict[Path, list[pytest.Item]] = defaultdict(list)
        for item in items:
            files[item.path].append(item)
        for path, tests in files.items():
            cached = directory / f"trace-{compute_digest(f'{modules} {path.read_text()}')}.json"
            if not cached.exists():
                traces = _trace(tests, modules)
                print(f"Traced {len(traces)} of {len(tests)} tests in {path.name}", flush=True)
                with atomic_write(cached) as file:
                    file.write(msgspec.json.encode(traces))
            traces = msgspec.json.decode(cached.read_bytes(), type=dict[str, Trace])
            self.traces |= {t.nodeid: traces[t.nodeid] for t in tests if t.nodeid in traces}

    def select(self, mutant: Mutant, budget_s: float, preferred: Collection[str]) -> list[str]:
        """Return tests that run the mutated statement, cheapest first, within the time budget."""
        function, statement = name_places(mutant.path)[mutant.first_line]
        # A statement without tests may have been edited since it was traced.
        tests = self.find_tests(statement) or self.find_tests(function)
        directory = str(Path("tests", *Path(mutant.path).parts[1:-1][:2]))

        def estimate_cost(test: str) -> float:
            distance = (not test.startswith(directory)) + 2 * (test not in preferred)
            return self.traces[test].seconds * DISTANT_TEST_PENALTY**distance

        selected: list[str] = []
        for test in sorted(tests, key=estimate_cost):
            if self.traces[test].seconds <= budget_s:
                budget_s -= self.traces[test].seconds
                selected.append(test)
        return selected

    def find_tests(self, place: str) -> list[str]:
        """Return the tests that run a function or statement."""
        return [test for test, trace in self.traces.items() if place in trace.places]


def _trace(tests: list[pytest.Item], modules: Sequence[str]) -> dict[str, Trace]:
    """Trace the tests that pass within the time limit."""
    traces: dict[str, Trace] = {}
    while tests:
        runs = run_forked([(test, MAX_TEST_CPU_S) for test in tests], traced=modules)
        for test, run in zip(tests, runs, strict=False):
            if run.outcome != "passed":
                print(f"Not using {test.nodeid}: {run.outcome} without a mutant", flush=True)
                continue
            places = frozenset(
                place
                for path, lines in run.lines.items()
                for line in lines
                for place in name_places(path).get(line, ())
            )
            traces[test.nodeid] = Trace(run.seconds, places)
        tests = tests[len(runs) :]
    return traces


@cache
def name_places(path: str) -> dict[int, tuple[str, str]]:
    """Name each line's function and statement by their text, so that traces outlive edits."""
    source = Path(path).read_text()
    lines = source.splitlines()
    places: dict[int, tuple[str, str]] = {}
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        name = compute_digest(f"{path} {function.name}")
        for node in ast.walk(function):
            if isinstance(node, ast.stmt) and node.end_lineno:
                statement = compute_digest(name + lines[node.lineno - 1])
                places |= dict.fromkeys(range(node.lineno, node.end_lineno + 1), (name, statement))
    return places
