"""Format Raft state and output for the traces in scenario scripts."""

from collections.abc import Iterator, Sequence

from ringrift.node.raft.core import Raft
from ringrift.node.raft.ready import ReadState, Ready
from ringrift.sim.trace import format_entry_range, format_hard_state
from ringrift.wire.raft import Entry

MAX_LISTED_ENTRIES = 4
"""Maximum number of applied entries listed individually."""


def format_command(entry: Entry) -> str:
    """Format an entry's command."""
    if entry.voters is not None:
        return "voters " + " ".join(entry.voters)
    return entry.command.decode() or "noop"


def format_applied(entries: Sequence[Entry]) -> str:
    """List a few applied entries, or give the range if there are many."""
    if len(entries) > MAX_LISTED_ENTRIES:
        return format_entry_range(entries).rstrip()
    return ", ".join(f"{e.index}/{e.term} {format_command(e)}" for e in entries)


def format_writes(ready: Ready) -> Iterator[str]:
    """Yield one line for each kind of write in a `Ready`."""
    if ready.hard_state is not None:
        yield f"writes {format_hard_state(ready.hard_state)}"
    if ready.reset_to is not None:
        yield f"resets its log after {ready.reset_to.index}/{ready.reset_to.term}"
    if ready.truncate_after is not None:
        yield f"truncates its log after {ready.truncate_after}"
    if ready.entries:
        yield f"writes {format_entry_range(ready.entries)}".rstrip()


def format_read(read: ReadState) -> str:
    """Format the result of a read."""
    return f"read {read.token} {'failed' if read.index is None else f'confirmed at {read.index}'}"


def format_role(raft: Raft) -> str:
    """Format a node's role, leader and term."""
    following = f" of {raft.leader}" if raft.role == "follower" and raft.leader else ""
    return f"{raft.role}{following} term {raft.term}"


def format_node(raft: Raft) -> str:
    """Format a node's full state. The snapshot position is shown in parentheses."""
    log = raft.log
    entries = " ".join(
        f"{e.index}/{e.term}" for e in log.entries_between(log.origin.index, log.last_index)
    )
    origin = f"({log.origin.index}/{log.origin.term})" if log.origin.index else ""
    vote = f" voted {raft.voted_for}" if raft.voted_for else ""
    return (
        f"{format_role(raft)}{vote}, log {' '.join(filter(None, [origin, entries])) or 'empty'}, "
        f"commit {log.commit} applied {log.applied} durable {raft.durable_index}, "
        f"voters {' '.join(log.voters) or 'unknown'}"
    )
