"""Start configurations that have no model from the champion of a related configuration.

A transferred model beats the baselines without any training, whereas learning a large board from
random weights takes hours. A new cluster therefore spends all of its self-play on the cheapest
configuration, and the other configurations wait until its champion is ready to be transferred.
"""

from collections.abc import Set as AbstractSet

from ringrift.engine.config import Config
from ringrift.node.pipeline.expiry import compute_work_timeout_s
from ringrift.node.pipeline.growth import architecture_name
from ringrift.node.pipeline.tracks import allows_gpu_track, find_track, has_tracks, iter_track
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.commands import AddWork, Command
from ringrift.node.state.formats import LEARNING_CONTROLS
from ringrift.node.state.models import MAX_MODELS, Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import MAIN_TRACK, TRAINING_PRIORITY, TransferWork, training_track
from ringrift.wire.presets import LOOKAHEAD_PRESETS, TRUNKS

NAME = "seeding"
MAX_WAIT_FACTOR = 2
"""Multiple of `transfer_samples` after which any champion is ready and no configuration waits."""
_TRANSFERABLE = frozenset(TRUNKS[preset] for preset in LOOKAHEAD_PRESETS)


def schedule_transfers(
    state: ClusterState, settings: PipelineSettings, unreachable: AbstractSet[str] = frozenset()
) -> list[Command]:
    """Queue a transfer for each configuration that needs a first model and has a ready source."""
    if state.charter.current.format < LEARNING_CONTROLS or len(state.models.rows) >= MAX_MODELS:
        return []
    idle = [
        config
        for config in _list_unseeded_configs(state, settings)
        if not state.work.live(config, "training")
    ]
    ready = _list_ready_champions(state, settings, unreachable) if idle else []
    return [
        build_transfer_item(config, choose_source(config, ready), settings, NAME)
        for config in idle
        if ready
    ]


def find_waiting_configs(state: ClusterState, settings: PipelineSettings) -> dict[str, str]:
    """Return the configurations whose self-play is delayed, and the source that each waits for."""
    unseeded = _list_unseeded_configs(state, settings)
    # A new cluster raises its state format within moments of starting.
    if not unseeded or (
        state.charter.current.format < LEARNING_CONTROLS
        and state.members.find_outdated_nodes(LEARNING_CONTROLS, state.voters)
    ):
        return {}
    if ready := _list_ready_champions(state, settings, frozenset()):
        return {config: choose_source(config, ready).config for config in unseeded}
    first = _choose_first_config(state, settings)
    if first is None:
        return {}
    # A failing configuration keeps getting work, so that it can become the source again.
    return {
        config: first for config in unseeded if config != first and not _is_failing(state, config)
    }


def is_transferable(model: Model) -> bool:
    """Return whether a model is known to have an architecture that can be transferred."""
    return architecture_name(model) in _TRANSFERABLE


def choose_source(config: str, champions: list[Model]) -> Model:
    """Return the champion whose game is most like `config`, or the most trained among equals.

    The player count matters most, because it changes what the value head has to predict.
    """
    target = Config.parse(config)

    def rank(model: Model) -> tuple[int, bool, bool, int]:
        source = Config.parse(model.config)
        same_shape = bool(source.board_spec.radius) == bool(target.board_spec.radius)
        player_gap = abs(source.players - target.players)
        return -player_gap, source.board == target.board, same_shape, model.rows_seen

    return max(champions, key=rank)


def build_transfer_item(config: str, source: Model, settings: PipelineSettings, by: str) -> AddWork:
    """Build the item that converts `source` into a candidate for `config`."""
    return AddWork(
        config=config,
        priority=TRAINING_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=compute_work_timeout_s("training", config, settings.timeout_factor),
        payload=TransferWork(source.sha256, source.config, by),
    )


def _list_unseeded_configs(state: ClusterState, settings: PipelineSettings) -> list[str]:
    """Return the active configurations that should get their first model by transfer.

    A configuration whose transfer failed or was cancelled starts from random weights instead.
    """
    pins_main_track = settings.network and not (has_tracks(state) and allows_gpu_track(settings))
    pins_other_network = pins_main_track and settings.network not in LOOKAHEAD_PRESETS
    if not settings.transfer or settings.warm_start or pins_other_network:
        return []
    return [
        config
        for config in settings.configs
        if state.configs.is_active(config)
        and state.configs.rows[config].generation == 0
        and all(item.live for item in state.work.matching(config, "training"))
    ]


def _list_ready_champions(
    state: ClusterState, settings: PipelineSettings, unreachable: AbstractSet[str]
) -> list[Model]:
    """Return the transferable champions that have been trained long enough, paused or not."""
    champions = [
        champion
        for config, row in state.configs.rows.items()
        if row.champion and (champion := _find_source(state, config, row.champion)) is not None
    ]
    return [
        model
        for model in champions
        if is_transferable(model)
        and (
            _count_tested_samples(state, model) >= settings.transfer_samples
            or _has_reached_wait_limit(state, model.config, settings)
        )
        and model.sha256 in state.available_models(unreachable)
    ]


def _count_tested_samples(state: ClusterState, champion: Model) -> int:
    """Return the largest sample count among the champion and its rejected challengers.

    Promotions become rare as learning slows, so waiting for the next one can take very long.
    """
    rejected = [
        model
        for model in state.models.with_verdict(champion.config, "rejected")
        if model.verdict is not None and model.verdict.against == champion.sha256
    ]
    return max(model.rows_seen for model in (champion, *rejected))


def _find_source(state: ClusterState, config: str, champion: str) -> Model | None:
    """Return the champion or, if it belongs to another track, the main track's newest model."""
    model = state.models.rows[champion]
    if find_track(state, model) == MAIN_TRACK:
        return model
    return next((m for m in iter_track(state, config, MAIN_TRACK) if not m.rolled_back), None)


def _has_reached_wait_limit(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    return state.shards.totals_for(config).full_rows >= MAX_WAIT_FACTOR * settings.transfer_samples


def _choose_first_config(state: ClusterState, settings: PipelineSettings) -> str | None:
    """Return the cheapest configuration that can still produce a source for transfers."""

    def can_become_source(config: str) -> bool:
        newest = next(iter_track(state, config, MAIN_TRACK), None)
        return (
            state.configs.is_active(config)
            and (newest is None or is_transferable(newest))
            and not _has_reached_wait_limit(state, config, settings)
            and not _is_failing(state, config)
        )

    return min(filter(can_become_source, settings.configs), key=_estimate_cost, default=None)


def _is_failing(state: ClusterState, config: str) -> bool:
    """Return whether the last finished self-play or training item failed permanently."""
    for kind in ("selfplay", "training"):
        ended = [
            item.state
            for item in state.work.matching(config, kind)
            if item.state in ("completed", "failed") and training_track(item.payload) == MAIN_TRACK
        ]
        if ended[-1:] == ["failed"]:
            return True
    return False


def _estimate_cost(config: str) -> tuple[int, int]:
    parsed = Config.parse(config)
    return parsed.board_spec.cells, parsed.players
