"""Expire ephemeral members that stay unreachable or never start."""

from collections.abc import Set as AbstractSet

from ringrift.cluster.pipeline.cluster.expiry import TimeoutTracker
from ringrift.cluster.state.commands import Command, LeaveCluster
from ringrift.cluster.state.state import ClusterState

NAME = "member-expiry"


class MemberExpiry:
    """A controller that times the absence of each ephemeral member within the current term."""

    def __init__(self) -> None:
        self._absent = TimeoutTracker[tuple[int, str, int]]()

    def decide(
        self,
        term: int,
        state: ClusterState,
        unreachable: AbstractSet[str],
        timeout_s: float,
        now: float,
    ) -> list[Command]:
        """Return a `LeaveCluster` for each ephemeral member absent for `timeout_s`."""
        absent = {
            (term, row.id, row.boot): timeout_s
            for row in state.members.nodes()
            if row.expires and (row.id in unreachable or row.boot_record is None)
        }
        return [
            LeaveCluster(node=node, boot=boot, by=NAME)
            for _, node, boot in self._absent.overdue(absent, now)
        ]
