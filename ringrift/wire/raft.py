"""Raft messages and log entries.

See chapters 3, 4, 6 and 9 of Ongaro's thesis. Each message carries the sender's term, except that a
pre-vote request carries the term it would campaign in, and a granted pre-vote repeats that term.
"""

from typing import Annotated

import msgspec

MAX_COMMAND_BYTES = 128 * 1024
"""The size limit for an encoded command, which also bounds state rows and log records."""

NO_SESSION = 0
"""The session ID of sessionless commands, such as opening a session or a leader's no-op."""

MAX_VOTERS = 7
"""The maximum number of voters in a cluster."""

Voters = tuple[str, ...]
"""The sorted, distinct IDs of 1 to `MAX_VOTERS` voters."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry in the Raft log.

    Attributes:
        at_ms: The proposer's wall clock in Unix milliseconds. It is used for display and archiving,
            never for decisions while applying the entry.
        session: The log index that opened the client session, or 0 without a session.
        seq: The command's sequence number in the session, from 1, or 0 without a session.
        command: A MessagePack-encoded `ringrift.cluster.state.commands.Command`.
        voters: The new voter set, if this entry changes it. It takes effect when the entry is
            appended, without waiting for the commit.
    """

    index: int
    term: int
    at_ms: int
    session: int
    seq: int
    command: bytes
    voters: Voters | None = None


Number = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
NodeId = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]

MAX_APPEND_ENTRIES = 256
"""The maximum number of entries in one `Append`."""
MAX_APPEND_BYTES = 512 * 1024
"""No more entries are added to an `Append` once its commands reach this total size."""
MAX_SNAPSHOT_CHUNK_BYTES = 256 * 1024


class _Message(msgspec.Struct, frozen=True, gc=False, tag_field="raft", forbid_unknown_fields=True):
    pass


class RequestVote(_Message, frozen=True, gc=False, tag="request_vote"):
    """Request a vote in `term` for a log that ends at `(last_index, last_term)`.

    `pre` marks a non-binding pre-vote. `forced` marks an election started by `TimeoutNow`, in which
    nodes may vote despite recent contact with the leader.
    """

    term: Number
    last_index: Number
    last_term: Number
    pre: bool = False
    forced: bool = False


class VoteReply(_Message, frozen=True, gc=False, tag="vote_reply"):
    """The response to a `RequestVote`, repeating its `pre` flag."""

    term: Number
    granted: bool
    pre: bool = False


class Append(_Message, frozen=True, tag="append"):
    """Raft's AppendEntries request. Without entries, it is a heartbeat.

    The entries follow `(prev_index, prev_term)`, and `commit` is the leader's commit index. `round`
    numbers the leader's broadcasts within a term; a reply confirms its leadership as of that round.
    """

    term: Number
    prev_index: Number
    prev_term: Number
    commit: Number
    round: Number
    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=MAX_APPEND_ENTRIES)] = ()


class AppendReply(_Message, frozen=True, gc=False, tag="append_reply"):
    """The response to an `Append`, repeating its `prev_index` and `round`.

    If accepted, the follower's durable log matches the leader's through `index`. Otherwise `index`
    (with term `hint_term`) is the last entry at which the logs could match.
    """

    term: Number
    accepted: bool
    prev_index: Number
    round: Number
    index: Number
    hint_term: Number = 0


class SnapshotChunk(_Message, frozen=True, tag="snapshot_chunk"):
    """Chunk `number` (from 0) of the leader's snapshot at `index`. `final` marks the last."""

    term: Number
    index: Number
    number: Number
    final: bool
    data: Annotated[bytes, msgspec.Meta(max_length=MAX_SNAPSHOT_CHUNK_BYTES)]


class SnapshotAck(_Message, frozen=True, gc=False, tag="snapshot_ack"):
    """Acknowledges every chunk before `number` of the snapshot at `index`."""

    term: Number
    index: Number
    number: Number


class TimeoutNow(_Message, frozen=True, gc=False, tag="timeout_now"):
    """Instructs the target of a leadership transfer to start an election immediately."""

    term: Number


RaftMessage = (
    RequestVote | VoteReply | Append | AppendReply | SnapshotChunk | SnapshotAck | TimeoutNow
)


def has_contiguous_entries(append: Append) -> bool:
    """Return whether the entries have consecutive indexes and valid, nondecreasing terms."""
    index, term = append.prev_index, append.prev_term
    for entry in append.entries:
        if entry.index != index + 1 or not term <= entry.term <= append.term:
            return False
        index, term = entry.index, entry.term
    return True
