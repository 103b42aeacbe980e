"""Try the next larger network whenever a configuration's games double.

    games:  1x ─────────── 1.5x ═══ trial ═══ 2x ───────────────── 3x ═══ trial ═══ 4x
                           copy               test                 copy             test

A trial copies the CPU champion into the next size, and trains it as the growth track on the same
games. Only its last model is tested, because the earlier ones are slower without having learned
much. A winner belongs to the main track, which continues from it. After a loss, the next trial
starts from a new copy.

The schedule depends only on game counts, so it needs no state of its own.
"""

from itertools import pairwise
from typing import Final, NamedTuple

from ringrift.cluster.pipeline.cluster.earlier_games import count_earlier_games
from ringrift.cluster.pipeline.cluster.tracks import allows_gpu_track, architecture_name
from ringrift.cluster.pipeline.models.titles import find_holder
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CPU_CHAMPION
from ringrift.cluster.state.work import GROWTH_TRACK
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import Preset
from ringrift.wire.presets import GROWTH_STEPS, find_preset

MIN_BASE_GAMES: Final = 50_000
"""Doublings count from this many games, or from a built-in model's if it has had more."""
TRIAL_START_FRACTION: Final = 0.75
"""A trial adds a quarter to a small host's work, so it covers only half of a doubling's games."""
_NEXT_STEP: Final[dict[Preset | None, Preset]] = dict(pairwise(GROWTH_STEPS))


class Trial(NamedTuple):
    """A larger preset, and the configuration's own games at which it starts and is tested."""

    preset: Preset
    start: int
    end: int


def find_trial(state: ClusterState, config: str, settings: PipelineSettings) -> Trial | None:
    """Return the current or next trial, even if the loop is off, or None if there will be none."""
    served = find_holder(state, config, CPU_CHAMPION)
    if served is None or not allows_gpu_track(settings):
        return None
    preset = _NEXT_STEP.get(find_preset(architecture_name(served)))
    if preset is None or preset in settings.extra_networks:
        return None
    games = state.configs.rows[config].games_fitted
    start, end = _schedule_trial(state, config, games)
    newest = next(state.models.newest_of_track(config, GROWTH_TRACK), None)
    if games < start and newest is not None and is_unfinished(state, newest):
        last_start, last_end = _schedule_trial(state, config, newest.games_seen)
        if _schedule_trial(state, config, last_end) == (start, end):
            return Trial(preset, last_start, last_end)  # It has yet to train its last model.
    return Trial(preset, start, end)


def is_due(state: ClusterState, config: str, trial: Trial | None) -> bool:
    """Return whether a trial should be training now."""
    return trial is not None and state.configs.rows[config].games_fitted >= trial.start


def is_unfinished(state: ClusterState, model: Model) -> bool:
    """Return whether a model belongs to a trial, and is not its last."""
    if model.track != GROWTH_TRACK:
        return False
    start, _ = _schedule_trial(state, model.config, model.games_seen)
    return model.games_seen >= start


def _schedule_trial(state: ClusterState, config: str, games: int) -> tuple[int, int]:
    """Return the start and the end of the first trial that ends after `games` own games."""
    earlier = count_earlier_games(state, config)
    end = 2 * max(MIN_BASE_GAMES, earlier)
    while end <= earlier + games:
        end *= 2
    return round(TRIAL_START_FRACTION * end) - earlier, end - earlier
