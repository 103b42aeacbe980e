"""Run the candidate controllers with `promotion.consensus=off`, which trusts every result."""

import random

from msgspec.structs import replace

from ringrift.cluster.pipeline.evaluation.budget import find_test_deadline_ms
from ringrift.cluster.pipeline.evaluation.candidates import CandidateLifecycle, Candidates
from ringrift.cluster.pipeline.evaluation.challenges import find_challenge
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.pipeline.evaluation.uncertified import UncertifiedSource
from ringrift.cluster.state.commands import AddWork, Command
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.settings.schema import PipelineSettings, PromotionSettings, Settings


def schedule_evaluations(
    state: ClusterState, settings: PipelineSettings, unreachable=frozenset(), now_ms=0
) -> list[Command]:
    """Run the `evaluation` controller."""
    evaluators = _list_evaluators(state, settings, unreachable=unreachable)
    return _observe(evaluators, now_ms).schedule_matches()


def plan_matches(*arguments, **options) -> list[AddWork]:
    """Return the matches that `schedule_evaluations` queues."""
    return [it for it in schedule_evaluations(*arguments, **options) if isinstance(it, AddWork)]


def decide_promotions(state: ClusterState, settings: PromotionSettings) -> list[Command]:
    """Run the `promotion` controller."""
    return _observe(_list_evaluators(state, promotion=settings)).record_verdicts()


def list_remaining_opponents(state: ClusterState, model: str) -> tuple[str, ...]:
    challenge = find_challenge(state, state.models.rows[model])
    source = UncertifiedSource(_list_evaluators(state), challenge)
    return source.list_remaining_opponents()


def is_within_budget(state: ClusterState, model: Model, settings: PipelineSettings) -> bool:
    """Return whether a candidate's test may start, if no time has passed since the last."""
    challenge = find_challenge(state, model)
    return find_test_deadline_ms(state, challenge, settings, frozenset(), 0) is None


def _list_evaluators(
    state: ClusterState,
    pipeline: PipelineSettings | None = None,
    promotion: PromotionSettings | None = None,
    unreachable=frozenset(),
) -> Evaluators:
    promotion = replace(promotion or PromotionSettings(), consensus="off")
    settings = Settings(
        profile="test", pipeline=pipeline or PipelineSettings(), promotion=promotion
    )
    return Evaluators(state, settings, unreachable)


def _observe(evaluators: Evaluators, now_ms: int = 0) -> Candidates:
    return CandidateLifecycle(random.Random(0)).observe(evaluators, 1, 0.0, now_ms)
