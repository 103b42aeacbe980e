"""Find the training problems that raise a configuration's self-play temperature.

Boosts are derived from the replicated state alone, so they survive restarts and elections.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Final

from ringrift.cluster.pipeline.cluster.earlier_games import count_earlier_games
from ringrift.cluster.pipeline.cluster.tracks import find_champion_track, iter_track
from ringrift.cluster.pipeline.feedback.anomalies import LossHistory
from ringrift.cluster.pipeline.feedback.quality import QualityEstimate
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.stats.feedback.boosts import SEVERITY_BOOSTS, decay_boost
from ringrift.stats.feedback.curriculum import required_exploration_boost
from ringrift.stats.feedback.regression import grade_regression

RECENT_CHALLENGERS: Final = 4
"""Number of matches against the champion within which a regression's boost decays completely."""
STALL_CHALLENGERS: Final = 10
STALL_GAMES_RATIO: Final = 2.0
"""A configuration has stalled if ten candidates and twice the champion's games did not beat it."""
MAX_STALL_MODELS: Final = 200
"""Number of recent models that are searched for unsuccessful candidates."""


@dataclass(frozen=True, slots=True)
class Trigger:
    """A problem that was observed at `at_ms`, and the boost above 1 that it still causes."""

    description: str
    boost: float
    at_ms: int


def find_triggers(
    state: ClusterState,
    config: str,
    losses: LossHistory,
    quality: QualityEstimate | None,
    regression: Trigger | None,
) -> list[Trigger]:
    """Return the active triggers of the exploration loop, largest boost first."""
    found = _find_loss_anomaly(losses), _find_poor_data(quality), regression
    triggers = [each for each in (*found, _find_stall(state, config)) if each is not None]
    return sorted(triggers, key=lambda trigger: -trigger.boost)


def _find_loss_anomaly(losses: LossHistory) -> Trigger | None:
    if losses.boost == 1:
        return None
    newest = losses.anomalies[-1]
    return Trigger(newest.anomaly, losses.boost, newest.at_ms)


def _find_poor_data(quality: QualityEstimate | None) -> Trigger | None:
    if quality is None or quality.boost == 1:
        return None
    return Trigger("data quality drop", quality.boost, quality.at_ms)


def find_regression(challengers: Sequence[Model], champion: str) -> Trigger | None:
    """Return the regression with the largest boost, which decays with each later challenger.

    Args:
        challengers: The models tested since the last promotion or rollback, newest first.
        champion: The hash of the champion that they played.
    """
    matches = [model.matches[champion].histogram for model in challengers[: 2 * RECENT_CHALLENGERS]]
    triggers: list[Trigger] = []
    for age, model in enumerate(challengers[:RECENT_CHALLENGERS]):
        severity = grade_regression(matches[age:])
        if (boost := decay_boost(SEVERITY_BOOSTS[severity], age)) > 1:
            triggers.append(Trigger(f"{severity.name.lower()} regression", boost, model.at_ms))
    return max(triggers, key=lambda trigger: trigger.boost, default=None)


def _find_stall(state: ClusterState, config: str) -> Trigger | None:
    champion = state.models.rows.get(state.configs.rows[config].champion or "")
    if champion is None:
        return None
    recent = islice(iter_track(state, config, find_champion_track(state, config)), MAX_STALL_MODELS)
    unsuccessful = [
        model
        for model in takewhile(lambda model: model.generation > champion.generation, recent)
        if champion.sha256 in model.matches and model.verdict is not None and not model.promoted
    ]
    if len(unsuccessful) < STALL_CHALLENGERS:
        return None
    earlier = count_earlier_games(state, config)
    if earlier + unsuccessful[0].games_seen < STALL_GAMES_RATIO * (earlier + champion.games_seen):
        return None
    return Trigger(
        f"stall of {len(unsuccessful)} candidates",
        required_exploration_boost(len(unsuccessful)),
        unsuccessful[0].at_ms,
    )
