"""The simulated nodes, and what gossip would report about them."""

import hashlib
import random
from dataclasses import dataclass, field
from typing import Final

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Abilities, Boot, Member
from ringrift.cluster.state.results import Refused, Result
from ringrift.cluster.state.state import ClusterState
from ringrift.node.worker.admission import Admission, decide_admission, find_blocked_kinds
from ringrift.settings.schema import Settings
from ringrift.sim.network import EventQueue
from ringrift.sim.pipeline.log import Log, Proposer
from ringrift.sim.pipeline.plan import Plan
from ringrift.sim.pipeline_coverage import PipelineCounts
from ringrift.sim.trace import Trace
from ringrift.wire.peer import SoftState
from ringrift.wire.signing import SigningKey
from ringrift.wire.work_kinds import Kind

DETECTION_S: Final = 6.0
"""The time that gossip needs to declare a stopped node dead."""
FREE_DISK_BYTES: Final = 100 * 10**9


@dataclass(slots=True)
class Cluster:
    """Everything that the parts of a simulation share."""

    plan: Plan
    settings: Settings
    events: EventQueue
    trace: Trace
    counts: PipelineCounts
    log: Log
    rng: random.Random
    nodes: dict[str, Node] = field(default_factory=dict[str, "Node"])

    @property
    def now(self) -> float:
        return self.events.now

    @property
    def state(self) -> ClusterState:
        return self.log.state

    @property
    def leader(self) -> Node:
        return self.nodes[self.log.leader]

    def draw_hex(self, digits: int = 64) -> str:
        return f"{self.rng.getrandbits(4 * digits):0{digits}x}"

    def list_running(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.is_running]

    def find_unreachable(self) -> frozenset[str]:
        """Return the nodes that gossip considers dead."""
        return frozenset(
            name
            for name, node in self.nodes.items()
            if node.stopped_at is not None and self.now - node.stopped_at >= DETECTION_S
        )


class Node:
    """A node that registers itself and follows its member record, but runs no jobs."""

    def __init__(self, cluster: Cluster, name: str, abilities: Abilities, supports: int) -> None:
        self.cluster = cluster
        self.name = name
        self.abilities = abilities
        self.supports = supports
        self.tls_key = hashlib.sha256(name.encode()).hexdigest()
        self.panel_key = SigningKey(name.encode())
        self.proposer = Proposer(name, 0)
        self.disk_free_bytes = FREE_DISK_BYTES
        self.disk_floor_bytes = cluster.settings.node.disk_floor_bytes
        self.stopped_at: float | None = cluster.now
        self._is_ephemeral = bool(abilities.kinds)
        self._restart_generation = 0
        self._announced_format = 0

    @property
    def is_running(self) -> bool:
        return self.stopped_at is None

    @property
    def row(self) -> Member:
        return self.cluster.state.members.rows[self.name]

    def propose(self, command: c.Command) -> Result:
        return self.cluster.log.propose(self.proposer, command)

    def start(self) -> None:
        """Begin a new boot."""
        self.stopped_at = None
        self.proposer = Proposer(self.name, self.proposer.boot + 1)
        self.announce()
        self._restart_generation = self.row.restart_generation

    def stop(self) -> None:
        self.stopped_at = self.cluster.now

    def announce(self) -> None:
        """Publish the record of the current boot."""
        boot = Boot(
            boot=self.proposer.boot,
            nonce=f"{self.proposer.boot:032x}",
            version=f"format-{self.supports}",
            supports=self.supports,
            abilities=self.abilities,
            signs=not self._is_ephemeral,
            ephemeral=self._is_ephemeral,
            panel_key=self.panel_key.public_key,
        )
        self._announced_format = self.cluster.log.format
        boot_record = self.cluster.state.parameters.omit_newer_fields(boot)
        join = c.JoinMember(
            node=self.name, name=self.name, boot_record=boot_record, key=self.tls_key
        )
        if isinstance(result := self.propose(join), Refused):
            text = f"cannot join: {result.reason}"
            raise self.cluster.log.build_violation("no command is refused forever", text, self.name)

    def follow_state(self) -> None:
        """React to changes of the member record and the state format."""
        if self.row.revoked is not None:
            self.stop()
        elif self.row.restart_generation > self._restart_generation:
            self.stop()
            self.start()
        elif self._announced_format != self.cluster.log.format:
            self.announce()

    def list_claims(self) -> list[tuple[int, int]]:
        """Return the (item, claim) pairs whose leases the node renews."""
        return []

    def check_admission(self) -> Admission:
        row = self.row
        return decide_admission(
            self.abilities.kinds,
            active=row.is_schedulable,
            stop_jobs=row.mode == "draining",
            tier=None,
            disk_free_bytes=self.disk_free_bytes,
            disk_floor_bytes=self.disk_floor_bytes,
        )

    def is_blocked(self, kind: Kind) -> bool:
        return kind not in self.check_admission().kinds

    def build_soft_state(self) -> SoftState:
        blocked = find_blocked_kinds(self.abilities.kinds, self.check_admission())
        return SoftState(
            disk_free_bytes=self.disk_free_bytes,
            slots=self.abilities.slots,
            slots_busy=len(self.list_claims()),
            hindered=tuple(blocked.items()),
        )
