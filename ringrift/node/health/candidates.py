"""Explain what each candidate's promotion test is doing or waiting for. Performs no I/O."""

from collections.abc import Set as AbstractSet
from typing import Final

from msgspec.structs import replace

from ringrift.base.config_names import count_players
from ringrift.cluster.pipeline.evaluation.budget import find_test_deadline_ms
from ringrift.cluster.pipeline.evaluation.challenges import is_running, list_queues
from ringrift.cluster.pipeline.evaluation.matches import Challenge
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork
from ringrift.node.health.observed import Observation
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.fixed_length import run_test
from ringrift.wire.panels import MIN_PANEL_SIZE
from ringrift.wire.views import PromotionTestState, PromotionTestView

BUDGET_CHECK_INTERVAL_S: Final = 10.0


class BudgetTracker:
    """A cache of the candidates whose test the evaluation budget delays.

    A check visits every completed item of a configuration. To avoid blocking the event loop, each
    update checks at most one configuration.
    """

    def __init__(self) -> None:
        self._due_at: dict[str, float] = {}
        self._deadlines: dict[str, dict[str, float]] = {}

    def update(
        self,
        state: ClusterState,
        settings: PipelineSettings,
        unreachable: AbstractSet[str],
        now: float,
        now_ms: int,
    ) -> dict[str, float]:
        """Check the most overdue configuration, and return every delayed candidate's deadline."""
        due = [it for it in state.configs.rows if self._due_at.setdefault(it, now) <= now]
        if due:
            config = min(due, key=lambda name: self._due_at[name])
            self._due_at[config] = now + BUDGET_CHECK_INTERVAL_S
            queues = list_queues(state, config)
            tested = (it for queue in queues for it in queue.challengers[:1])
            self._deadlines[config] = {
                it.model.sha256: deadline_ms
                for it in tested
                if not is_running(state, it)
                and (deadline_ms := find_test_deadline_ms(state, it, settings, unreachable, now_ms))
            }
        return {sha256: ms for each in self._deadlines.values() for sha256, ms in each.items()}


def build_candidate_views(
    state: ClusterState, observed: Observation, config: str
) -> tuple[PromotionTestView, ...]:
    """Describe the models without a verdict, oldest first."""
    views: list[PromotionTestView] = []
    for challengers, skipped in list_queues(state, config):
        models = [it.model for it in challengers]
        for model in models:
            explanation = _explain_test(state, observed, model)
            if model is not models[0] and explanation[0] not in ("playing", "queued"):
                explanation = (
                    "behind",
                    f"waits for the verdict on generation {models[0].generation}",
                )
            games_left = _count_games_left(challengers[0]) if model is models[0] else None
            view = _build_view(model, *explanation, games_left)
            if view.state == "budget":
                wait_ms = max(0, observed.over_budget[model.sha256] - observed.now_ms)
                view = replace(view, max_wait_s=wait_ms / 1000)
            views.append(view)
        views += [_build_view(model, "behind", f"will be skipped: {why}") for model, why in skipped]
    return tuple(sorted(views, key=lambda view: view.generation))


def _build_view(
    model: Model, state: PromotionTestState, text: str, games_left: int | None = None
) -> PromotionTestView:
    return PromotionTestView(model.sha256, model.generation, state, text, games_left)


def _count_games_left(challenge: Challenge) -> int | None:
    if challenge.holder is None:
        return None
    seats = count_players(challenge.model.config)
    played = challenge.model.matches.get(challenge.holder)
    result = run_test((0,) * (seats + 1) if played is None else played.histogram)
    return seats * result.openings_left or None


def _explain_test(
    state: ClusterState, observed: Observation, model: Model
) -> tuple[PromotionTestState, str]:
    matches = [
        item
        for item in state.work.live(model.config, "evaluation")
        if isinstance(item.payload, EvaluationWork)
        and item.payload.candidate == model.sha256
        and not item.payload.rating
    ]
    if running := [item for item in matches if item.state == "claimed"]:
        return "playing", f"is playing match #{running[0].id}"
    if not state.configs.is_active(model.config):
        return "paused", "is paused"
    if matches:
        return "queued", f"waits for a node to claim match #{matches[0].id}"
    needs_panel = observed.settings and observed.settings.promotion.consensus == "required"
    required = MIN_PANEL_SIZE if needs_panel else 1
    if (available := _count_evaluators(state, observed)) < required:
        return "no_evaluator", f"waits for evaluators ({available} of {required} available)"
    if model.sha256 in observed.over_budget:
        return "budget", "waits for the evaluation budget"
    return "waiting", "waits for its next match or verdict"


def _count_evaluators(state: ClusterState, observed: Observation) -> int:
    return sum(
        row.is_schedulable
        and row.boot_record is not None
        and "evaluation" in row.boot_record.abilities.kinds
        and not observed.is_down(row.id)
        for row in state.members.nodes()
    )
