"""What two nodes say to each other on their stream: gossip, consensus, requests, the log stream.

A stream begins with one `Hello` each way. After it, both sides may say anything, whoever dialled.
Requests carry a number of the asker's choice, which the answer repeats.

Gossip is membership and soft state: a `GossipPacket` begins with the speaker's own `MemberUpdate`, and
carries news besides.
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
MAX_REASON_CHARS = 100
"""With these, the largest message is well below the largest frame."""

Status = Literal["alive", "suspect", "dead"]
MemoryTier = Literal["NORMAL", "CAUTION", "WARNING", "CRITICAL", "EMERGENCY"]
Percent = Annotated[float, msgspec.Meta(ge=0, le=100)]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=48)]
ReasonText = Annotated[str, msgspec.Meta(max_length=MAX_REASON_CHARS)]
Digest = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]


class MemberUpdate(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """What `by` says of a member in its boot number `boot`.

    `incarnation` counts within a boot how often the member denied that it was suspect or dead.
    """

    about: NodeId
    boot: Number
    incarnation: Number
    status: Status
    by: NodeId


class _Struct(msgspec.Struct, frozen=True, gc=False, forbid_unknown_fields=True):
    pass


class Gpu(_Struct, frozen=True, gc=False):
    """One card now."""

    busy_percent: Percent
    memory_used_bytes: Number
    memory_bytes: Number


class SoftState(_Struct, frozen=True, gc=False, omit_defaults=True):
    """How a node is, as it saw itself last; None is what it has not measured (yet).

    `sick_loops` are the names of the loops that are not healthy, if not too many. `mark` is the
    last entry at which all compare their copies of the state, and the digest of the node's own.
    `hindered` says of each kind of work that the node may not claim now why not; `circuits` how
    many of its circuits are not closed, and how many it has. They are told from formats 4 and 8 of
    the state on, because older nodes refuse a field that they do not know.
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


