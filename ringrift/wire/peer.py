"""Peer link messages: gossip, Raft, leader requests, the log stream and queries.

Each side starts with a `Hello`, after which the protocol is symmetric. A response repeats the ID of
its request.

Gossip carries membership and soft state. A `GossipPacket` starts with the sender's own
`MemberUpdate` and piggybacks other recent updates.
"""

from typing import Annotated, Literal

import msgspec

from ringrift.wire.join import Place
from ringrift.wire.raft import Entry, NodeId, Number, RaftMessage

MAX_MEMBERS = 1_000
MAX_GOSSIP_UPDATES = 16
MAX_GOSSIP_SOFT_STATES = 8
MAX_SYNC_SOFT_STATES = 24
MAX_GPUS = MAX_UNHEALTHY_LOOPS = 16
MAX_CONFIGS = 12
MAX_REASON_CHARS = 100
"""These limits keep the largest gossip message well below the frame size limit."""

Status = Literal["alive", "suspect", "dead"]
MemoryTier = Literal["NORMAL", "CAUTION", "WARNING", "CRITICAL", "EMERGENCY"]
Percent = Annotated[float, msgspec.Meta(ge=0, le=100)]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=48)]
ReasonText = Annotated[str, msgspec.Meta(max_length=MAX_REASON_CHARS)]
Digest = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]


class MemberUpdate(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The status of node `about` during boot `boot`, as reported by node `by`.

    `incarnation` is SWIM's counter of refutations within that boot.
    """

    about: NodeId
    boot: Number
    incarnation: Number
    status: Status
    by: NodeId


class _Struct(msgspec.Struct, frozen=True, gc=False, forbid_unknown_fields=True):
    pass


class Gpu(_Struct, frozen=True, gc=False):
    """A GPU's current utilization and memory usage."""

    busy_percent: Percent
    memory_used_bytes: Number
    memory_bytes: Number


class SoftState(_Struct, frozen=True, gc=False, omit_defaults=True):
    """A node's latest measurements of itself. None means not measured.

    Older nodes reject unknown fields, so newer fields are sent only from a given state format.

    Attributes:
        sick_loops: The unhealthy background loops, limited to `MAX_UNHEALTHY_LOOPS`.
        mark: The log index and state digest at the latest divergence checkpoint.
        hindered: Each kind of work that the node cannot claim, and the reason. From format 4.
        circuits: The number of circuit breakers that are not closed, and the total. From format 8.
        skipped_configs: The game configurations whose self-play a circuit breaker blocks. From
            format 12.
    """

    cpu_percent: Percent | None = None
    memory_percent: Percent | None = None
    memory_tier: MemoryTier | None = None
    disk_free_bytes: Number | None = None
    loop_lag_ms: Annotated[float, msgspec.Meta(ge=0, le=2**53)] | None = None
    slots: Number | None = None
    slots_busy: Number | None = None
    gpus: Annotated[tuple[Gpu, ...], msgspec.Meta(max_length=MAX_GPUS)] = ()
    sick_loops: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_UNHEALTHY_LOOPS)] | None = (
        None
    )
    mark: tuple[Number, Digest] | None = None
    hindered: Annotated[tuple[tuple[Name, ReasonText], ...], msgspec.Meta(max_length=3)] | None = (
        None
    )
    circuits: tuple[Number, Number] | None = None
    skipped_configs: Annotated[tuple[Name, ...], msgspec.Meta(max_length=MAX_CONFIGS)] = ()


