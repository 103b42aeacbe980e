"""The pipeline tier: passing seeds, exact replays, its checks across seeds, and planted bugs."""

import os
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from itertools import count, islice

import pytest

from ringrift.cluster.state.formats import MIN_WORKING_FORMAT, NEWEST
from ringrift.sim.pipeline.plan import DEFAULT_HOURS, SCENARIOS, generate_plan
from ringrift.sim.pipeline.progress import ProgressChecker
from ringrift.sim.pipeline.simulation import run_plan
from ringrift.sim.pipeline_coverage import COMMAND_NAMES, PipelineCounts
from ringrift.sim.runner import run_seed
from tests.support.sim.mutation import PAGE
from tests.support.sim.pipeline_mutants import PIPELINE_MUTANTS

SEEDS_PER_MUTANT = 20
"""Some mutants need a rare event: about one seed in five adds a node to a full session table."""
ACCUSATIONS = {"results_differ", "wrong_answers", "jobs_failing", "node_quarantined"}
REPLAY = """
from ringrift.sim.runner import run_seed
for seed, detail in (0, "{}"), (12, "none"):
    print(run_seed("pipeline", seed, 7, detail, 1).checksum)
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("scenario", "consensus", "first_format"),
    [
        ("crashing", "auto", MIN_WORKING_FORMAT),
        ("limit_values", "auto", NEWEST),
        ("full_disk", "auto", MIN_WORKING_FORMAT),
        ("inflating", "required", NEWEST),
    ],
)
def test_cluster_promotes_despite_a_faulty_worker(scenario, consensus, first_format) -> None:
    seed = SCENARIOS.index(scenario)
    plan = replace(
        generate_plan(seed, 7, 3), consensus=consensus, first_format=first_format, upgrade_at_s=600
    )
    result = run_plan(seed, plan)
    assert result.violation is None
    assert result.coverage.events["certified"] >= 1
    assert result.coverage.applied["RaiseFormat"] == NEWEST - first_format


@pytest.mark.extended
def test_replay_is_independent_of_hash_seed_and_trace_level() -> None:
    first, second = (
        subprocess.run(
            [sys.executable, "-c", REPLAY.format(detail)],
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for hash_seed, detail in (("1", "none"), ("2", "verbose"))
    )
    assert first == second
    assert len(set(first.split())) == 2


def test_hundred_seeds_cover_every_scenario_in_both_modes_and_every_upgrade() -> None:
    plans = [generate_plan(seed, None, DEFAULT_HOURS) for seed in range(100)]
    assert len({(plan.scenario, plan.consensus) for plan in plans}) == 2 * len(SCENARIOS)
    assert {plan.first_format for plan in plans} == {MIN_WORKING_FORMAT, NEWEST}


def test_unapplied_command_is_a_coverage_gap_from_hundred_seeds() -> None:
    counts = PipelineCounts(applied=Counter(set(COMMAND_NAMES) - {"RollBack"}))
    assert counts.list_unapplied() == ["RollBack"]
    assert counts.find_coverage_gaps(99) == []
    assert "RollBack" in counts.find_coverage_gaps(100)[0]


@pytest.mark.parametrize(
    ("promoted", "tested", "is_violation"),
    [(0, 0, False), (2, 2, False), (55, 200, False), (80, 200, True), (2_300, 10_000, True)],
)
def test_false_promotion_rate_tolerates_chance(promoted, tested, is_violation) -> None:
    counts = PipelineCounts(events=Counter(equal_promoted=promoted, equal_tested=tested))
    assert bool(counts.find_rate_violations()) == is_violation


def test_docs_list_every_scenario_and_planted_bug() -> None:
    page = PAGE.read_text()
    for number, scenario in enumerate(SCENARIOS):
        assert f"| {number} | `{scenario}` |" in page
    for name in PIPELINE_MUTANTS:
        assert f"`{name}`" in page


@pytest.mark.slow
@pytest.mark.parametrize("name", list(PIPELINE_MUTANTS))
def test_planted_bug_is_caught_by_a_seed_that_otherwise_passes(name: str) -> None:
    mutant = PIPELINE_MUTANTS[name]
    seeds = (
        seed
        for seed in count(SCENARIOS.index(mutant.scenario), len(SCENARIOS))
        if generate_plan(seed, mutant.nodes, DEFAULT_HOURS).consensus == mutant.consensus
    )
    for seed in islice(seeds, SEEDS_PER_MUTANT):
        with mutant.active():
            violation = run_seed("pipeline", seed, mutant.nodes).violation
        if violation is not None:
            break
    assert violation is not None and violation.rule in mutant.rules, violation
    # These errors mean that the mutant no longer fits the code, not that it was caught.
    assert not violation.text.startswith(("AttributeError", "TypeError"))
    assert run_seed("pipeline", seed, mutant.nodes).violation is None


@pytest.mark.slow
@pytest.mark.parametrize("workers", [2, 5])
def test_healthy_mixed_fleet_accuses_no_node_in_two_days(monkeypatch, workers):
    plan = replace(
        generate_plan(SCENARIOS.index("churn"), None, 48),
        workers=workers,
        gpu_workers=1,
        has_mixed_backends=True,
        stay_s=4 * 3600.0,
        game_s=1.0,
        first_format=NEWEST,
        upgrade_at_s=0.0,
    )
    reported = Counter()

    def record(_, problems):
        reported.update(problem.kind for problem in problems)

    # This replaces the promotion deadline, which GPU models on CPU evaluators can exceed.
    monkeypatch.setattr(ProgressChecker, "check", record)
    result = run_plan(0, plan)
    print(dict(reported), dict(result.coverage.events))
    assert result.violation is None
    assert not reported.keys() & ACCUSATIONS
    assert not result.coverage.applied["FailAudit"]
