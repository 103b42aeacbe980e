"""The inputs of one pass over all detectors."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property

from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.names import member_names
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.node.health.queue.waiting import QueueExplainer


@dataclass(frozen=True)
class Scan:
    """The cluster at one point in time. Do not keep it while the state changes.

    Attributes:
        quiet_s: The time since each configuration's last games, counting only the time in which
            self-play was possible.
        outages: The number of times that each node recently became unreachable.
    """

    state: ClusterState
    observed: Observation
    quiet_s: Mapping[str, float] = field(default_factory=dict[str, float])
    outages: Mapping[str, int] = field(default_factory=dict[str, int])

    @cached_property
    def names(self) -> dict[str, str]:
        """The name that commands accept for each member, by ID."""
        return member_names(self.state)

    @cached_property
    def live_nodes(self) -> list[Member]:
        """The nodes that are not known to have failed."""
        rows = self.state.members.nodes()
        return [row for row in rows if self.observed.is_alive(row.id) is not False]

    @cached_property
    def missing_nodes(self) -> list[Member]:
        """The unreachable nodes, excluding ephemeral ones."""
        return [
            row
            for row in self.state.members.nodes()
            if self.observed.is_alive(row.id) is False
            and row.boot_record is not None
            and not row.expires
        ]

    @cached_property
    def active_configs(self) -> list[str]:
        """The game configurations that are not paused."""
        return list(filter(self.state.configs.is_active, self.state.configs.rows))

    @cached_property
    def queue(self) -> QueueExplainer:
        """The reasons that pending work has not been claimed."""
        return QueueExplainer(self.state, self.observed, RunningWork.from_state(self.state))
