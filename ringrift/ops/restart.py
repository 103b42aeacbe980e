"""Restart every node through the API, with the driver in `deploy.rollout`."""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from ringrift.base.errors import UserError
from ringrift.base.format import format_duration
from ringrift.client import Client, ClientError, OutcomeUnknownError, RefusedError
from ringrift.deploy.fleet import Runtime
from ringrift.deploy.rollout import roll
from ringrift.deploy.rollout_plan import Observation, Pace, Restart
from ringrift.ops import Reporter
from ringrift.wire.actions import ActionRequest, RestartNode, TransferLeadership
from ringrift.wire.impact import ActionWarning
from ringrift.wire.rolling import check_restart, has_restarted, order_restarts
from ringrift.wire.views import NodeView, StatusView

POLL_INTERVAL_S = 0.25
UNKNOWN_OUTCOME_STATUS = 503


def check_cluster(status: StatusView) -> list[ActionWarning]:
    """Return the warnings to confirm before any node is restarted.

    Raises:
        UserError: The restart could not be completed in the cluster's current state.
    """
    warnings: list[ActionWarning] = []
    for node in order_restarts(status):
        if node.alive is False:
            continue
        if node.boot is None or (node.readiness is None and node.version != status.build):
            raise UserError(
                f"{node.name} does not report its readiness, probably because it runs an earlier "
                "release. Upgrade it, or restart the nodes individually. No node was restarted",
                exit_code=1,
            )
        if (blocker := check_restart(status, node.id)) is None:
            continue
        if blocker.code != "no_fault_tolerance":
            raise UserError(f"{blocker.message} No node was restarted", exit_code=1)
        if len(status.nodes) > 1:
            warnings.append(ActionWarning("quorum", blocker.message))
    return warnings


@dataclass(slots=True)
class RollingRestart:
    """One rolling restart. Its attributes describe how far it got, even after a failure.

    Attributes:
        client: A client for any node, which may itself be restarted.
        timeout_s: The time allowed for each step, such as a node becoming ready again.
        parallel: The number of non-voters to restart together. Voters restart one at a time.
        restarted: The IDs of the nodes that are ready again, in order.
        skipped: The IDs of the nodes that were unreachable when their turn came.
        remaining: The IDs of the other nodes.
    """

    client: Client
    reporter: Reporter
    timeout_s: float
    parallel: int = 1
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    restarted: list[str] = field(default_factory=list[str])
    skipped: list[str] = field(default_factory=list[str])
    remaining: set[str] = field(default_factory=set[str])

    def run(self, status: StatusView) -> None:
        """Restart the nodes in `status`. Raises `UserError` at the first failure."""
        self.remaining = {node.id for node in status.nodes}
        roll(
            sorted(self.remaining),
            self._observe,
            self._restart,
            self._transfer if status.node_id in status.voters else None,  # Only a voter may ask.
            Runtime(self.now, self.sleep, self.reporter.note),
            self.timeout_s,
            lambda: Pace(self.parallel),
        )

    def _observe(self) -> Observation:
        try:
            status = self.client.status()
        except ClientError as error:  # The connected node may be restarting.
            return Observation(None, {each: each for each in self.remaining}, problem=str(error))
        self.remaining &= {node.id for node in status.nodes}
        has_leader = status.leader_id is not None and status.voter_quorum_ok
        return Observation(status if has_leader else None, {each: each for each in self.remaining})

    def _transfer(self, _leader: str, successor: str) -> None:
        self._submit(TransferLeadership(to=successor))

    def _restart(self, step: Restart, observation: Observation) -> None:
        status = observation.status
        assert status is not None
        batch = order_restarts(status, step.targets)
        started_at = self.now()
        # The connected node goes last, because it must accept the requests for the others.
        for node in sorted(batch, key=lambda node: node.id == status.node_id):
            if node.alive is False:
                batch.remove(node)
                self.remaining.remove(node.id)
                self.skipped.append(node.id)
                self.reporter.info(f"Skipping {node.name}: it is unreachable.")
            else:
                self.reporter.info(f"Restarting {node.name}...")
                self._submit(RestartNode(node=node.id))
        for node in batch:
            self._wait_for_restart(node)
            self.remaining.remove(node.id)
            self.restarted.append(node.id)
            self.reporter.info(
                f"{node.name} is ready after {format_duration(self.now() - started_at)}."
            )

    def _wait_for_restart(self, node: NodeView) -> None:
        deadline = self.now() + self.timeout_s
        while True:
            obstacle = f"{node.name} is not ready; check `ringrift health` and its log."
            try:
                status = self.client.status()
            except ClientError as error:
                obstacle = str(error)
            else:
                has_left = any(member.id == node.id and member.left for member in status.members)
                if has_left or has_restarted(status, node.id, node.boot or 0):
                    return
            if self.now() >= deadline:
                raise UserError(f"Timed out after {self.timeout_s:g} s: {obstacle}", exit_code=1)
            self.sleep(POLL_INTERVAL_S)

    def _submit(self, request: ActionRequest) -> None:
        """Submit an action. If its outcome is unknown, the wait that follows detects a failure."""
        try:
            with suppress(OutcomeUnknownError):
                self.client.act(request)
        except RefusedError as error:
            if error.status != UNKNOWN_OUTCOME_STATUS:
                raise
