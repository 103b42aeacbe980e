"""Restart every node in turn without losing the quorum: `ringrift restart --all`."""

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from ringrift.client import Client, ClientError, OutcomeUnknownError, RefusedError
from ringrift.wire.actions import ActionRequest, RestartNode, TransferLeadership
from ringrift.wire.impact import ActionWarning
from ringrift.wire.rolling import check_restart, choose_successor, has_restarted, order_restarts
from ringrift.wire.views import NodeView, StatusView

POLL_INTERVAL_S = 0.25
UNKNOWN_OUTCOME_STATUS = 503


class RollingRestartError(Exception):
    """The restart cannot start or continue safely."""


def check_cluster(status: StatusView) -> list[ActionWarning]:
    """Return the warnings to confirm before any node is restarted.

    Raises:
        RollingRestartError: The restart could not be completed in the cluster's current state.
    """
    warnings: list[ActionWarning] = []
    for node in order_restarts(status):
        if node.alive is False:
            continue
        if node.boot is None or (node.readiness is None and node.version != status.build):
            raise RollingRestartError(
                f"{node.name} does not report its readiness, probably because it runs an earlier "
                "release. Upgrade it, or restart the nodes individually."
            )
        if (blocker := check_restart(status, node.id)) is None:
            continue
        if blocker.code != "no_fault_tolerance":
            raise RollingRestartError(blocker.message)
        if len(status.nodes) > 1:
            warnings.append(ActionWarning("quorum", blocker.message))
    return warnings


@dataclass(slots=True)
class RollingRestart:
    """Restarts the non-voters, then the followers, then the leader.

    Attributes:
        client: A client for any node, which may itself be restarted.
        timeout_s: The time allowed for each step, such as a node becoming ready again.
        parallel: The number of non-voters to restart together. Voters restart one at a time.
        restarted: The IDs of the nodes that are ready again, in order.
        skipped: The IDs of the nodes that were unreachable when their turn came.
        remaining: The IDs of the other nodes.
    """

    client: Client
    timeout_s: float
    parallel: int = 1
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    restarted: list[str] = field(default_factory=list[str])
    skipped: list[str] = field(default_factory=list[str])
    remaining: set[str] = field(default_factory=set[str])

    def run(self, status: StatusView) -> None:
        """Restart the nodes in `status`. Raises `RollingRestartError` at the first failure."""
        self.remaining = {node.id for node in status.nodes}
        while self.remaining:
            status = self._wait_until(self._find_obstacle)
            self.remaining &= {node.id for node in status.nodes}
            batch = self._select_batch(status)
            if unreachable := [node for node in batch if node.alive is False]:
                for node in unreachable:
                    self.remaining.remove(node.id)
                    self.skipped.append(node.id)
                    print(f"Skipping {node.name}: it is unreachable.", flush=True)
            elif batch:
                self._restart(batch, status)

    def _select_batch(self, status: StatusView) -> list[NodeView]:
        queue = order_restarts(status, self.remaining)
        non_voters = [node for node in queue if node.id not in status.voters]
        return non_voters[: self.parallel] or queue[:1]

    def _find_obstacle(self, status: StatusView) -> str | None:
        for node in self._select_batch(status):
            blocker = check_restart(status, node.id)
            if blocker is not None and blocker.code != "no_fault_tolerance":
                return blocker.message
        return None

    def _restart(self, batch: Sequence[NodeView], status: StatusView) -> None:
        if batch[0].id == status.leader_id:
            self._transfer_leadership(batch[0], status)
        started_at = self.now()
        # The connected node goes last, because it must accept the requests for the others.
        for node in sorted(batch, key=lambda node: node.id == status.node_id):
            print(f"Restarting {node.name}...", flush=True)
            self._submit(RestartNode(node=node.id))
        for node in batch:
            self._wait_for_restart(node)
            self.remaining.remove(node.id)
            self.restarted.append(node.id)
            print(f"{node.name} is ready after {self.now() - started_at:.0f} s.", flush=True)

    def _transfer_leadership(self, leader: NodeView, status: StatusView) -> None:
        successor = choose_successor(status)
        # A non-voter may not request a transfer. The leader then transfers it while it stops.
        if successor is None or status.node_id not in status.voters:
            return
        print(f"Transferring leadership from {leader.name} to {successor.name}...", flush=True)
        self._submit(TransferLeadership(to=successor.id))
        self._wait_until(
            lambda latest: (
                f"{leader.name} is still the leader."
                if latest.leader_id == leader.id
                else self._find_obstacle(latest)
            )
        )

    def _wait_for_restart(self, node: NodeView) -> None:
        def find_obstacle(status: StatusView) -> str | None:
            has_left = any(member.id == node.id and member.left for member in status.members)
            if has_left or has_restarted(status, node.id, node.boot or 0):
                return None
            return f"{node.name} is not ready; check `ringrift health` and its log."

        self._wait_until(find_obstacle, quiet=True)

    def _submit(self, request: ActionRequest) -> None:
        """Submit an action. If its outcome is unknown, the wait that follows detects a failure."""
        try:
            with suppress(OutcomeUnknownError):
                self.client.act(request)
        except ClientError as error:
            if not isinstance(error, RefusedError) or error.status != UNKNOWN_OUTCOME_STATUS:
                raise RollingRestartError(f"{str(error).rstrip('.')}.") from error

    def _wait_until(
        self, find_obstacle: Callable[[StatusView], str | None], *, quiet: bool = False
    ) -> StatusView:
        """Poll until `find_obstacle` returns None, and return that status."""
        deadline, is_reported = self.now() + self.timeout_s, quiet
        while True:
            try:
                status = self.client.status()
            except ClientError as error:  # The connected node may be restarting.
                obstacle = f"{str(error).rstrip('.')}."
            else:
                if (obstacle := find_obstacle(status)) is None:
                    return status
            if self.now() >= deadline:
                raise RollingRestartError(f"Timed out after {self.timeout_s:g} s: {obstacle}")
            if not is_reported:
                is_reported = True
                print(f"Waiting: {obstacle}", file=sys.stderr)
            self.sleep(POLL_INTERVAL_S)
