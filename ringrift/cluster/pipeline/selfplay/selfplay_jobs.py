"""Keep enough self-play work queued to fill every slot in the cluster."""

import math
from collections.abc import Mapping
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.pipeline.cluster.scaling import is_mature, scale_settings
from ringrift.cluster.pipeline.feedback.feedback_loops import compute_temperature_boost
from ringrift.cluster.pipeline.models.initial_models import list_configs_awaiting_builtin
from ringrift.cluster.pipeline.selfplay.allocation import Shares
from ringrift.cluster.pipeline.selfplay.containment import compute_queue_allowances
from ringrift.cluster.pipeline.selfplay.fair_share import FairShareScheduler
from ringrift.cluster.pipeline.selfplay.opponents import FORMER_CHAMPIONS, add_former_champion
from ringrift.cluster.pipeline.shared import scale_search_budget
from ringrift.cluster.pipeline.training.training_jobs import compute_round_games, needs_warm_start
from ringrift.cluster.state.commands import AddWork, Command, SetConfigMode
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import (
    MAX_PENDING,
    SELFPLAY_PRIORITY,
    SelfplayOptions,
    SelfplayWork,
)
from ringrift.settings.schema import MAX_TEMPERATURE, PipelineSettings

QUEUE_RESERVE = 100
"""Queue capacity reserved for other kinds of work."""
STOP_AT = 500
RESUME_AT = 200
"""High and low watermarks on the number of pending items."""
MAX_SHARDS_PER_ROUND = 16
"""With this limit, small shards add about 1,000 to a run's index, however many slots play."""

NAME = "populator"


class SelfplayScheduler:
    """The self-play controller. Its only state is whether backpressure is active."""

    def __init__(self) -> None:
        self._throttled = False

    def decide(
        self,
        state: ClusterState,
        settings: PipelineSettings,
        slots: int,
        shares: Shares,
        blocked_slots: Mapping[str, int] | None = None,
    ) -> list[Command]:
        """Return commands that top up pending self-play, divided according to `shares`.

        The target is `slots` times `selfplay_pending_per_slot`, counting only live nodes that are
        not draining. Paused configurations get no work. Nothing is queued while all members are
        draining, the state is full or too many items are pending. Configurations that are missing
        from the state are activated first.

        `blocked_slots` holds the slots, by configuration, whose nodes are backing off from it. Such
        a configuration has its own limit, and its pending items do not count towards the target.
        """
        configs = settings.configs
        commands: list[Command] = [
            SetConfigMode(config=config, mode="active", by=NAME)
            for config in configs
            if config not in state.configs.rows
        ]
        if not any(member.is_schedulable for member in state.members.rows.values()):
            return commands
        if state.full or self._update_backpressure(state):
            return commands
        blocked_slots = blocked_slots or {}
        wanted = slots * settings.selfplay_pending_per_slot
        missing = _count_missing_items(state, shares.views.keys() - blocked_slots.keys(), wanted)
        if missing <= 0 or not shares.views:
            return commands
        largest = {
            config: _build_largest_item(state, config, settings, shares, slots)
            for config in shares.views
        }
        payloads = {config: _get_payload(item) for config, item in largest.items()}
        turns = FairShareScheduler(state, shares, payloads, slots)
        allowances = compute_queue_allowances(state, shares.views, slots, blocked_slots)
        for config in shares.views.keys() & list_configs_awaiting_builtin(state, settings):
            allowances[config] = 0  # Its games would be played with random weights.
        for _ in range(missing):
            exhausted = {config for config, allowance in allowances.items() if allowance == 0}
            if exhausted == set(shares.views):
                break
            config, games = turns.next(exhausted)
            if config in allowances:
                allowances[config] -= 1
            payload = replace(payloads[config], games=games)
            if settings.opponent == FORMER_CHAMPIONS:
                seed = state.index + len(commands)
                payload = add_former_champion(state, config, payload, settings.opponent_share, seed)
            commands.append(replace(largest[config], payload=payload))
        return commands

    def _update_backpressure(self, state: ClusterState) -> bool:
        pending = state.work.pending_counts.total()
        self._throttled = pending >= STOP_AT or (self._throttled and pending > RESUME_AT)
        return self._throttled


def _build_largest_item(
    state: ClusterState, config: str, settings: PipelineSettings, shares: Shares, slots: int
) -> AddWork:
    """Build a full-size self-play item, with a teacher if the configuration needs a warm start."""
    max_games = _limit_shard(state, config, settings, slots * shares.views[config].wanted)
    settings = scale_settings(state, config, settings)
    if settings.scale_with_throughput and max_games < settings.games_per_shard:
        settings = replace(settings, games_per_shard=max_games)
    options = _build_options(settings, compute_temperature_boost(shares.loops, config))
    work = build_selfplay_item(config, settings, options, deep=is_mature(state, config, settings))
    if needs_warm_start(state, config, settings):
        return replace(work, payload=replace(work.payload, teacher=settings.warm_start))
    return work


def _limit_shard(state: ClusterState, config: str, settings: PipelineSettings, slots: float) -> int:
    """Return the shard size at which `slots` slots together buffer one training round's games.

    With larger shards, training would receive several rounds concurrently. A young run would then
    improve its model less often than on a single slot, and learn less from the same games.
    """
    games = compute_round_games(state, config, settings)
    # The first items of a large cluster are all queued before any game, and would flood the index.
    return math.ceil(max(slots / 2, games / min(MAX_SHARDS_PER_ROUND, max(1, slots))))


def _get_payload(item: AddWork) -> SelfplayWork:
    assert isinstance(item.payload, SelfplayWork), item
    return item.payload


def _count_missing_items(state: ClusterState, configs: AbstractSet[str], wanted: int) -> int:
    """Return how many items to queue, limited by the remaining queue capacity."""
    capacity = min(
        state.live_item_capacity - QUEUE_RESERVE,
        MAX_PENDING["selfplay"] - state.work.pending_counts["selfplay"],
    )
    waiting = (item for item in state.work.pending() if item.kind == "selfplay")
    return min(capacity, wanted - sum(item.config in configs for item in waiting))


def _build_options(settings: PipelineSettings, boost: float = 1.0) -> SelfplayOptions:
    temperature = min(MAX_TEMPERATURE, boost * settings.temperature)
    # A profile and a cluster setting can each supply one half of the pair, and jobs need both.
    if settings.opponent not in ("", FORMER_CHAMPIONS) and settings.opponent_share:
        return SelfplayOptions(temperature, settings.opponent, settings.opponent_share)
    return SelfplayOptions(temperature)


def build_selfplay_item(
    config: str,
    settings: PipelineSettings,
    options: SelfplayOptions | None = None,
    *,
    deep: bool = False,
) -> AddWork:
    """Build a self-play item with the served search if `deep`, and otherwise with the cheap one.

    `options` overrides those in the settings.
    """
    settings = scale_search_budget(settings, config, deep)
    options = options or _build_options(settings)
    if deep:
        options = replace(options, rule="best-first")
    work = SelfplayWork(
        games=settings.selfplay_games_per_item,
        parallel_games=settings.parallel_games,
        games_per_shard=settings.games_per_shard,
        full_simulations=settings.full_simulations,
        full_considered=settings.full_root_moves,
        cheap_simulations=settings.cheap_simulations,
        cheap_considered=settings.cheap_root_moves,
        full_fraction=settings.full_fraction,
    )
    return AddWork(
        config=config,
        priority=SELFPLAY_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=compute_work_timeout_s("selfplay", config, settings.timeout_factor),
        payload=work if options == SelfplayOptions() else work.with_options(options),
    )
