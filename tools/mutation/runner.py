"""A pytest plugin that replaces the test loop with a loop over mutants."""

import difflib
import importlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Literal

import hypothesis
import msgspec
import pytest

from ringrift.base.writing import atomic_write
from tools.mutation.forks import CodePatcher, run_forked
from tools.mutation.mutants import Mutant
from tools.mutation.selection import Selector

MIN_CPU_LIMIT_S: Final = 3.0
MAX_SLOWDOWN: Final = 5
MAX_INCONCLUSIVE_TESTS: Final = 3


class Verdict(msgspec.Struct, frozen=True):
    """A mutant's result. It is `inconclusive` if tests only timed out or failed unreliably."""

    status: Literal["killed", "survived", "inconclusive"]
    test: str = ""


@dataclass(eq=False)
class MutationRunner:
    """Tests each mutant that has no verdict in `results` yet, and prints the score."""

    modules: Sequence[str]
    mutants: Sequence[Mutant]
    results: Path
    budget_s: float
    retry: bool = False
    _tests: dict[str, tuple[pytest.Item, float]] = field(init=False)
    _patcher: CodePatcher = field(init=False)

    def pytest_sessionstart(self) -> None:
        # Shrinking takes seconds, and any failing example will do.
        phases = (hypothesis.Phase.explicit, hypothesis.Phase.generate)
        hypothesis.settings.register_profile("mutation", hypothesis.settings(), phases=phases)
        hypothesis.settings.load_profile("mutation")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("The tests could not be collected.")
        for path in self.modules:
            importlib.import_module(path.removesuffix(".py").replace("/", "."))
        selector = Selector(session.items, self.modules, self.results.parent)
        self._patcher = CodePatcher()
        self._tests = {
            item.nodeid: (item, MIN_CPU_LIMIT_S + MAX_SLOWDOWN * trace.seconds)
            for item in session.items
            if (trace := selector.traces.get(item.nodeid))
        }
        self._test_mutants(selector)
        return True

    def _test_mutants(self, selector: Selector) -> None:
        verdicts: dict[str, Verdict] = {}
        if self.results.exists():
            verdicts = msgspec.json.decode(self.results.read_bytes(), type=dict[str, Verdict])
        for mutant in self.mutants:
            verdict = verdicts.get(mutant.id)
            if verdict is None or (self.retry and verdict.status != "killed"):
                siblings = (each.id for each in self.mutants if each.path == mutant.path)
                killers = {verdicts[each].test for each in siblings if each in verdicts}
                verdict = self._test_mutant(mutant, selector.select(mutant, self.budget_s, killers))
                verdicts[mutant.id] = verdict
                with atomic_write(self.results, durable=False) as file:
                    file.write(msgspec.json.encode(verdicts))
            print(format_verdict(mutant, verdict), flush=True)
        counts = Counter(verdicts[mutant.id].status for mutant in self.mutants)
        print(", ".join(f"{count} {status}" for status, count in counts.most_common()))

    def _test_mutant(self, mutant: Mutant, selected: list[str]) -> Verdict:
        path = Path(mutant.path).resolve()
        mutate = partial(self._patcher.patch, path, mutant.apply(path.read_text()))
        tests = [self._tests[name] for name in selected]
        verdict = Verdict("survived")
        for _ in range(MAX_INCONCLUSIVE_TESTS):
            runs = run_forked(tests, mutate) if tests else []
            if not runs or runs[-1].outcome == "passed":
                break
            suspect, *tests = tests[len(runs) - 1 :]
            # Load or an earlier test can cause a failure too, so repeat it both ways.
            if (
                runs[-1].outcome != "timeout"
                and run_forked([suspect])[0].outcome == "passed"
                and run_forked([suspect], mutate)[0].outcome in ("failed", "looped")
            ):
                return Verdict("killed", suspect[0].nodeid)
            verdict = Verdict("inconclusive", suspect[0].nodeid)
        return verdict


def format_verdict(mutant: Mutant, verdict: Verdict) -> str:
    """Describe a verdict in one line, followed by the mutant's diff unless it was killed."""
    lines = [f"{verdict.status} {mutant.id} {mutant.path}:{mutant.first_line} {verdict.test}"]
    if verdict.status != "killed":
        source = Path(mutant.path).read_text()
        diff = difflib.unified_diff(source.splitlines(), mutant.apply(source).splitlines(), n=0)
        lines += [f"    {line}" for line in list(diff)[2:] if not line.startswith("@")]
    return "\n".join(lines)
