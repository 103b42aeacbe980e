"""Every planted bug is caught by a seed that passes without the bug.

If these tests fail after a simulator change, run `python -m tests.support.node.sim.find_seeds`.
"""

from collections import Counter
from functools import cache
from pathlib import Path
from typing import get_args

import pytest

from ringrift.node.sim.checkers.history import Violation
from ringrift.node.sim.checkers.rules import Rule
from ringrift.node.sim.faults import FAULT_PROBABILITIES
from tests.support.node.sim.find_seeds import (
    PAGE,
    SEEDS,
    find_violation,
    parse_table,
    replace_table,
)
from tests.support.node.sim.mutants import MUTANTS, RARE
from tests.support.node.sim.script import retrace

SCRIPTS = Path(__file__).parent / "scripts"
CATCHES = parse_table(PAGE.read_text())


@cache
def run_unmodified(seed: int) -> Violation | None:
    return find_violation(seed)


def test_docs_table_matches_mutants() -> None:
    assert list(CATCHES) == list(MUTANTS)
    assert replace_table(PAGE.read_text(), CATCHES) == PAGE.read_text()
    assert all(catch.seed < SEEDS for catch in CATCHES.values())


@pytest.mark.parametrize("scenario", list(RARE))
def test_rare_mutant_changes_its_scenario_trace(scenario: str) -> None:
    expected = (SCRIPTS / f"{scenario}.txt").read_text()
    with RARE[scenario].active():
        assert retrace(expected) != expected
    assert f"`{RARE[scenario].name}`" in PAGE.read_text()


def test_docs_list_every_rule_and_fault() -> None:
    page = PAGE.read_text()
    for rule in get_args(Rule):
        assert f"| {rule} |" in page
    for kind in FAULT_PROBABILITIES:
        assert f"`{kind}`" in page


def test_every_area_has_several_mutants() -> None:
    areas = Counter(mutant.area for mutant in MUTANTS.values())
    assert len(MUTANTS) >= 16 and min(areas.values()) >= 2


@pytest.mark.parametrize("name", list(MUTANTS))
@pytest.mark.slow
@pytest.mark.compatibility  # A violation can end a seed before it reaches the newest format.
def test_mutant_is_caught_by_documented_seed(name: str) -> None:
    catch = CATCHES[name]
    violation = find_violation(catch.seed, MUTANTS[name])
    # Do not assert the rule: which one fires first can change with the checkers.
    assert violation is not None
    # These errors mean that the mutant no longer fits the code, not that it was caught.
    assert "AttributeError" not in violation.text and "TypeError" not in violation.text
    assert run_unmodified(catch.seed) is None
