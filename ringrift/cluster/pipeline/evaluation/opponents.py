"""Choose the opponent of a model's rating matches: an anchor, or an earlier champion.

The anchors play sequential halving, which hides what a mature model learns from the served search.
A mature model is also far above the strongest anchor, so each game would say little. It plays an
earlier champion instead, which the anchors have rated directly or through its own predecessors.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from ringrift.builtin.ladder import ANCHOR_SIMULATIONS
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import RATING_PREFIX
from ringrift.stats.ladder import find_nearest_anchor, load_ladder
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.rating import Rating
from ringrift.wire.presets import LARGE_MODEL_BYTES
from ringrift.wire.views import ModelsView, ModelView, RatingView

MAX_CHAMPION_GAP_ELO: Final = 200.0
"""A game at this distance has three quarters of an even game's information."""


class Opponent(NamedTuple):
    """An anchor's name or a model's hash, with its rating."""

    name: str
    rating: Rating | RatingView


def list_playable_champions(
    state: ClusterState, models: ModelsView, config: str, unreachable: AbstractSet[str]
) -> list[ModelView]:
    """Return the current and former champions whose files are reachable, oldest first."""
    in_use = state.available_models(unreachable)

    def is_playable(model: Model | None) -> bool:
        if model is None or model.rolled_back:
            return False
        # A recorded holder may have thinned a large champion that is no longer in use.
        is_kept = model.sha256 in in_use or model.provenance.bytes < LARGE_MODEL_BYTES
        return is_kept and state.has_reachable_holder(model.holders, unreachable)

    own = (it for it in models.models if it.config == config)
    champions = (it for it in own if it.was_champion or it.held_title)
    return [it for it in champions if is_playable(state.models.rows.get(it.sha256))]


def choose_champion(
    champions: Sequence[ModelView], generation: int, elo: float | None
) -> Opponent | None:
    """Return the oldest champion before `generation` that is in range of `elo`, if any.

    A more recent one would lengthen the chain to the starting model, and each link adds its error.
    """
    for champion in champions:
        known = champion.rating.elo
        if champion.generation >= generation or known is None or elo is None:
            continue
        if abs(elo - known) <= MAX_CHAMPION_GAP_ELO:
            return Opponent(champion.sha256, champion.rating)
    return None


def choose_anchor(model: Model, elo: float | None) -> Opponent:
    """Return the fixed player against which a game says most about a model."""
    name = HEURISTIC
    if elo is not None:
        # Ratings omit a model's matches against the heuristic once it has played an anchor.
        is_anchored = any(count_rating_openings(model, it) for it in ANCHOR_SIMULATIONS)
        name = find_nearest_anchor(model.config, elo, heuristic=not is_anchored)
    return Opponent(name, load_ladder(model.config)[name])


def count_rating_openings(model: Model, opponent: str) -> int:
    """Return the openings that a model has played against an opponent in rating matches."""
    played = model.matches.get(RATING_PREFIX + opponent)
    return 0 if played is None else sum(played.histogram)
