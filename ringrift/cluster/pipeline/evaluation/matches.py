"""Build the work items and verdicts that both sources of evidence share.

`ringrift.stats.promotion` provides the statistics. Its results are stored in the commands, so
the reasons for every verdict remain available.
"""

from typing import NamedTuple

from msgspec import UNSET

from ringrift.base.config_names import count_players
from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.pipeline.cluster.scaling import is_mature
from ringrift.cluster.pipeline.cluster.tracks import (
    architecture_name,
    architectures_differ,
    is_gpu_model,
)
from ringrift.cluster.state.commands import AddWork, truncate_reason
from ringrift.cluster.state.models import Check, Model, Verdict
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CPU_CHAMPION
from ringrift.cluster.state.work import (
    EVALUATION_PRIORITY,
    EqualTime,
    EvaluationWork,
    Item,
)
from ringrift.engine.board_sizes import is_large_board
from ringrift.settings.schema import MAX_SIMULATIONS, PipelineSettings
from ringrift.stats import promotion as rules
from ringrift.wire.actions import TitleName
from ringrift.wire.presets import estimate_serving_cost

LARGE_BOARD_DIVISOR = 4
MIN_SIMULATIONS = 8
"""With fewer, best-first search rarely tries a second choice."""
MATURE_TEST_FACTOR = 2
"""Multiplier for a mature model's test, because a shallow search can hide its gain.

It does not apply to rating matches, whose fixed time budget would then cover half as many games.
"""


class Challenge(NamedTuple):
    """A candidate's test for a title. Without a holder, it plays only the baselines."""

    model: Model
    title: TitleName
    holder: str | None


def list_promotion_matches(state: ClusterState, model: Model) -> list[tuple[Item, EvaluationWork]]:
    """Return a candidate's ordinary promotion matches in any state, with their payloads."""
    matches = state.work.list_matches(model.sha256)
    return [(item, work) for item, work in matches if not work.rating and work.task is UNSET]


def choose_match_simulations(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the simulations per move for a configuration's matches.

    Large boards use fewer, because their games cost over ten times more.
    """
    simulations = settings.evaluation_simulations
    if not is_large_board(config):
        return simulations
    return min(simulations, max(MIN_SIMULATIONS, simulations // LARGE_BOARD_DIVISOR))


def choose_test_factor(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the multiplier for a promotion test's simulations per move."""
    return MATURE_TEST_FACTOR if is_mature(state, config, settings) else 1


def choose_challenge_simulations(
    state: ClusterState, challenge: Challenge, settings: PipelineSettings
) -> int:
    """Return a challenge's simulations per move, before any adjustment for equal time."""
    config = challenge.model.config
    factor = 1 if challenge.holder is None else choose_test_factor(state, config, settings)
    return min(MAX_SIMULATIONS, factor * choose_match_simulations(state, config, settings))


def needs_equal_time(state: ClusterState, challenge: Challenge) -> bool:
    """Return whether a test decides the CPU title between two architectures."""
    holder = state.models.rows.get(challenge.holder or "")
    is_for_cpus = challenge.title == CPU_CHAMPION
    return is_for_cpus and holder is not None and architectures_differ(challenge.model, holder)


def count_gpu_openings(state: ClusterState, challenge: Challenge, games: int) -> int | None:
    """Return the openings of a job with `games` games, or None unless both models need a GPU.

    A GPU evaluates a job's games in one batch, so a small job would hardly end sooner.
    """
    models = (challenge.model, state.models.rows.get(challenge.holder or ""))
    if all(model is not None and is_gpu_model(state, model) for model in models):
        return games // count_players(challenge.model.config)
    return None


def choose_test_simulations(
    state: ClusterState, challenge: Challenge, settings: PipelineSettings
) -> int | EqualTime:
    """Return a test's simulations per move, of which a slower model gets fewer at equal time."""
    simulations = choose_challenge_simulations(state, challenge, settings)
    if not needs_equal_time(state, challenge):
        return simulations
    costs = [
        estimate_serving_cost(it.config, architecture_name(it), it.provenance.bytes)
        for it in (challenge.model, state.models.rows[challenge.holder or ""])
    ]
    work = max(simulations * min(costs), MIN_SIMULATIONS * max(costs))
    return EqualTime(*(min(MAX_SIMULATIONS, round(work / cost)) for cost in costs))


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
