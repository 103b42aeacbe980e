"""Notices that the networks of an architecture get no stronger, and names the next larger one.

Strength grows with the logarithm of the games, so a fixed time without a promotion says nothing.
An architecture has flattened when four times the games of its champion have brought no better one.
That games double without a promotion happens by chance.
"""

from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import takewhile
from typing import Final

from msgspec import UNSET

from ringrift.node.pipeline.devices import can_start_preset
from ringrift.node.state.models import Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import TrainingWork
from ringrift.wire.job import Preset
from ringrift.wire.presets import TRUNKS

NEXT_LARGER_PRESET: Final[dict[Preset, Preset]] = {
    "scout": "scout64",
    "tiny": "v2",
    "tiny64": "v2",
    "v2": "v3",
}
PLATEAU_GAMES_RATIO: Final = 4.0
MIN_CHALLENGERS: Final = 10


@dataclass(frozen=True, slots=True)
class Plateau:
    """The `last` network that failed to replace the champion, how many `times` the champion's games
    it had, and the `larger` architecture that is to be begun for that, if any."""

    last_challenger: Model
    games_ratio: float
    larger: Preset | None


def architecture_name(model: Model) -> str | None:
    """A network's architecture in words; earlier versions and imports do not say it."""
    named = UNSET if model.training is None else model.training.architecture
    return None if named is UNSET else named


def architectures_differ(one: Model, other: Model) -> bool:
    """Whether two networks are known to be of different architectures."""
    return len({architecture_name(one), architecture_name(other)} - {None}) > 1


def _preset_of(model: Model) -> Preset | None:
    """The preset that a network is known to be of."""
    return next((name for name, trunk in TRUNKS.items() if trunk == architecture_name(model)), None)


def measure_plateau(state: ClusterState, config: str, away: AbstractSet[str]) -> Plateau | None:
    """How long the champion has withstood the networks after it.

    None before one has failed against it, and while another architecture is being tried.
    """
    champion = state.models.rows.get(state.configs.rows[config].champion or "")
    if champion is None or not champion.games_seen:
        return None
    since = takewhile(lambda it: it.sha256 != champion.sha256, state.models.newest_first(config))
    later = [model for model in since if model.imported is UNSET]
    met = [
        it
        for it in later
        if champion.sha256 in it.matches and not architectures_differ(it, champion)
    ]
    withstood = [it for it in met if it.verdict and not it.promoted]
    if not withstood or architectures_differ(later[0], champion):
        return None
    times, preset = withstood[0].games_seen / champion.games_seen, _preset_of(champion)
    flat = times >= PLATEAU_GAMES_RATIO and len(withstood) >= MIN_CHALLENGERS
    larger = NEXT_LARGER_PRESET.get(preset) if flat and preset else None
    if larger and (
        _has_failed(state, config, larger) or not can_start_preset(state, config, larger, away)
    ):
        larger = None
    return Plateau(withstood[0], times, larger)


def _has_failed(state: ClusterState, config: str, preset: Preset) -> bool:
    """Whether a first fit of it came to nothing; it is tried again once that is forgotten."""
    return any(
        isinstance(item.payload, TrainingWork) and item.payload.preset == preset
        for item in state.work.matching(config, "training")
        if item.state in ("failed", "cancelled")
    )
