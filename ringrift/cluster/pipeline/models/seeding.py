"""Start configurations that have no model from the champion of a related configuration.

A transferred model beats the baselines without any training, whereas learning a large board from
random weights takes hours. A new cluster therefore spends all of its self-play on the cheapest
configuration, and the other configurations wait until its champion is ready to be transferred.

As the source improves, its newer champions are offered as candidates too. They replace nothing
unless they pass the promotion test.
"""

from collections.abc import Set as AbstractSet

from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.pipeline.cluster.tracks import (
    allows_gpu_track,
    architecture_name,
    architectures_differ,
    find_track,
    iter_track,
)
from ringrift.cluster.pipeline.models.initial_models import list_configs_awaiting_builtin
from ringrift.cluster.state.commands import AddWork, Command
from ringrift.cluster.state.models import MAX_MODELS, Model, is_trusted
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import MAIN_TRACK, TRAINING_PRIORITY, TransferWork, training_track
from ringrift.engine.config import Config
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.presets import LOOKAHEAD_PRESETS, TRUNKS

NAME = "seeding"
MAX_WAIT_FACTOR = 2
"""Multiple of `transfer_samples` after which any champion is ready and no configuration waits."""
GROWTH_FACTOR = 2
"""The multiple of samples that counts as a substantial lead. A doubling is worth about 80 Elo."""
_TRANSFERABLE = frozenset(TRUNKS[preset] for preset in LOOKAHEAD_PRESETS)


def schedule_transfers(
    state: ClusterState, settings: PipelineSettings, unreachable: AbstractSet[str] = frozenset()
) -> list[Command]:
    """Queue a transfer for each configuration that has no model, or a much improved source."""
    if len(state.models.rows) >= MAX_MODELS:
        return []
    idle = [
        config
        for config in _list_target_configs(state, settings)
        if not state.work.live(config, "training")
    ]
    ready = _list_ready_champions(state, settings, unreachable) if idle else []
    if not ready:
        return []
    commands: list[Command] = []
    for config in idle:
        if _is_unseeded(state, config):
            source = choose_source(config, ready)
        else:
            source = _find_improved_source(state, config, ready, settings)
        if source is not None:
            commands.append(build_transfer_item(config, source, settings, NAME))
    return commands


def find_waiting_configs(state: ClusterState, settings: PipelineSettings) -> dict[str, str]:
    """Return the configurations whose self-play is delayed, and the source that each waits for."""
    unseeded = [name for name in _list_target_configs(state, settings) if _is_unseeded(state, name)]
    if not unseeded:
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


def _list_target_configs(state: ClusterState, settings: PipelineSettings) -> list[str]:
    """Return the configurations that may receive automatic transfers."""
    pins_main_track = settings.network and not allows_gpu_track(settings)
    pins_other_network = pins_main_track and settings.network not in LOOKAHEAD_PRESETS
    if not settings.transfer or settings.warm_start or pins_other_network:
        return []
    awaiting = list_configs_awaiting_builtin(state, settings)
    active = filter(state.configs.is_active, settings.configs)
    return [config for config in active if config not in awaiting]


def _is_unseeded(state: ClusterState, config: str) -> bool:
    """Return whether a configuration should get its first model by transfer.

    A configuration whose transfer failed or was cancelled starts from random weights instead.
    """
    return state.configs.rows[config].generation == 0 and all(
        item.live for item in state.work.matching(config, "training")
    )


def _find_improved_source(
    state: ClusterState, config: str, ready: list[Model], settings: PipelineSettings
) -> Model | None:
    """Return a champion that is worth testing in a configuration that already has models."""
    current = _find_source(state, config)
    received = state.models.list_imported(config)
    if current is None or any(model.verdict is None for model in received):
        return None
    min_samples = GROWTH_FACTOR * _estimate_samples(state, config, settings)
    sources = [
        model
        for model in ready
        if model.transferred_from is None
        and not architectures_differ(model, current)
        and _estimate_samples(state, model.config, settings) >= min_samples
        and config not in _list_upstream_configs(state, model.config)
    ]
    if not sources:
        return None
    source = choose_source(config, sources)
    if not _has_improved(state, source, received, settings) or _was_tried(state, config, source):
        return None
    return source


