"""Run the candidate controllers with `promotion.consensus=off`, which trusts every result."""

import random

from msgspec.structs import replace

from ringrift.node.pipeline.evaluation.candidates import CandidateLifecycle, Candidates
from ringrift.node.pipeline.evaluation.evaluators import Evaluators
from ringrift.node.pipeline.evaluation.uncertified import UncertifiedSource
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings, Settings
from ringrift.node.state.commands import Command
from ringrift.node.state.state import ClusterState


def schedule_evaluations(
    state: ClusterState, settings: PipelineSettings, unreachable=frozenset()
) -> list[Command]:
    """Run the `evaluation` controller."""
    return _observe(_list_evaluators(state, settings, unreachable=unreachable)).schedule_matches()


def decide_promotions(state: ClusterState, settings: PromotionSettings) -> list[Command]:
    """Run the `promotion` controller."""
    return _observe(_list_evaluators(state, promotion=settings)).record_verdicts()


def list_remaining_opponents(state: ClusterState, model: str) -> tuple[str, ...]:
    source = UncertifiedSource(_list_evaluators(state), state.models.rows[model])
    return source.list_remaining_opponents()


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


def _observe(evaluators: Evaluators) -> Candidates:
    return CandidateLifecycle(random.Random(0)).observe(evaluators, 1, 0.0, 0)
