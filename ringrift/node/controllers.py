"""The table of controllers that the leader runs.

A controller is a function from a `ControlContext` to the commands that should be proposed. It does
no I/O. To add one, write it in `pipeline/` and add it to `build_controllers`.
"""

import itertools
import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from ringrift.cluster.pipeline import shared
from ringrift.cluster.pipeline.cluster import departures, expiry
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts, evict_finished_work
from ringrift.cluster.pipeline.evaluation import panels, tournament
from ringrift.cluster.pipeline.evaluation.candidates import CandidateLifecycle, Candidates
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.pipeline.models import cpu_champions, seeding
from ringrift.cluster.pipeline.selfplay.allocation import Shares
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.pipeline.training.retirement import compact_models, retire
from ringrift.cluster.pipeline.training.training_jobs import schedule_training
from ringrift.cluster.state.commands import Command
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.placement import ReplicaPlacement
from ringrift.settings.schema import PipelineSettings, Settings
from ringrift.wire.views import ModelsView
from ringrift.wire.work_kinds import Kind

SESSION_TTL_S = 600.0
REAP_GRACE_S = 60.0
"""Time that a worker has to stop a timed-out job before the leader ends the claim."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlContext:
    """The inputs of one controller run. Inputs that few controllers need are computed on demand.

    Attributes:
        profile: The leader's own settings, without the cluster settings applied.
        now: Monotonic seconds, excluding time that the machine was suspended.
        now_ms: Unix time in milliseconds.
        unreachable: Returns the nodes that gossip considers dead.
        blocked_nodes: Returns the nodes that decline a kind of work because they lack disk or
            memory.
        blocked_slots: Returns the slots, by configuration, that are backing off from its self-play.
        shares: Returns each configuration's share of self-play, derived from the ratings.
        models: The latest ratings, or None until they have been computed.
        is_recovering_files: Returns whether a node may yet recover lost files from a backup.
        crowded_nodes: Returns the nodes that are near their disk floor.
    """

    state: ClusterState
    profile: Settings
    term: int
    now: float
    now_ms: int
    unreachable: Callable[[], frozenset[str]]
    blocked_nodes: Callable[[Kind], frozenset[str]]
    blocked_slots: Callable[[], Mapping[str, int]]
    shares: Callable[[], Shares]
    models: ModelsView | None
    is_recovering_files: Callable[[], bool]
    crowded_nodes: Callable[[], frozenset[str]] = frozenset[str]

    @property
    def pipeline(self) -> PipelineSettings:
        """The effective pipeline settings."""
        return effective_section(self.state, self.profile.pipeline)

    @property
    def settings(self) -> Settings:
        """The leader's profile with the cluster settings applied."""
        return shared.effective_settings(self.state, self.profile)


@dataclass(frozen=True, slots=True)
class Controller:
    """A controller that runs every `interval_s`, and after each state change if `reactive`."""

    name: str
    display_name: str
    interval_s: float
    decide: Callable[[ControlContext], Sequence[Command]]
    reactive: bool = True


def create_lease_table(settings: Settings) -> LeaseTable:
    """Create the leader's in-memory timers for claims and sessions."""
    return LeaseTable(
        LeaseTimeouts(
            claim_s=settings.pipeline.claim_ttl_s,
            session_s=SESSION_TTL_S,
            overrun_s=REAP_GRACE_S,
            unclaimed_s=settings.pipeline.affinity_timeout_s,
        )
    )


