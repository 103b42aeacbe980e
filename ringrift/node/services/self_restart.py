"""Restart the node to take up a GPU that has become usable, or to clear a stuck breaker."""

import os
from collections.abc import Callable
from contextlib import suppress

import psutil

from ringrift.base.limits import PSUTIL_ERRORS
from ringrift.base.writing import write_private_file
from ringrift.node.context import NodeContext
from ringrift.node.health.host import torch_can_use_gpus
from ringrift.node.lifecycle import self_restart
from ringrift.node.lifecycle.environment.turns import MIN_REDUNDANT_VOTERS, reason_to_wait
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.node.worker.devices import select_visible_gpus
from ringrift.train.base.gpus import VISIBLE_DEVICES_VARIABLE
from ringrift.train.base.nvml import query_gpus

POLL_INTERVAL_S = 30.0
TURN_POLL_INTERVAL_S = 1.0


class SelfRestartService(Service):
    """Looks for a reason to restart, and passes it to `restart` when the quorum allows."""

    def __init__(self, node: NodeContext, restart: Callable[[str], None]) -> None:
        self._node = node
        self._restart = restart
        self._started_at = self._probed_at = node.clock.now()
        super().__init__([Loop("self-restart", "automatic restarts", self.run, POLL_INTERVAL_S)])

    async def run(self, reporter: LoopReporter) -> None:
        """Check until cancelled. Without a sentinel, nothing would start the node again."""
        node = self._node
        while True:
            reporter.report(reason="no restart is needed")
            await node.clock.sleep(POLL_INTERVAL_S)
            if not node.options.end_with_stdin or (reason := await self._find_reason()) is None:
                continue
            if not await node.blocking(self._may_restart):
                continue
            while waiting := self._find_reason_to_wait():
                reporter.report(reason=f"{reason}; {waiting}")
                await node.clock.sleep(TURN_POLL_INTERVAL_S)
            await node.blocking(self._record_restart)
            self._restart(reason)

    async def _find_reason(self) -> str | None:
        node = self._node
        now = node.clock.now()
        circuits = node.circuits.views(now)
        if stuck := self_restart.find_stuck_breaker(circuits, node.state(), node.clock.wall_ms()):
            return f"{stuck.name} failed {stuck.failures} times in a row, but only on this node"
        if now - self._probed_at < self_restart.get_gpu_probe_interval_s(now - self._started_at):
            return None
        self._probed_at = now
        detected = await node.bulk(query_gpus)
        visible = select_visible_gpus(detected, os.environ.get(VISIBLE_DEVICES_VARIABLE))
        if not node.devices.has_untried(visible):
            return None
        is_usable = await node.bulk(lambda: torch_can_use_gpus(if_unknown=False))
        return "a GPU has become usable" if is_usable else None

    def _find_reason_to_wait(self) -> str | None:
        node = self._node
        voters = node.state().voters
        # One of two voters would wait forever. Its restart only pauses the cluster for seconds.
        voters = voters if len(voters) >= MIN_REDUNDANT_VOTERS else ()
        linked = node.connected_peers()
        return reason_to_wait(node.me, voters, linked, node.replica.leader_id, node.clock.wall_ms())

    def _may_restart(self) -> bool:
        previous_at = None
        booted_at = 0.0
        with suppress(OSError, ValueError):
            previous_at = int(self._node.paths.self_restart.read_bytes()) / 1000
        with suppress(*PSUTIL_ERRORS):
            booted_at = psutil.boot_time()
        return self_restart.may_restart(previous_at, booted_at, self._node.clock.wall_ms() / 1000)

    def _record_restart(self) -> None:
        write_private_file(self._node.paths.self_restart, b"%d" % self._node.clock.wall_ms())