def _estimate_samples(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return a configuration's samples. An imported champion counts as `transfer_samples` more."""
    imported = settings.transfer_samples if _list_imported_champions(state, config) else 0
    return imported + state.shards.totals_for(config).full_rows


def _list_imported_champions(state: ClusterState, config: str) -> list[Model]:
    """Return the current and former champions that were trained outside this cluster."""
    champion = state.configs.rows[config].champion
    models = state.models.list_imported(config)
    return [m for m in models if m.transferred_from is None and is_trusted(m, champion)]


def _list_upstream_configs(state: ClusterState, config: str) -> list[str]:
    """Return a configuration and all those whose models it has continued from, even indirectly."""
    upstream = [config]
    for name in upstream:
        for model in state.models.list_imported(name):
            is_adopted = model.promoted or model.generation == 1
            if is_adopted and model.transferred_from and model.transferred_from not in upstream:
                upstream.append(model.transferred_from)
    return upstream


def _has_improved(
    state: ClusterState, source: Model, received: list[Model], settings: PipelineSettings
) -> bool:
    """Return whether `source` is far ahead of its configuration's models that were converted."""
    parents = (state.models.rows.get(model.parent or "") for model in received)
    converted = [model for model in parents if model is not None and model.config == source.config]
    if not converted:
        return True
    last = max(converted, key=lambda model: model.generation)
    if source.generation <= last.generation:
        return False
    imports = _list_imported_champions(state, source.config)
    if any(last.generation < model.generation <= source.generation for model in imports):
        return True
    return source.rows_seen >= max(GROWTH_FACTOR * last.rows_seen, settings.transfer_samples)


def _was_tried(state: ClusterState, config: str, source: Model) -> bool:
    """Return whether the queue still records a transfer of `source`, such as a failed one."""
    return any(
        isinstance(item.payload, TransferWork) and item.payload.source == source.sha256
        for item in state.work.matching(config, "training")
    )


def _list_ready_champions(
    state: ClusterState, settings: PipelineSettings, unreachable: AbstractSet[str]
) -> list[Model]:
    """Return the transferable champions that were imported or trained long enough."""
    champions = [
        champion
        for config, row in state.configs.rows.items()
        if row.champion and (champion := _find_source(state, config)) is not None
    ]
    return [
        model
        for model in champions
        if is_transferable(model)
        and (
            _has_reached_wait_limit(state, model.config, settings)
            or _list_imported_champions(state, model.config)
            or _count_tested_samples(state, model) >= settings.transfer_samples
        )
        and model.sha256 in state.available_models(unreachable)
    ]


def _count_tested_samples(state: ClusterState, champion: Model) -> int:
    """Return the largest sample count among the champion and its unsuccessful challengers.

    Promotions become rare as learning slows, so waiting for the next one can take very long.
    """
    for model in state.models.newest_first(champion.config):
        if model.generation <= champion.generation:
            break
        verdict = model.verdict
        if verdict is None or verdict.against != champion.sha256 or model.training is None:
            continue
        # While training advances quickly, a test that starts weakly is superseded before it fails.
        if verdict.decision == "rejected" or champion.sha256 in model.matches:
            return max(model.rows_seen, champion.rows_seen)
    return champion.rows_seen


def _find_source(state: ClusterState, config: str) -> Model | None:
    """Return the champion if it belongs to the main track, or else that track's newest model."""
    champion = state.configs.rows[config].champion
    model = state.models.rows.get(champion or "")
    if model is not None and find_track(state, model) == MAIN_TRACK:
        return model
    return next((m for m in iter_track(state, config, MAIN_TRACK) if is_trusted(m, champion)), None)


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
