"""Keeps selfplay waiting for every slot of the cluster, and no more."""

from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from ringrift.node.pipeline.allocation import FairShareScheduler, Shares
from ringrift.node.pipeline.expiry import work_timeout_s
from ringrift.node.pipeline.shared import scale_search_budget
from ringrift.node.pipeline.training import needs_warm_start
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.commands import AddWork, Command, SetConfigMode
from ringrift.node.state.formats import WARM_STARTS
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import MAX_PENDING, SELFPLAY_PRIORITY, SelfplayWork, live_item_limit

QUEUE_RESERVE = 100
"""Places of the work queue that selfplay leaves to other kinds of work."""
STOP_AT, RESUME_AT = 500, 200
"""Pending items at which nothing more is queued, and to which they must fall before it is again."""

NAME = "populator"


def count_active_slots(state: ClusterState, dead: AbstractSet[str]) -> int:
    """How many items the nodes that are to work, and are not dead, can do at a time: as they said
    of themselves."""
    lives = [row.life for row in state.members.nodes() if row.is_schedulable and row.id not in dead]
    return sum(life.abilities.slots for life in lives if life and life.abilities.kinds)


class Populator:
    """Remembers one thing between two rounds: whether the queue is being let run down."""

    def __init__(self) -> None:
        self._holding = False

    def decide(
        self,
        state: ClusterState,
        settings: PipelineSettings,
        slots: int,
        shares: Shares,
    ) -> list[Command]:
        """Commands that bring pending selfplay to slots x factor, by the `shares` of the active
        configs.

        `slots` are the compute slots of the nodes that now live and do not drain. Nothing is queued
        while a config is paused, every member drains, the state is full, or too much is pending. A
        configured config that the state does not know yet is made active first.
        """
        configs = settings.configs
        commands: list[Command] = [
            SetConfigMode(config=config, mode="active", by=NAME)
            for config in configs
            if config not in state.configs.rows
        ]
        if not any(member.is_schedulable for member in state.members.rows.values()):
            return commands
        if state.full or self._holds(state) or (settings.warm_start and _learns_how(state)):
            return commands
        missing = _missing(state, shares, slots * settings.selfplay_pending_per_slot)
        if missing <= 0 or not shares.views:
            return commands
        turns = FairShareScheduler(state, shares, settings.selfplay_games_per_item)
        return commands + [_next(state, *turns.next(), settings) for _ in range(missing)]

    def _holds(self, state: ClusterState) -> bool:
        pending = state.work.pending_counts.total()
        self._holding = pending >= STOP_AT or (self._holding and pending > RESUME_AT)
        return self._holding


def _learns_how(state: ClusterState) -> bool:
    """Whether the state is about to know warm starts: all understand its next format. Games that
    were queued before would be played without a teacher until there is a network."""
    wanted = state.charter.current.format + 1
    return wanted <= WARM_STARTS and not state.members.outdated_nodes(wanted, state.voters)


def _next(state: ClusterState, config: str, games: int, settings: PipelineSettings) -> AddWork:
    """The next games of a configuration, or those of a teacher as long as it begins with them."""
    work = build_selfplay_item(config, settings)
    payload = replace(work.payload, games=games)
    if needs_warm_start(state, config, settings):
        payload = replace(payload, teacher=settings.warm_start)
    return replace(work, payload=payload)


def _missing(state: ClusterState, shares: Shares, wanted: int) -> int:
    """How many items to queue, as far as there is room."""
    room = min(
        live_item_limit(state.charter.current.format) - QUEUE_RESERVE - state.work.live_count,
        MAX_PENDING["selfplay"] - state.work.pending_counts["selfplay"],
    )
    waiting = (item for item in state.work.pending() if item.kind == "selfplay")
    return min(room, wanted - sum(item.config in shares.views for item in waiting))


def build_selfplay_item(config: str, settings: PipelineSettings) -> AddWork:
    """One item of selfplay as the settings have it."""
    settings = scale_search_budget(settings, config)
    return AddWork(
        config=config,
        priority=SELFPLAY_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=work_timeout_s("selfplay", config, settings.timeout_factor),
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
