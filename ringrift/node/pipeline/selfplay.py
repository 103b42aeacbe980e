"""Keep enough self-play work queued to fill every slot in the cluster."""

from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from ringrift.node.pipeline.allocation import FairShareScheduler, Shares
from ringrift.node.pipeline.expiry import compute_work_timeout_s
from ringrift.node.pipeline.shared import scale_search_budget
from ringrift.node.pipeline.training import needs_warm_start
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.commands import AddWork, Command, SetConfigMode
from ringrift.node.state.formats import WARM_STARTS
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import MAX_PENDING, SELFPLAY_PRIORITY, SelfplayWork, live_item_limit

QUEUE_RESERVE = 100
"""Queue capacity reserved for other kinds of work."""
STOP_AT, RESUME_AT = 500, 200
"""High and low watermarks on the number of pending items."""

NAME = "populator"


def count_active_slots(state: ClusterState, dead: AbstractSet[str]) -> int:
    """Return the total slots advertised by schedulable nodes that are not dead."""
    boots = [row.life for row in state.members.nodes() if row.is_schedulable and row.id not in dead]
    return sum(boot.abilities.slots for boot in boots if boot and boot.abilities.kinds)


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
    ) -> list[Command]:
        """Return commands that top up pending self-play, divided according to `shares`.

        The target is `slots` times `selfplay_pending_per_slot`, counting only live nodes that are
        not draining. Paused configurations get no work. Nothing is queued while all members are
        draining, the state is full or too many items are pending. Configurations that are missing
        from the state are activated first.
        """
        configs = settings.configs
        commands: list[Command] = [
            SetConfigMode(config=config, mode="active", by=NAME)
            for config in configs
            if config not in state.configs.rows
        ]
        if not any(member.is_schedulable for member in state.members.rows.values()):
            return commands
        if (
            state.full
            or self._update_backpressure(state)
            or (settings.warm_start and _is_warm_start_upgrade_pending(state))
        ):
            return commands
        missing = _count_missing_items(state, shares, slots * settings.selfplay_pending_per_slot)
        if missing <= 0 or not shares.views:
            return commands
        turns = FairShareScheduler(state, shares, settings.selfplay_games_per_item)
        return commands + [_build_next_item(state, *turns.next(), settings) for _ in range(missing)]

    def _update_backpressure(self, state: ClusterState) -> bool:
        pending = state.work.pending_counts.total()
        self._throttled = pending >= STOP_AT or (self._throttled and pending > RESUME_AT)
        return self._throttled


def _is_warm_start_upgrade_pending(state: ClusterState) -> bool:
    """Return whether the state format is about to be upgraded to support warm starts.

    Items queued before the upgrade would be played without a teacher.
    """
    wanted = state.charter.current.format + 1
    return wanted <= WARM_STARTS and not state.members.find_outdated_nodes(wanted, state.voters)


def _build_next_item(
    state: ClusterState, config: str, games: int, settings: PipelineSettings
) -> AddWork:
    """Build the next self-play item, with a teacher if the configuration needs a warm start."""
    work = build_selfplay_item(config, settings)
    payload = replace(work.payload, games=games)
    if needs_warm_start(state, config, settings):
        payload = replace(payload, teacher=settings.warm_start)
    return replace(work, payload=payload)


def _count_missing_items(state: ClusterState, shares: Shares, wanted: int) -> int:
    """Return how many items to queue, limited by the remaining queue capacity."""
    capacity = min(
        live_item_limit(state.charter.current.format) - QUEUE_RESERVE - state.work.live_count,
        MAX_PENDING["selfplay"] - state.work.pending_counts["selfplay"],
    )
    waiting = (item for item in state.work.pending() if item.kind == "selfplay")
    return min(capacity, wanted - sum(item.config in shares.views for item in waiting))


def build_selfplay_item(config: str, settings: PipelineSettings) -> AddWork:
    """Build a self-play item from the settings."""
    settings = scale_search_budget(settings, config)
    return AddWork(
        config=config,
        priority=SELFPLAY_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=compute_work_timeout_s("selfplay", config, settings.timeout_factor),
        payload=SelfplayWork(
            games=settings.selfplay_games_per_item,
            parallel_games=settings.parallel_games,
            games_per_shard=settings.games_per_shard,
            full_simulations=settings.full_simulations,
            full_considered=settings.full_considered,
            cheap_simulations=settings.cheap_simulations,
            cheap_considered=settings.cheap_considered,
            full_fraction=settings.full_fraction,
        ),
    )
