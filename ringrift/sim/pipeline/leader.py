"""Run the production controllers and the voter autopilot for the current leader."""

import random
from typing import Final

from ringrift.cluster.pipeline.selfplay.allocation import NO_SHARES, ShareAllocator, Shares
from ringrift.cluster.state.results import Refused
from ringrift.node.controllers import (
    ControlContext,
    Controller,
    build_controllers,
    create_lease_table,
)
from ringrift.node.raft import autopilot
from ringrift.node.raft.autopilot import LeadershipTransfer, plan_voter_change
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.wire.views import ModelsView
from ringrift.wire.work_kinds import Kind

MAX_RUNS_PER_STEP: Final = 50
"""A reactive controller runs until it is idle. One that needs more runs is stuck in a loop."""
MIN_POLL_INTERVAL_S: Final = 60.0
"""Controllers that poll every second would take most of the simulation's time."""
SHARES_INTERVAL_S: Final = 300.0
MAX_REFUSED_S: Final = 600.0
"""Nothing races with a controller here, so refusals for this long will not end."""


class Leader:
    """The controllers of one term, which refresh the shares every `shares_interval_s`.

    Attributes:
        models: The latest ratings.
    """

    def __init__(self, cluster: Cluster, shares_interval_s: float = SHARES_INTERVAL_S) -> None:
        self.models: ModelsView | None = None
        self._cluster = cluster
        self._leases = create_lease_table(cluster.settings)
        rng = random.Random(cluster.rng.getrandbits(64))
        upgrade = Controller(
            autopilot.NAME,
            "state format upgrade",
            cluster.settings.node.eviction_interval_s,
            lambda ctx: autopilot.plan_format_upgrade(ctx.state, ctx.unreachable()),
        )
        self._controllers = [upgrade, *build_controllers(cluster.settings, self._leases, rng)]
        self._allocator = ShareAllocator()
        self._shares = NO_SHARES
        self._shares_interval_s = shares_interval_s
        self._shares_key: object = None
        self._last_runs: dict[str, tuple[float, int]] = {}
        self._refused_since: dict[str, float] = {}

    def compute_shares(self) -> Shares:
        """Return the self-play shares, refreshed periodically or when a configuration changes."""
        cluster = self._cluster
        state = cluster.state
        active = [name for name in state.configs.rows if state.configs.is_active(name)]
        interval_s = self._shares_interval_s
        key = cluster.now // interval_s if interval_s else state.index, active
        if key != self._shares_key:
            self._shares_key = key
            profile = cluster.settings.pipeline
            self._shares = self._allocator.compute(state, profile, self.models, cluster.log.now_ms)
        return self._shares

    def run_controllers(self, *, only_due: bool = True) -> None:
        """Renew the running nodes' leases, then run the controllers."""
        cluster = self._cluster
        for node in cluster.list_running():
            if claims := node.list_claims():
                self._leases.renew(cluster.log.term, cluster.state, node.name, claims, cluster.now)
        context = self._build_context()
        for controller in self._controllers:
            if not only_due or self._is_due(controller):
                self._run(controller, context)
                self._last_runs[controller.name] = cluster.now, cluster.state.index

    def run_controller(self, name: str) -> None:
        """Run one controller, whether or not it is due."""
        controller = next(it for it in self._controllers if it.name == name)
        self._run(controller, self._build_context())

    def _is_due(self, controller: Controller) -> bool:
        cluster = self._cluster
        if controller.name not in self._last_runs:
            return True
        ran_at, index = self._last_runs[controller.name]
        if cluster.now - ran_at >= max(controller.interval_s, MIN_POLL_INTERVAL_S):
            return True
        is_urgent = controller.reactive and controller.interval_s < MIN_POLL_INTERVAL_S
        return is_urgent and index != cluster.state.index

    def run_autopilot(self) -> str | None:
        """Change the voters if needed. Return the voter that should take over, if any."""
        cluster = self._cluster
        log = cluster.log
        linked = {node.name for node in cluster.list_running()}
        change = plan_voter_change(cluster.state, log.leader, log.term, linked)
        if isinstance(change, LeadershipTransfer):
            return change.to
        if change is not None:
            log.change_voters(change.voters)
        return None

    def _build_context(self) -> ControlContext:
        cluster = self._cluster
        unreachable = cluster.find_unreachable()
        blocked: dict[Kind, frozenset[str]] = {}

        def find_blocked_nodes(kind: Kind) -> frozenset[str]:
            if kind not in blocked:
                running = cluster.list_running()
                blocked[kind] = frozenset(node.name for node in running if node.is_blocked(kind))
            return blocked[kind]

        return ControlContext(
            state=cluster.state,
            profile=cluster.settings,
            term=cluster.log.term,
            now=cluster.now,
            now_ms=cluster.log.now_ms,
            unreachable=lambda: unreachable,
            blocked_nodes=find_blocked_nodes,
            blocked_slots=dict,
            shares=self.compute_shares,
            models=self.models,
            is_recovering_files=lambda: False,
        )

    def _run(self, controller: Controller, context: ControlContext) -> None:
        cluster = self._cluster
        for _ in range(MAX_RUNS_PER_STEP):
            commands = controller.decide(context)
            refusals = [
                f"{type(command).__name__}: {result.reason}"
                for command in commands
                if isinstance(result := cluster.leader.propose(command), Refused)
            ]
            if refusals:
                self._record_refusal(controller, refusals[0])
                return
            self._refused_since.pop(controller.name, None)
            if not commands or not controller.reactive:
                return
        text = f"controller {controller.name} still proposes after {MAX_RUNS_PER_STEP} runs."
        raise cluster.log.build_violation("controllers converge", text, cluster.log.leader)

    def _record_refusal(self, controller: Controller, refusal: str) -> None:
        cluster = self._cluster
        since = self._refused_since.setdefault(controller.name, cluster.now)
        if cluster.now - since >= MAX_REFUSED_S:
            text = f"controller {controller.name} is refused for {MAX_REFUSED_S:g} s. {refusal}"
            raise cluster.log.build_violation(
                "no command is refused forever", text, cluster.log.leader
            )
