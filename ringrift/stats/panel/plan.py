"""Choose the next stage of a panel from its agreed stages."""

import math
import random
from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from ringrift.stats.panel.audits import plan_audit, plan_investigation
from ringrift.stats.panel.verdict import assess_evidence, find_next_opponent, run_served_test
from ringrift.stats.sequential import LARGE_GAIN_TEST, SequentialTest
from ringrift.wire.panels import MAX_TASK_GAMES, Evidence, Stage, StageKind, Task

MAX_MISSED_STAGES: Final = 2
"""A member that has failed to deliver in this many stages gets no further tasks."""
MIN_CHAMPION_OPENINGS: Final = 10
"""The smallest task against the champion. Each job costs as much as three extra games."""
STAGE_GROWTH: Final = 0.15
"""A stage against the champion adds at least this fraction of the games played so far."""


class StagePlan(NamedTuple):
    kind: StageKind
    tasks: tuple[Task, ...]


def list_active_members(evidence: Evidence, stages: Sequence[Stage]) -> list[int]:
    """Return the positions of the members that still get tasks."""
    members = evidence.terms.members
    missed = Counter[int]()
    for number, stage in enumerate(stages):
        outcomes = zip(stage.tasks, stage.results, strict=True)
        absent = {task.member for task, result in outcomes if result is None}
        missed.update(seat for seat in absent if number >= (members[seat].first_stage or 0))
    return [
        member
        for member in range(len(members))
        if member not in evidence.excluded and missed[member] < MAX_MISSED_STAGES
    ]


def plan_stage(
    evidence: Evidence,
    stages: Sequence[Stage],
    rng: random.Random,
    test: SequentialTest = LARGE_GAIN_TEST,
    min_openings: int = MIN_CHAMPION_OPENINGS,
) -> StagePlan | None:
    """Return the next stage, or None if the panel has reached its verdict.

    Args:
        evidence: The summary of `stages`.
        stages: The agreed stages, in order.
        rng: Draws the games to replay. Members must not be able to predict it.
        test: The sequential test against the champion, with the error rate of the terms. It is
            ignored if the terms are `is_served`.
        min_openings: The size of the smallest task against the champion.
    """
    active, done = list_active_members(evidence, stages), {stage.kind for stage in stages}
    if (opponent := find_next_opponent(evidence, test)) is not None:
        tasks = _plan_match(evidence, stages, active, opponent, min_openings)
        return StagePlan("match", tuple(tasks))
    if not evidence.disputed and "audit" not in done:
        promotes = assess_evidence(evidence, test).decision == "promoted"
        if tasks := plan_audit(evidence, stages, rng, wins=promotes):
            return StagePlan("audit", tuple(tasks))
    if "investigation" not in done and (tasks := plan_investigation(evidence, stages, active, rng)):
        return StagePlan("investigation", tuple(tasks))
    return None


def _plan_match(
    evidence: Evidence,
    stages: Sequence[Stage],
    active: Sequence[int],
    opponent: str,
    min_openings: int,
) -> list[Task]:
    terms, assigned = evidence.terms, Counter[int]()
    for task in (task for stage in stages for task in stage.tasks if task.opponent == opponent):
        assigned[task.member] += task.openings
    played = {it.member: sum(it.histogram) for it in evidence.matches if it.opponent == opponent}

    def count_openings(member: int) -> int:
        if opponent == terms.champion:
            first = max(min_openings, math.ceil(SequentialTest().first_look / len(active)))
            openings = max(first, round(STAGE_GROWTH * max(assigned.values(), default=0)))
            if terms.is_served and not evidence.disputed:
                left = run_served_test(evidence).openings_left
                return min(openings, math.ceil(left / len(active)))
            return openings
        share = terms.openings if evidence.disputed else math.ceil(terms.openings / len(active))
        return share - played.get(member, 0)

    return [
        Task(member, opponent, assigned[member], min(openings, MAX_TASK_GAMES // terms.seats))
        for member in active
        if (openings := count_openings(member)) > 0
    ]
