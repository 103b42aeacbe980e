"""Build the tests, work items and verdicts that both sources of evidence share.

`ringrift.train.stats.promotion` provides the statistics. Its results are stored in the commands, so
the reasons for every verdict remain available.
"""

from typing import NamedTuple

from msgspec import UNSET

from ringrift.node.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.node.pipeline.cluster.tracks import architecture_name, architectures_differ
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.commands import AddWork, truncate_reason
from ringrift.node.state.models import Check, Model, Verdict
from ringrift.node.state.state import ClusterState
from ringrift.node.state.titles import CPU_CHAMPION
from ringrift.node.state.work import (
    EVALUATION_PRIORITY,
    GROWTH_TRACK,
    EqualTime,
    EvaluationWork,
    Item,
)
from ringrift.train.base.boards import is_large_board
from ringrift.train.stats import promotion as rules
from ringrift.train.stats.promotion import SequentialTest, promotion_test
from ringrift.wire.actions import TitleName
from ringrift.wire.presets import estimate_serving_cost

SIMULATION_DIVISOR = 4
MIN_REDUCED_SIMULATIONS = 8
"""The reduced search budget is close to that of self-play."""
EQUAL_TIME_SIMULATIONS = 256
"""The faster model's budget at equal time. With 32, a model can win that loses when served."""


class Challenge(NamedTuple):
    """A candidate's test for a title. Without a holder, it plays only the baselines."""

    model: Model
    title: TitleName
    holder: str | None

    @property
    def decides_trial(self) -> bool:
        return self.title == CPU_CHAMPION and self.model.track == GROWTH_TRACK


def list_promotion_matches(state: ClusterState, model: Model) -> list[tuple[Item, EvaluationWork]]:
    """Return a candidate's ordinary promotion matches in any state, with their payloads."""
    matches = state.work.list_matches(model.sha256)
    return [(item, work) for item, work in matches if not work.rating and work.task is UNSET]


def choose_test(state: ClusterState) -> SequentialTest:
    """Return the most sensitive promotion test that every node supports."""
    is_supported = state.features.small_gains
    return rules.SMALL_GAIN_TEST if is_supported else rules.LARGE_GAIN_TEST


def build_title_test(
    state: ClusterState, challenge: Challenge, restarts: int = 0
) -> SequentialTest:
    """Build the sequential test, which gets stricter with each test against the same holder.

    Abandoned panels count as tests, and so do `restarts` of this candidate's match. Newer models
    count too, because the tracks take turns.
    """
    model, _, holder = challenge
    others = (it for it in state.models.for_config(model.config) if it.sha256 != model.sha256)
    abandoned = state.panels.rows.get(model.sha256)
    restarts += 0 if abandoned is None else abandoned.terms.attempt
    restarts += state.panels.count_spent_tests(model.config, holder)
    attempt = 1 + restarts + sum(_count_tests(it, holder) for it in others)
    return promotion_test(attempt, choose_test(state))


def _count_tests(model: Model, champion: str | None) -> int:
    attempts = None if model.verdict is None else model.verdict.count_panel_attempts(champion)
    if attempts is not None:
        return attempts
    return int(champion in model.matches)


def choose_match_simulations(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the simulations per move for a configuration's baseline and rating matches.

    Large boards use fewer, because their games cost over ten times more.
    """
    if not is_large_board(config) or not state.features.large_board_matches:
        return settings.evaluation_simulations
    return _reduce_simulations(settings.evaluation_simulations)


def choose_test_simulations(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the simulations per move for both players of the sequential test.

    Small gains show only in many games, so the test plays more games with a shallower search.
    """
    if not state.features.small_gains:
        return choose_match_simulations(state, config, settings)
    return _reduce_simulations(settings.evaluation_simulations)


def choose_equal_time(state: ClusterState, challenge: Challenge) -> EqualTime | None:
    """Return both players' simulations if a test decides the CPU title between architectures."""
    model = challenge.model
    holder = state.models.rows.get(challenge.holder or "")
    if challenge.title != CPU_CHAMPION or not state.features.titles:
        return None
    if holder is None or not architectures_differ(model, holder):
        return None
    costs = [
        estimate_serving_cost(it.config, architecture_name(it), it.provenance.bytes)
        for it in (model, holder)
    ]
    return EqualTime(*(max(2, round(EQUAL_TIME_SIMULATIONS * min(costs) / it)) for it in costs))


def _reduce_simulations(simulations: int) -> int:
    return min(simulations, max(MIN_REDUCED_SIMULATIONS, simulations // SIMULATION_DIVISOR))


def build_evaluation_item(
    config: str,
    work: EvaluationWork,
    settings: PipelineSettings,
    factor: float,
    target: str | None = None,
) -> AddWork:
    """Build an evaluation item whose timeout is scaled by `factor`, and by a deeper search."""
    factor *= max(1, max(work.budgets) / settings.evaluation_simulations)
    return AddWork(
        config=config,
        priority=EVALUATION_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=compute_work_timeout_s("evaluation", config, factor),
        payload=work,
        target=target,
    )


def count_evaluation_nodes(state: ClusterState) -> int:
    """Count the schedulable nodes that accept evaluation work."""
    return sum(
        row.is_schedulable
        and row.boot_record is not None
        and "evaluation" in row.boot_record.abilities.kinds
        for row in state.members.nodes()
    )


def convert_assessment(assessment: rules.Verdict, champion: str | None) -> Verdict:
    """Convert the result of the promotion rules to the verdict that the state stores."""
    return Verdict(
        decision=assessment.decision,
        against=champion,
        checks=tuple(
            Check(check.name[:200], check.required[:200], check.actual[:200], check.passed)
            for check in assessment.checks
        ),
        reason=truncate_reason(assessment.summarize()),
    )


def build_undecided_verdict(state: ClusterState, model: Model, reason: str) -> Verdict:
    """Build the verdict for a candidate whose test ends without a result."""
    return Verdict(
        decision="undecided",
        against=state.configs.rows[model.config].champion,
        checks=(),
        reason=truncate_reason(reason),
    )