class SoftStateUpdate(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A versioned soft state. The highest `(boot, version)` wins.

    `age_ms` is the sender's estimate of the time since the node published it.
    """

    node: NodeId
    boot: Number
    version: Number
    age_ms: Number
    state: SoftState


class _GossipStruct(
    msgspec.Struct, frozen=True, gc=False, tag_field="say", forbid_unknown_fields=True
):
    pass


class Ping(_GossipStruct, frozen=True, gc=False, tag="ping"):
    """Request an `Ack` with the same probe number."""

    probe: Number


class Ack(_GossipStruct, frozen=True, gc=False, tag="ack"):
    """Acknowledges a direct or indirect ping."""

    probe: Number


class IndirectPing(_GossipStruct, frozen=True, gc=False, tag="ping_for"):
    """Request a ping of `target`. The receiver sends `Ack` or `Nack` within `patience_ms`."""

    probe: Number
    target: NodeId
    patience_ms: Annotated[int, msgspec.Meta(ge=1, le=60_000)]


class Nack(_GossipStruct, frozen=True, gc=False, tag="nack"):
    """The sender is alive, but the target of an indirect ping has not responded."""

    probe: Number


ProbeMessage = Ping | Ack | IndirectPing | Nack


class GossipPacket(_GossipStruct, frozen=True, gc=False, tag="talk"):
    """An optional probe message (`word`) with piggybacked updates."""

    word: ProbeMessage | None
    statements: Annotated[tuple[MemberUpdate, ...], msgspec.Meta(max_length=MAX_GOSSIP_UPDATES)]
    soft: Annotated[
        tuple[SoftStateUpdate, ...], msgspec.Meta(max_length=MAX_GOSSIP_SOFT_STATES)
    ] = ()


class SyncRequest(_GossipStruct, frozen=True, gc=False, tag="compare"):
    """The sender's full membership view and soft-state versions. Expects a `SyncReply`."""

    statements: Annotated[tuple[MemberUpdate, ...], msgspec.Meta(max_length=MAX_MEMBERS)]
    versions: Annotated[
        tuple[tuple[NodeId, Number, Number], ...], msgspec.Meta(max_length=MAX_MEMBERS)
    ]


class SyncReply(_GossipStruct, frozen=True, gc=False, tag="fill"):
    """The updates that the receiver lacks. `wants` lists the soft states to send back."""

    statements: Annotated[tuple[MemberUpdate, ...], msgspec.Meta(max_length=MAX_MEMBERS)]
    soft: Annotated[tuple[SoftStateUpdate, ...], msgspec.Meta(max_length=MAX_SYNC_SOFT_STATES)] = ()
    wants: Annotated[tuple[NodeId, ...], msgspec.Meta(max_length=MAX_SYNC_SOFT_STATES)] = ()


GossipMessage = GossipPacket | SyncRequest | SyncReply


Text = Annotated[str, msgspec.Meta(max_length=500)]
DIAL_BACK_PROTOCOL = 3
"""The protocol version that added `DialBack`, `DialBackResult` and `Stopping`."""
QUERY_PROTOCOL = 4
"""The protocol version that added `QueryChunk` and `QueryAck`."""
MAX_QUERY_BODY_BYTES = 512 * 1024
MAX_QUERY_CHUNK_BYTES = 16 * 1024
MAX_QUERY_HOPS = 3
"""The longest route: between two nodes behind NAT that have no relay in common."""
MAX_QUERY_TIMEOUT_MS = 10_000
MAX_CLAIMS = 256
MAX_LOG_BATCH_ENTRIES = 256
MAX_UNACKED_MESSAGES = 16
"""The log stream's flow-control window. When it is full, the sender waits for a `LogAck`."""


class _Peer(msgspec.Struct, frozen=True, gc=False, tag_field="say", forbid_unknown_fields=True):
    pass


class Hello(_Peer, frozen=True, gc=False, tag="hello"):
    """The first message on a link, identifying the sender and its boot.

    `version` is for display, and `format` is the newest peer protocol that the sender supports.
    """

    node: NodeId
    boot: Number
    version: Text
    format: Number


class KeepAlive(_Peer, frozen=True, gc=False, tag="alive"):
    """A liveness signal sent on an idle link."""


class ClockReport(_Peer, frozen=True, gc=False, tag="shown"):
    """The sender's wall-clock time. Requires protocol version 2."""

    at_ms: Number


class DialBack(_Peer, frozen=True, gc=False, tag="dial_back"):
    """Request a test connection to any of the sender's addresses."""

    request: Number
    addresses: Annotated[tuple[Place, ...], msgspec.Meta(max_length=8)]


class DialBackResult(_Peer, frozen=True, gc=False, tag="dial_back_result"):
    """Whether a test connection reached the requesting node."""

    request: Number
    reached: bool


class Stopping(_Peer, frozen=True, gc=False, tag="stopping"):
    """The sender is shutting down, so peers must not rely on it to store their files."""


class Consensus(_Peer, frozen=True, gc=False, tag="consensus"):
    """An envelope for a Raft message."""

    message: RaftMessage


class Gossip(_Peer, frozen=True, gc=False, tag="gossip"):
    """An envelope for a gossip message."""

    message: GossipMessage


class Propose(_Peer, frozen=True, gc=False, tag="propose"):
    """Request that the leader commit a command. Expects `Proposed` or `RequestFailed`."""

    request: Number
    session: Number
    seq: Number
    command: Annotated[bytes, msgspec.Meta(max_length=128 * 1024)]


class Proposed(_Peer, frozen=True, gc=False, tag="proposed"):
    """The command was committed and first applied at `index`.

    `result` is a MessagePack-encoded `cluster.state.results.Result`.
    """

    request: Number
    index: Number
    result: bytes


class Barrier(_Peer, frozen=True, gc=False, tag="barrier"):
    """Request the current commit index. Expects `BarrierReply` or `RequestFailed`."""

    request: Number


class BarrierReply(_Peer, frozen=True, gc=False, tag="decided"):
    """The response to `Barrier`. `index` covers every entry committed before the request."""

    request: Number
    index: Number


class RequestFailed(_Peer, frozen=True, gc=False, tag="not_proposed"):
    """A request to the leader failed.

    `why` is `not_leader` (with an optional `leader` hint), `unknown` if the request may have been
    applied, or `refused` (with the reason in `text`).
    """

    request: Number
    why: Literal["not_leader", "unknown", "refused"]
    leader: NodeId | None = None
    text: Text = ""


class Renew(_Peer, frozen=True, gc=False, tag="renew"):
    """Renew the leases on the sender's `(item, claim)` pairs. Expects `Renewed`."""

    request: Number
    claims: Annotated[tuple[tuple[Number, Number], ...], msgspec.Meta(max_length=MAX_CLAIMS)]


class Renewed(_Peer, frozen=True, gc=False, tag="renewed"):
    """The response to `Renew`, listing the claims that the requester no longer holds."""

    request: Number
    stale: Annotated[tuple[tuple[Number, Number], ...], msgspec.Meta(max_length=MAX_CLAIMS)]


class Subscribe(_Peer, frozen=True, gc=False, tag="follow"):
    """Request all applied entries after an index, replacing any earlier subscription.

    The stream starts with a `LogBatch` that has `opening` set. Messages before that belong to the
    previous subscription.
    """

    after_index: Number


class LogAck(_Peer, frozen=True, gc=False, tag="taken"):
    """The number of log stream messages processed, counting from the opening batch."""

    messages: Number


class LogBatch(_Peer, frozen=True, tag="fed"):
    """The next log entries, with the sender's commit index, term and leader.

    If the sender is an observer, `age_ms` is the time since a voter reported those values.
    """

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=MAX_LOG_BATCH_ENTRIES)]
    commit: Number
    term: Number
    leader: NodeId | None
    opening: bool = False
    age_ms: Number = 0


