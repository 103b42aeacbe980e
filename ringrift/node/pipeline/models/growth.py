"""Detect when an architecture stops improving and suggest the next larger preset.

Strength grows with the logarithm of the game count, so a fixed time without a promotion is
meaningless. An architecture has plateaued when four times the champion's games have produced no
better model. A mere doubling without a promotion can happen by chance.
"""

from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import pairwise, takewhile
from typing import Final

from msgspec import UNSET

from ringrift.node.pipeline.cluster.devices import can_start_preset
from ringrift.node.pipeline.cluster.earlier_games import count_earlier_games
from ringrift.node.pipeline.cluster.tracks import find_track, iter_track
from ringrift.node.state.models import Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import MAIN_TRACK, TrainingWork
from ringrift.wire.job import Preset
from ringrift.wire.presets import find_preset

NEXT_LARGER_PRESET: Final[dict[Preset, Preset]] = {
    "scout": "scout64",
    "tiny": "v2",
    "tiny64": "v2",
    "v2": "v3",
}
PLATEAU_GAMES_RATIO: Final = 4.0
"""Strength grows with each doubling of the games, so two doublings without a gain are a plateau."""
MIN_CHALLENGERS: Final = 10
ANNEALING_SAMPLES_RATIO: Final = 1.5
MIN_ANNEALING_SAMPLES: Final = 10_000_000
"""The learning rate halves if at least this many samples grow by that ratio with no promotion."""
MAX_ANNEALINGS: Final = 3


@dataclass(frozen=True, slots=True)
class Plateau:
    """Training progress since the last promotion.

    Attributes:
        last_challenger: The newest model that failed to replace the champion.
        games_ratio: That model's game count divided by the champion's.
        larger: The preset to switch to, or None to keep the current architecture.
    """

    last_challenger: Model
    games_ratio: float
    larger: Preset | None


def architecture_name(model: Model) -> str | None:
    """Return a model's architecture, or None for imports and models from older versions."""
    return model.provenance.architecture or None


def architectures_differ(one: Model, other: Model) -> bool:
    """Return whether two models are known to have different architectures."""
    return len({architecture_name(one), architecture_name(other)} - {None}) > 1


def measure_plateau(
    state: ClusterState, config: str, unreachable: AbstractSet[str]
) -> Plateau | None:
    """Measure how long the champion has gone unbeaten.

    Return None if no candidate has failed yet, or if another architecture is being trained.
    """
    champion = state.models.rows.get(state.configs.rows[config].champion or "")
    if champion is None or not champion.games_seen or find_track(state, champion) != MAIN_TRACK:
        return None
    since = takewhile(
        lambda candidate: candidate.sha256 != champion.sha256, iter_track(state, config, MAIN_TRACK)
    )
    later = [model for model in since if model.imported is UNSET]
    challengers = [
        candidate
        for candidate in later
        if champion.sha256 in candidate.matches and not architectures_differ(candidate, champion)
    ]
    unsuccessful = [
        candidate for candidate in challengers if candidate.verdict and not candidate.promoted
    ]
    if not unsuccessful or architectures_differ(later[0], champion):
        return None
    ratio = unsuccessful[0].games_seen / champion.games_seen
    preset = find_preset(architecture_name(champion))
    plateaued = ratio >= PLATEAU_GAMES_RATIO and len(unsuccessful) >= MIN_CHALLENGERS
    larger = NEXT_LARGER_PRESET.get(preset) if plateaued and preset else None
    if larger and (
        _has_failed(state, config, larger)
        or not can_start_preset(state, config, larger, unreachable)
    ):
        larger = None
    return Plateau(unsuccessful[0], ratio, larger)


def count_plateaus(state: ClusterState, reference: Model, track: str, samples: int) -> int:
    """Count a track's long gaps between promotions, including the gap up to `samples` samples."""
    winners = [*state.models.with_verdict(reference.config, "promoted"), reference]
    milestones = sorted(it.rows_seen for it in winners if find_track(state, it) == track)
    totals = state.shards.totals_for(reference.config)
    earlier = count_earlier_games(state, reference.config) * totals.full_rows / max(1, totals.games)
    plateaus = sum(
        start >= MIN_ANNEALING_SAMPLES and end >= ANNEALING_SAMPLES_RATIO * start
        for start, end in pairwise(earlier + it for it in (*milestones, samples))
    )
    return min(MAX_ANNEALINGS, plateaus)


def _has_failed(state: ClusterState, config: str, preset: Preset) -> bool:
    """Return whether a preset's first training job failed or was cancelled.

    The preset is tried again once that item has been evicted.
    """
    return any(
        isinstance(item.payload, TrainingWork) and item.payload.preset == preset
        for item in state.work.matching(config, "training")
        if item.state in ("failed", "cancelled")
    )