class SoftStateUpdate(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A node's soft state; a larger (`boot`, `version`) replaces a smaller one.

    `age_ms` is how long ago the node said it, as far as the sender knows.
    """

    node: NodeId
    boot: Number
    version: Number
    age_ms: Number
    state: SoftState


class _Said(msgspec.Struct, frozen=True, gc=False, tag_field="say", forbid_unknown_fields=True):
    pass


class Ping(_Said, frozen=True, gc=False, tag="ping"):
    """Answer with an `Ack` of the same number."""

    probe: Number


class Ack(_Said, frozen=True, gc=False, tag="ack"):
    """The sender, or the member that it was asked to ping, answers."""

    probe: Number


class IndirectPing(_Said, frozen=True, gc=False, tag="ping_for"):
    """Ping `target` and pass its `Ack` on; say `Nack` while `patience_ms` is not yet over."""

    probe: Number
    target: NodeId
    patience_ms: Annotated[int, msgspec.Meta(ge=1, le=60_000)]


class Nack(_Said, frozen=True, gc=False, tag="nack"):
    """The sender lives, but had no answer of the member that it was asked to ping."""

    probe: Number


ProbeMessage = Ping | Ack | IndirectPing | Nack


class GossipPacket(_Said, frozen=True, gc=False, tag="talk"):
    """A word of probing, or none, and news."""

    word: ProbeMessage | None
    statements: Annotated[tuple[MemberUpdate, ...], msgspec.Meta(max_length=MAX_GOSSIP_UPDATES)]
    soft: Annotated[
        tuple[SoftStateUpdate, ...], msgspec.Meta(max_length=MAX_GOSSIP_SOFT_STATES)
    ] = ()


class SyncRequest(_Said, frozen=True, gc=False, tag="compare"):
    """All that the sender believes, and which soft states it has; answered by a `SyncReply`."""

    statements: Annotated[tuple[MemberUpdate, ...], msgspec.Meta(max_length=MAX_MEMBERS)]
    versions: Annotated[
        tuple[tuple[NodeId, Number, Number], ...], msgspec.Meta(max_length=MAX_MEMBERS)
    ]


class SyncReply(_Said, frozen=True, gc=False, tag="fill"):
    """What the receiver lacked; the soft states that it is to send back are of `wants`."""

    statements: Annotated[tuple[MemberUpdate, ...], msgspec.Meta(max_length=MAX_MEMBERS)]
    soft: Annotated[tuple[SoftStateUpdate, ...], msgspec.Meta(max_length=MAX_SYNC_SOFT_STATES)] = ()
    wants: Annotated[tuple[NodeId, ...], msgspec.Meta(max_length=MAX_SYNC_SOFT_STATES)] = ()


GossipMessage = GossipPacket | SyncRequest | SyncReply


Text = Annotated[str, msgspec.Meta(max_length=500)]
DIAL_BACK_PROTOCOL = 3
"""The protocol version that added `DialBack`, `DialBackResult` and `Stopping`."""
MAX_CLAIMS = 256
MAX_LOG_BATCH_ENTRIES = 256
MAX_UNACKED_MESSAGES = 16
"""Messages of a log stream that may be under way: its sender waits for `Taken` beyond that."""


class _Peer(msgspec.Struct, frozen=True, gc=False, tag_field="say", forbid_unknown_fields=True):
    pass


class Hello(_Peer, frozen=True, gc=False, tag="hello"):
    """Who is here, since which `boot`; `version` is for people, `format` the newest form of this
    protocol that it speaks."""

    node: NodeId
    boot: Number
    version: Text
    format: Number


class KeepAlive(_Peer, frozen=True, gc=False, tag="alive"):
    """Nothing but that the sender lives; said when there was nothing else to say for a while."""


class ClockReport(_Peer, frozen=True, gc=False, tag="shown"):
    """What the sender's clock shows; said to who speaks format 2 only."""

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
    """A message of Raft."""

    message: RaftMessage


class Gossip(_Peer, frozen=True, gc=False, tag="gossip"):
    """Who lives, and how each node is."""

    message: GossipMessage


class Propose(_Peer, frozen=True, gc=False, tag="propose"):
    """Have a command decided, as `CommandLog.commit` says; answered by `Proposed` or `RequestFailed`.

    `result` there is the msgpack of a `node.state.results.Result`.
    """

    request: Number
    session: Number
    seq: Number
    command: Annotated[bytes, msgspec.Meta(max_length=128 * 1024)]


class Proposed(_Peer, frozen=True, gc=False, tag="proposed"):
    """The command was decided, and first took effect at `index`."""

    request: Number
    index: Number
    result: bytes


class Barrier(_Peer, frozen=True, gc=False, tag="barrier"):
    """Ask up to which index all is decided now; answered by `Decided` or `RequestFailed`."""

    request: Number


class BarrierReply(_Peer, frozen=True, gc=False, tag="decided"):
    """Everything that was decided before the question is at or below `index`."""

    request: Number
    index: Number


class RequestFailed(_Peer, frozen=True, gc=False, tag="not_proposed"):
    """No answer: this node does not lead (`leader` may), or whether it was done is `unknown`, or
    the command is `refused` for the reason in `text`."""

    request: Number
    why: Literal["not_leader", "unknown", "refused"]
    leader: NodeId | None = None
    text: Text = ""


class Renew(_Peer, frozen=True, gc=False, tag="renew"):
    """Renew the leases of the asking node's claims, as (item, claim); answered by `Renewed`."""

    request: Number
    claims: Annotated[tuple[tuple[Number, Number], ...], msgspec.Meta(max_length=MAX_CLAIMS)]


class Renewed(_Peer, frozen=True, gc=False, tag="renewed"):
    """Those of the claims that are not the asking node's (any more)."""

    request: Number
    stale: Annotated[tuple[tuple[Number, Number], ...], msgspec.Meta(max_length=MAX_CLAIMS)]


class Subscribe(_Peer, frozen=True, gc=False, tag="follow"):
    """Send the asking node every applied entry after an index, until it asks anew or hangs up.

    The answer opens with a `LogBatch` that says so; what comes before that answers an earlier question.
    """

    after_index: Number


class LogAck(_Peer, frozen=True, gc=False, tag="taken"):
    """So many messages of the log stream, from the opening one on, have been taken in."""

    messages: Number


class LogBatch(_Peer, frozen=True, tag="fed"):
    """The next entries of the log stream; `commit`, `term` and `leader` are what its sender knows.

    Where that is an observer itself, `age_ms` is how long ago a voter said so.
    """

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=MAX_LOG_BATCH_ENTRIES)]
    commit: Number
    term: Number
    leader: NodeId | None
    opening: bool = False
    age_ms: Number = 0


class LogSnapshotChunk(_Peer, frozen=True, gc=False, tag="fed_snapshot"):
    """The next part of a snapshot, for an observer too far behind; entries follow the final one.

    Part 0 begins a snapshot, also one in place of another that was not finished.
    """

    final: bool
    data: Annotated[bytes, msgspec.Meta(max_length=256 * 1024)]
    number: Number = 0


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
)