class LogSnapshotChunk(_Peer, frozen=True, gc=False, tag="fed_snapshot"):
    """Part of a snapshot for an observer that is too far behind to catch up from the log.

    Chunk 0 starts a new snapshot and discards any incomplete one. Entries follow the final chunk.
    """

    final: bool
    data: Annotated[bytes, msgspec.Meta(max_length=256 * 1024)]
    number: Number = 0


class QueryChunk(_Peer, frozen=True, gc=False, tag="query_chunk"):
    """Part of an encoded `QueryMessage`. The chunks of different messages are not interleaved."""

    data: Annotated[bytes, msgspec.Meta(max_length=MAX_QUERY_CHUNK_BYTES)]
    final: bool


class QueryAck(_Peer, frozen=True, gc=False, tag="query_ack"):
    """The number of `QueryChunk` data bytes received since the previous acknowledgment."""

    size: Number


QueryBody = Annotated[bytes, msgspec.Meta(max_length=MAX_QUERY_BODY_BYTES)]


class Query(_Peer, frozen=True, gc=False, tag="query"):
    """A read-only request for node `target`. Expects `QueryResponse` or `QueryFailed`.

    `hops` is the number of links that the query may still cross after this one.
    """

    request: Number
    target: NodeId
    topic: Name
    body: QueryBody
    hops: Annotated[int, msgspec.Meta(ge=0, lt=MAX_QUERY_HOPS)]
    timeout_ms: Annotated[int, msgspec.Meta(ge=0, le=MAX_QUERY_TIMEOUT_MS)]


class QueryResponse(_Peer, frozen=True, gc=False, tag="query_response"):
    """The target's response to a `Query`."""

    request: Number
    body: QueryBody


class QueryFailed(_Peer, frozen=True, gc=False, tag="query_failed"):
    """A `Query` failed at its target or at a relay. `status` is an HTTP status."""

    request: Number
    status: Annotated[int, msgspec.Meta(ge=400, le=599)]
    text: Text
    code: Name | None = None


QueryMessage = Query | QueryResponse | QueryFailed


PeerMessage = (
    Hello
    | KeepAlive
    | ClockReport
    | DialBack
    | DialBackResult
    | Stopping
    | Consensus
    | Gossip
    | Propose
    | Proposed
    | Barrier
    | BarrierReply
    | RequestFailed
    | Renew
    | Renewed
    | Subscribe
    | LogAck
    | LogBatch
    | LogSnapshotChunk
    | QueryChunk
    | QueryAck
)