def build_controllers(
    settings: Settings, leases: LeaseTable, rng: random.Random
) -> list[Controller]:
    """Return the controllers in start order. Other nodes must not be able to predict `rng`."""
    fast, slow = settings.node.control_interval_s, settings.node.eviction_interval_s
    populator, member_expiry, turns = (
        SelfplayScheduler(),
        departures.MemberExpiry(),
        itertools.count(),
    )

    lifecycle = CandidateLifecycle(rng)

    def queue_selfplay(ctx: ControlContext) -> Sequence[Command]:
        if shared.awaits_initial_configs(ctx.state, ctx.profile):
            return []
        slots = ctx.state.members.count_active_slots(ctx.unreachable())
        return populator.decide(ctx.state, ctx.pipeline, slots, ctx.shares(), ctx.blocked_slots())

    def queue_training(ctx: ControlContext) -> Sequence[Command]:
        return schedule_training(
            ctx.state, ctx.pipeline, ctx.unreachable(), ctx.blocked_nodes("training")
        )

    def queue_transfers(ctx: ControlContext) -> Sequence[Command]:
        return seeding.schedule_transfers(ctx.state, ctx.pipeline, ctx.unreachable())

    def queue_rating_matches(ctx: ControlContext) -> Sequence[Command]:
        return tournament.schedule_rating_matches(
            ctx.state, ctx.pipeline, ctx.models, ctx.now_ms, ctx.unreachable()
        )

    def retire_data(ctx: ControlContext) -> Sequence[Command]:
        placement = ReplicaPlacement.from_state(ctx.state, ctx.unreachable())
        return [
            *compact_models(ctx.state, placement.count_missing),
            *retire(ctx.state, ctx.pipeline, next(turns), ctx.now_ms, ctx.crowded_nodes()),
        ]

    def observe_candidates(ctx: ControlContext) -> Candidates:
        blocked = ctx.blocked_nodes("evaluation")
        evaluators = Evaluators(ctx.state, ctx.settings, ctx.unreachable(), blocked)
        return lifecycle.observe(evaluators, ctx.term, ctx.now, ctx.now_ms)

    def replace_champions(ctx: ControlContext) -> Sequence[Command]:
        commands = leases.replace_lost_champions(ctx.term, ctx.state, ctx.unreachable(), ctx.now)
        return [] if ctx.is_recovering_files() else commands

    def expire_claims(ctx: ControlContext) -> Sequence[Command]:
        return leases.expire_claims(ctx.term, ctx.state, ctx.now)

    def reap_claims(ctx: ControlContext) -> Sequence[Command]:
        return leases.reap_claims(ctx.term, ctx.state, ctx.now)

    def release_work(ctx: ControlContext) -> Sequence[Command]:
        unavailable = ctx.unreachable() | ctx.blocked_nodes("training")
        return leases.relax_constraints(ctx.term, ctx.state, ctx.now, unavailable)

    def expire_members(ctx: ControlContext) -> Sequence[Command]:
        timeout_s = ctx.pipeline.ephemeral_timeout_s
        return member_expiry.decide(ctx.term, ctx.state, ctx.unreachable(), timeout_s, ctx.now)

    def archive_work(ctx: ControlContext) -> Sequence[Command]:
        return evict_finished_work(ctx.state, ctx.pipeline.terminal_retention_s, ctx.now_ms)

    return [
        Controller(
            shared.NAME,
            "settings sharing",
            slow,
            lambda ctx: shared.share_leader_profile(ctx.state, ctx.profile),
        ),
        Controller("populator", "self-play scheduling", fast, queue_selfplay),
        Controller(seeding.NAME, "model transfer scheduling", fast, queue_transfers),
        Controller("training-trigger", "training scheduling", fast, queue_training),
        Controller("retirement", "data retirement", fast, retire_data, reactive=False),
        Controller(
            cpu_champions.NAME,
            "CPU champion selection",
            fast,
            lambda ctx: cpu_champions.appoint_cpu_champions(ctx.state, ctx.unreachable()),
        ),
        Controller(
            "evaluation",
            "evaluation scheduling",
            fast,
            lambda ctx: observe_candidates(ctx).schedule_matches(),
        ),
        Controller(
            "promotion",
            "model promotion",
            fast,
            lambda ctx: observe_candidates(ctx).record_verdicts(),
        ),
        Controller(
            panels.NAME,
            "evaluation panels",
            fast,
            lambda ctx: observe_candidates(ctx).lead_panels(),
        ),
        Controller(
            tournament.NAME, "rating match scheduling", fast, queue_rating_matches, reactive=False
        ),
        Controller(
            "generator",
            "self-play model selection",
            fast,
            lambda ctx: choose_selfplay_models(ctx.state, ctx.unreachable()),
        ),
        Controller("lost-champions", "lost champion replacement", slow, replace_champions),
        # These two visit many claims, and act on timeouts rather than on state changes.
        Controller("claim-expiry", "claim expiry", fast, expire_claims, reactive=False),
        Controller("reaper", "job timeouts", fast, reap_claims, reactive=False),
        Controller("releaser", "unclaimed work release", slow, release_work),
        Controller(
            "session-expiry",
            "session expiry",
            slow,
            lambda ctx: leases.expire_sessions(ctx.term, ctx.state, ctx.now),
        ),
        Controller(
            expiry.NAME,
            "token expiry",
            slow,
            lambda ctx: expiry.expire_tokens(ctx.state, ctx.now_ms),
        ),
        Controller(departures.NAME, "member expiry", fast, expire_members),
        Controller("eviction", "finished work cleanup", slow, archive_work),
    ]
