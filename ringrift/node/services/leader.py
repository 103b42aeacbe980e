"""Run the controllers while this node is the leader."""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import trio

from ringrift.base.clock import Clock
from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers
from ringrift.cluster.pipeline.selfplay.containment import count_blocked_slots
from ringrift.cluster.pipeline.shared import effective_settings
from ringrift.cluster.state.commands import Command
from ringrift.cluster.state.results import Refused
from ringrift.node.context import NodeContext
from ringrift.node.controllers import ControlContext, Controller, build_controllers
from ringrift.node.health.disks import find_crowded_nodes
from ringrift.node.health.settings_check import build_settings_check_loop
from ringrift.node.runtime.activity import IDLE_INTERVAL_S
from ringrift.node.runtime.loops import Loop, LoopReporter, Wakeup
from ringrift.node.service import Service
from ringrift.node.services.backups import Backups
from ringrift.node.services.views import ViewService
from ringrift.node.worker.worker import Propose
from ringrift.wire.work_kinds import Kind

MIN_INTERVAL_S = 0.1
"""Minimum time between runs, so that a busy log does not trigger one run per entry."""
REFUSAL_BACKOFF = BackoffPolicy(first_s=2 * MIN_INTERVAL_S, max_delays_s=(60.0,))
MAX_REPEATED_REFUSALS = 3
"""Consecutive refusals of one command that indicate a fault rather than a race."""
POLL_INTERVAL_S = 1.0


@dataclass(slots=True)
class ControllerDriver:
    """Runs a pure controller as a background loop.

    `decide` is called when `wakeup` is set, and at least every `interval_s`. Its commands are
    committed one at a time before it is called again. If the same command keeps being refused, the
    loop backs off and reports itself as unhealthy.

    A state change wakes all controllers together, and trio runs every ready task before it polls
    sockets and timers again. Drivers therefore share the lock `turn`, so that only one controller
    runs in each iteration of the event loop.
    """

    name: str
    decide: Callable[[], Sequence[Command]]
    propose: Propose
    is_leader: Callable[[], bool]
    wakeup: Wakeup
    clock: Clock
    circuits: CircuitBreakers
    interval_s: float
    turn: trio.Lock = field(default_factory=trio.Lock)
    _counts: Counter[str] = field(default_factory=Counter[str])
    _last: str = ""
    _refused: list[Command] = field(default_factory=list[Command])

    @property
    def circuit(self) -> str:
        """The circuit breaker's name. The prefix avoids collisions with job circuit breakers."""
        return f"controller {self.name}"

    async def run(self, reporter: LoopReporter) -> None:
        """Run the controller until cancelled."""
        while True:
            if self.is_leader():
                async with self.turn:
                    commands = self.decide() if self.is_leader() else ()
                    await trio.lowlevel.checkpoint()  # Tasks that were delayed run before the next.
                refused = [it for it in commands if not await self._submit(it)]
                if any(map(self._refused.count, refused)):
                    self.circuits.record_failure(
                        self.circuit, self._last, self.clock.now(), REFUSAL_BACKOFF
                    )
                else:
                    self.circuits.record_success(self.circuit, self.clock.now())
                self._refused = refused
                healthy = self.circuits.failures(self.circuit) < MAX_REPEATED_REFUSALS
                reason = "running" if healthy else f"repeatedly refused: {self._last}"
                reporter.report(
                    {**self._counts, "last": self._last or None}, reason, healthy=healthy
                )
            else:
                self._refused = []
                self.circuits.forget(self.circuit)
                reporter.report(reason="not the leader")
            await self.clock.sleep(MIN_INTERVAL_S)
            while (
                self.is_leader() and self.circuits.state(self.circuit, self.clock.now()) == "open"
            ):
                await self.clock.sleep(POLL_INTERVAL_S)
            await self.wakeup.wait(self.interval_s)

    async def _submit(self, command: Command) -> bool:
        result = (await self.propose(command)).result
        name = type(command).__name__
        refused = isinstance(result, Refused)
        self._counts["refused" if refused else "commands"] += 1
        self._last = f"{name}: {result.reason}" if refused else name
        return not refused


class ControllerService(Service):
    """One background loop for each controller, and the check of the settings that they use."""

    def __init__(self, node: NodeContext, views: ViewService, backups: Backups) -> None:
        self._node = node
        self._views = views
        self._backups = backups
        controllers = build_controllers(node.settings, node.leases, random.SystemRandom())
        check = build_settings_check_loop(
            lambda: effective_settings(node.state(), node.settings), node.is_leader, node.clock
        )
        super().__init__([*map(self._build_loop, controllers), check])

    def _build_loop(self, controller: Controller) -> Loop:
        node = self._node
        driver = ControllerDriver(
            name=controller.name,
            decide=lambda: controller.decide(self._build_control_context()),
            propose=node.propose,
            is_leader=node.is_leader,
            wakeup=node.activity.watch(lambda: controller.reactive and node.is_leader()),
            clock=node.clock,
            circuits=node.circuits,
            interval_s=controller.interval_s,
            turn=self._views.cache.turn,
        )
        interval_s = max(controller.interval_s, IDLE_INTERVAL_S)
        return Loop(controller.name, controller.display_name, driver.run, interval_s)

    def _build_control_context(self) -> ControlContext:
        node = self._node
        return ControlContext(
            state=node.state(),
            profile=node.settings,
            term=node.replica.term,
            now=node.awake_clock.now(),
            now_ms=node.clock.wall_ms(),
            unreachable=node.dead_nodes,
            blocked_nodes=self._find_blocked_nodes,
            blocked_slots=lambda: count_blocked_slots(
                node.state(), node.list_soft_states(), node.dead_nodes()
            ),
            shares=self._views.compute_shares,
            models=self._views.cache.models,
            is_recovering_files=self._backups.recovery_is_pending,
            crowded_nodes=lambda: find_crowded_nodes(
                node.state(), node.list_soft_states(), node.find_full_disks()
            ),
        )

    def _find_blocked_nodes(self, kind: Kind) -> frozenset[str]:
        soft_states = self._node.list_soft_states()
        blocked = {node for node, soft in soft_states.items() if kind in dict(soft.hindered or ())}
        if kind == "training":
            # A silent node counts as reachable for minutes, and a job must not be reserved for it.
            blocked |= {row.id for row in self._node.state().members.nodes()} - soft_states.keys()
        return frozenset(blocked)
