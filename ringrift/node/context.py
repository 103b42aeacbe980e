"""The resources and queries that all of a node's services share."""

import datetime as dt
import random
import secrets
from dataclasses import dataclass, field, fields

from ringrift.base.clock import AwakeClock, ThreadRunner
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable
from ringrift.cluster.state.state import ClusterState
from ringrift.node.controllers import create_lease_table
from ringrift.node.data.history import Recorder
from ringrift.node.health.host import HostMonitor
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.exit_request import ExitRequest
from ringrift.node.lifecycle.member import detect_devices
from ringrift.node.lifecycle.role_change import StateDivergence
from ringrift.node.membership.driver import GossipDriver
from ringrift.node.membership.liveness import SCHEDULING_TIMEOUT_S, find_down_nodes
from ringrift.node.membership.timing import derive_gossip_timing
from ringrift.node.net.access import ApiRoute
from ringrift.node.net.leader_api import LeaderApi, LeaderClient
from ringrift.node.net.queries import NodeQueries
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.activity import Activity
from ringrift.node.runtime.event_bus import EventBus
from ringrift.node.runtime.loops import RestartPolicy, Supervisor
from ringrift.node.service import Service
from ringrift.node.worker.attempt import Propose
from ringrift.node.worker.devices import GpuAllocator
from ringrift.wire.events import AnyEvent, LoopFailed
from ringrift.wire.peer import SoftState


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeContext(Bootstrap):
    """The opened resources of a node, and its connection to the cluster.

    Attributes:
        awake_clock: The clock for timeouts that must not expire while the machine is suspended.
        activity: Wakes loops after a state change, and slows them while the node is idle.
        propose: Commits a command.
        leader: Sends read barriers and lease renewals to the leader.
        leases: The claim and session timers, which are used only while this node is the leader.
        queries: Sends queries to any node, and registers this node's query handlers.
        gossip: The status and soft state of each peer. It stays empty on a standalone node.
        events: The events that occur on this node, which `recorder` adds to the history.
        services: The registered services. Read them only while the node runs.
    """

    awake_clock: AwakeClock
    activity: Activity
    propose: Propose
    leader: LeaderClient
    leases: LeaseTable
    queries: NodeQueries
    gossip: GossipDriver
    divergence: StateDivergence
    events: EventBus[AnyEvent]
    recorder: Recorder
    devices: GpuAllocator
    host: HostMonitor
    supervisor: Supervisor
    exit: ExitRequest = field(default_factory=ExitRequest)
    services: list[Service] = field(default_factory=list[Service])

    @property
    def me(self) -> str:
        """This node's ID."""
        return self.identity.node_id

    def state(self) -> ClusterState:
        """Return the replicated state. Do not keep it, because a snapshot replaces the object."""
        return self.replica.state

    def is_leader(self) -> bool:
        return self.replica.leader_id == self.me

    def utc_now(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self.clock.wall_ms() / 1000, dt.UTC)

    def connected_peers(self) -> frozenset[str]:
        return frozenset() if self.peers is None else self.peers.connected_peers()

    def dead_nodes(self) -> frozenset[str]:
        """Return the nodes that scheduling must not rely on."""
        if self.peers is None:  # A restored state may still list other members.
            return frozenset(self.state().members.rows) - {self.me}
        return find_down_nodes(self.gossip.member_statuses(), SCHEDULING_TIMEOUT_S)

    def build_soft_state(self) -> SoftState:
        """Return the status that this node gossips to its peers."""
        soft = self.host.host
        for service in self.services:
            soft = service.add_to_gossip(soft)
        return soft

    def list_soft_states(self) -> dict[str, SoftState]:
        """Return the latest soft state of every node, including this one."""
        peers = {node: record.state for node, record in self.gossip.soft_states().items()}
        return {**peers, self.me: self.build_soft_state()}

    @property
    def reserved_disk_bytes(self) -> int:
        """The free disk space that replicas leave for new work."""
        return 2 * self.settings.node.disk_floor_bytes

    def find_full_disks(self) -> set[str]:
        """Return the nodes whose remaining disk space is reserved for new work."""
        min_free_bytes = self.reserved_disk_bytes
        free = {node: it.state.disk_free_bytes for node, it in self.gossip.soft_states().items()}
        free[self.me] = self.host.host.disk_free_bytes
        return {node for node, size in free.items() if size is not None and size < min_free_bytes}

    def list_routes(self) -> list[ApiRoute]:
        """Return the routes of all services, at every access level."""
        return [route for service in self.services for route in service.routes]


def create_context(base: Bootstrap) -> NodeContext:
    """Connect a node's resources to each other. Call it inside a trio run."""
    me = base.identity.node_id
    replica = base.replica
    clock = base.clock
    awake_clock = AwakeClock()
    leases = create_lease_table(base.settings)
    leader_api = LeaderApi(replica, leases, awake_clock) if isinstance(replica, Voter) else None
    gossip = GossipDriver(
        me=me,
        boot=base.identity.boot,
        timing=derive_gossip_timing(TIMINGS[base.identity.timing]),
        clock=clock,
        rng=create_rng(),
        send=(lambda peer, message: False) if base.peers is None else base.peers.router.send_gossip,
        members=lambda: replica.state.members.rows.values(),
        soft_state=lambda: context.build_soft_state(),
    )
    if base.peers is None:
        queries = NodeQueries(me, clock)
        leader = LeaderClient(me, {}, clock, timeout_s=1.0)
        leader.connect(replica, leader_api)
    else:
        base.peers.connect(replica, leader_api)
        base.peers.router.connect_gossip(gossip)
        queries = base.peers.router.queries
        leader = base.peers.router.leader_client
    event_buffer = base.settings.http.event_buffer
    events = EventBus[AnyEvent](event_buffer)
    devices = detect_devices(base.boot, base.settings.gpu)
    context = NodeContext(
        **{it.name: getattr(base, it.name) for it in fields(base)},
        awake_clock=awake_clock,
        activity=Activity(
            awake_clock,
            lambda: replica.leader_id is None or replica.state.work.count("claimed") > 0,
        ),
        propose=Proposer(leader, clock, me, base.identity.boot).propose,
        leader=leader,
        leases=leases,
        queries=queries,
        gossip=gossip,
        divergence=StateDivergence(me, replica, gossip.soft_states, clock),
        events=events,
        recorder=Recorder(
            base.history, replica, events, EventBus(event_buffer), ThreadRunner(1), clock
        ),
        devices=devices,
        host=HostMonitor(
            settings=base.settings.node,
            data=base.paths.data,
            clock=clock,
            blocking=base.blocking,
            check_gpus=devices.update,
        ),
        supervisor=Supervisor(
            clock=awake_clock,
            rng=create_rng(),
            policy=RestartPolicy.from_settings(base.settings.node),
            on_failure=lambda loop, reason: events.publish(LoopFailed(loop=loop, reason=reason)),
        ),
    )
    return context


def create_rng() -> random.Random:
    """Return a generator that is seeded differently on every node."""
    return random.Random(secrets.randbits(64))
