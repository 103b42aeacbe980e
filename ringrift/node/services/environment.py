"""Combine the environment monitors to decide whether the node may run jobs or restart."""

import os
from collections.abc import Callable
from functools import partial

from ringrift.base.clock import ThreadRunner
from ringrift.node.api.routes import ActionCallback
from ringrift.node.context import NodeContext
from ringrift.node.health.codes import RESTART_LOOP
from ringrift.node.lifecycle.environment import installation, profile, storage
from ringrift.node.lifecycle.environment.turns import reason_to_wait
from ringrift.node.lifecycle.restarts import EXIT_RESTART
from ringrift.node.runtime.activity import IDLE_INTERVAL_S
from ringrift.node.runtime.faults import EnvironmentFault
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.settings.profile import absolute_profile
from ringrift.wire.actions import ActionReply, ActionRequest, RestartNode
from ringrift.wire.http.requests import RequestError
from ringrift.wire.problems import kinds

POLL_INTERVAL_S = 1.0


class EnvironmentMonitor(Service):
    """Pause jobs while the environment is broken, and restart only if the node can start again.

    An embedded node, which has no profile, is not monitored.

    Args:
        is_idle: Returns whether no job is running.
    """

    def __init__(self, node: NodeContext, is_idle: Callable[[], bool]) -> None:
        self._node = node
        self._is_idle = is_idle
        self._embedded = node.options.profile is None
        name = absolute_profile(node.options.profile or "")
        self.storage = storage.StorageMonitor(node.paths, node.lock, node.log_disk, node.clock)
        self._profile = profile.ProfileMonitor(name, node.settings, os.environ, node.clock)
        self._installation = installation.InstallationMonitor(
            installation.Fingerprint.from_current_process(),
            lambda: installation.run_self_test(name, node.state().parameters.current.format),
            lambda: self._reason_to_wait() or "the node is about to restart",
            ThreadRunner(1),
            node.clock,
        )
        self._restart_reason: str | None = None
        self._wakeup = node.activity.create_timer()
        checks = [
            Loop(
                "data-directory",
                "data directory check",
                partial(self.storage.run, is_idle=node.activity.is_idle),
                storage.POLL_INTERVAL_S,
                essential=True,
            ),
            Loop(
                "installation",
                "installation check",
                self._installation.run,
                installation.POLL_INTERVAL_S,
            ),
            Loop("profile", "profile check", self._profile.run, profile.POLL_INTERVAL_S),
        ]
        restarts = Loop(RESTART_LOOP, "node restarts", self._run_restarts, IDLE_INTERVAL_S)
        super().__init__([restarts] if self._embedded else [*checks, restarts])

    @property
    def work_blocker(self) -> str | None:
        """Why the node must not run jobs, according to the latest checks."""
        faults = (self.storage.fault, self._installation.fault)
        return next((fault.kind.title for fault in faults if fault and fault.blocks_work), None)

    async def check_work(self) -> str | None:
        """Recheck the storage and installation. Return why jobs cannot run, or None."""
        if not self._embedded:
            await self.storage.check()
            await self._installation.check()
        return self.work_blocker

    def request_restart(self, reason: str = "an operator requested a restart") -> None:
        """Request a restart, which is postponed while a fault would prevent startup."""
        if self._restart_reason is None:
            self._restart_reason = reason
            self._wakeup.notify()

    def guard(self, act: ActionCallback) -> ActionCallback:
        """Wrap an action handler to reject restart requests while a fault would prevent startup."""

        async def guarded(request: ActionRequest, member: str | None) -> ActionReply:
            is_own = isinstance(request, RestartNode) and request.node == self._node.me
            if is_own and (fault := await self._find_restart_blocker()) is not None:
                raise RequestError(409, f"Not restarting, because {fault}")
            return await act(request, member)

        return guarded

    async def _find_restart_blocker(self) -> EnvironmentFault | None:
        faults = [await self.storage.check()]
        if not self._embedded:
            # New code may accept other settings, so its self-test checks the profile instead.
            faults.append(await self._installation.check() or await self._profile.check())
        return next((fault for fault in faults if fault and fault.blocks_restart), None)

    async def _run_restarts(self, reporter: LoopReporter) -> None:
        while True:
            if self._restart_reason is not None:
                await self._try_restart(self._restart_reason, reporter)
            elif not self._installation.upgrade_ready:
                reporter.report(reason="no restart pending")
            elif waiting := self._reason_to_wait():
                reporter.report(reason=waiting)
            else:
                await self._try_restart("new code is installed", reporter)
            await self._wakeup.wait(POLL_INTERVAL_S)

    async def _try_restart(self, reason: str, reporter: LoopReporter) -> None:
        """Restart the node, or report why the restart is postponed."""
        if (fault := await self._find_restart_blocker()) is not None:
            reporter.report(
                problem=kinds.RESTART_POSTPONED.build(fault.kind.title, fix=[fault.fix])
            )
        elif self._installation.fault is not None and not self._installation.upgrade_ready:
            reporter.report(reason="restart postponed: testing the new installation")
        else:
            self._node.exit.request(EXIT_RESTART, reason)
            reporter.report(reason="restarting")

    def _reason_to_wait(self) -> str | None:
        node = self._node
        if not node.options.end_with_stdin:
            return "the node has no sentinel to restart it"
        if not self._is_idle():
            return "the node will restart after its jobs have saved their results"
        return reason_to_wait(
            node.me,
            node.replica.state.voters,
            node.connected_peers(),
            node.replica.leader_id,
            node.clock.wall_ms(),
        )
