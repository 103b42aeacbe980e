"""Every planted bug is caught by a seed or scenario that passes without the bug."""

from collections import Counter
from functools import cache, partial
from pathlib import Path
from typing import get_args

import pytest

from ringrift.cluster.state import commands as c
from ringrift.sim.checkers.history import Violation
from ringrift.sim.checkers.rules import Rule
from ringrift.sim.faults import FAULT_PROBABILITIES
from ringrift.sim.runner import run_seed
from tests.support.cluster.state.cluster import CONFIG, SELFPLAY, SELFPLAY_DONE
from tests.support.sim.checkers import Cluster, expect_violation
from tests.support.sim.mutants import MUTANTS, RARE
from tests.support.sim.mutation import PAGE
from tests.support.sim.script import retrace

SCRIPTS = Path(__file__).parent / "scripts"
NODES = 5
MAX_SEEDS = 300
"""A bug that appears in one seed of 20 escapes these with a probability of 2e-7."""


def expire_session_after_use() -> None:
    cluster = Cluster.bootstrap()
    leader = cluster.apply(c.OpenSession(owner="leader", boot=1), 0, 0).index
    checked_at = cluster.state.sessions.rows[1].last_index
    cluster.apply(c.SetConfigMode(config=CONFIG, mode="paused", by="n"), 1, 3)
    cluster.apply(c.ExpireSession(session=1, last_index=checked_at), leader, 1)


def use_replaced_claim(command_type: type, **fields: object) -> None:
    cluster = Cluster.bootstrap()
    add = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=50, max_attempts=3, timeout_s=9)
    claim = c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1)
    item = cluster.apply(add, 1, 3).index
    replaced = cluster.apply(claim, 1, 4).index
    cluster.apply(c.ReturnWork(item=item, claim=replaced, reason="draining"), 1, 5)
    cluster.apply(claim, 1, 6)
    cluster.apply(command_type(item=item, claim=replaced, **fields), 1, 7)


RACES = {
    "session_expired_while_used": (expire_session_after_use, "a session in use stays open"),
    "stale_claim_accepted": (
        partial(use_replaced_claim, c.CompleteWork, outcome=SELFPLAY_DONE),
        "stale claims are rejected",
    ),
    "later_claim_expires": (
        partial(use_replaced_claim, c.ExpireClaim),
        "stale claims are rejected",
    ),
}


@cache
def run_unmodified(seed: int) -> Violation | None:
    return run_seed("core", seed, NODES).violation


def test_docs_list_every_mutant() -> None:
    page = PAGE.read_text().lower()
    for mutant in (*MUTANTS.values(), *RARE.values()):
        assert f"| {mutant.area} | `{mutant.name}`: {mutant.bug.lower()} |" in page


@pytest.mark.parametrize("scenario", list(RARE))
def test_rare_mutant_changes_its_scenario_trace(scenario: str) -> None:
    expected = (SCRIPTS / f"{scenario}.txt").read_text()
    with RARE[scenario].active():
        assert retrace(expected) != expected


def test_docs_list_every_rule_and_fault() -> None:
    page = PAGE.read_text()
    for rule in get_args(Rule):
        assert f"| {rule} |" in page
    for kind in FAULT_PROBABILITIES:
        assert f"`{kind}`" in page


def test_every_area_has_several_mutants() -> None:
    areas = Counter(mutant.area for mutant in MUTANTS.values())
    assert len(MUTANTS) >= 16 and min(areas.values()) >= 2


@pytest.mark.parametrize("name", list(RACES))
@pytest.mark.usefixtures("newest_format")
def test_rare_race_violates_its_rule_only_with_the_mutant(name: str) -> None:
    race, rule = RACES[name]
    race()
    with MUTANTS[name].active(), expect_violation(rule):
        race()


@pytest.mark.parametrize("name", [name for name in MUTANTS if name not in RACES])
@pytest.mark.slow
@pytest.mark.compatibility  # A violation can end a seed before it reaches the newest format.
def test_mutant_is_caught_by_a_seed_that_otherwise_passes(name: str, record_property) -> None:
    with MUTANTS[name].active():
        results = (run_seed("core", seed, NODES) for seed in range(MAX_SEEDS))
        caught = next((result for result in results if result.violation), None)
    # Do not assert the rule: which one fires first can change with the checkers.
    assert caught is not None
    record_property("seed", caught.seed)
    # These errors mean that the mutant no longer fits the code, not that it was caught.
    assert not any(error in caught.violation.text for error in ("AttributeError", "TypeError"))
    assert run_unmodified(caught.seed) is None
