"""What the machines of a script want and are, in short lines for people who read its trace."""

from collections.abc import Iterator, Sequence

from ringrift.node.raft.core import Raft
from ringrift.node.raft.ready import ReadState, Ready
from ringrift.node.sim.trace import format_entry_range, format_hard_state
from ringrift.wire.raft import Entry

MOST_TOLD = 4
"""Most applied entries of which the trace tells what they say."""


def command_words(entry: Entry) -> str:
    """What an entry says."""
    if entry.voters is not None:
        return "voters " + " ".join(entry.voters)
    return entry.command.decode() or "blank"


def applied_words(entries: Sequence[Entry]) -> str:
    """Entries that are applied: what a few of them say, or how far many reach."""
    if len(entries) > MOST_TOLD:
        return format_entry_range(entries).rstrip()
    return ", ".join(f"{e.index}/{e.term} {command_words(e)}" for e in entries)


def write_words(ready: Ready) -> Iterator[str]:
    """What a `Ready` wants on disk, a line for each kind of write."""
    if ready.hard_state is not None:
        yield f"writes {format_hard_state(ready.hard_state)}"
    if ready.reset_to is not None:
        yield f"begins its log anew after {ready.reset_to.index}/{ready.reset_to.term}"
    if ready.truncate_after is not None:
        yield f"cuts its log after {ready.truncate_after}"
    if ready.entries:
        yield f"writes {format_entry_range(ready.entries)}".rstrip()


def read_words(read: ReadState) -> str:
    """The answer to a read."""
    return f"read {read.token} {'lost' if read.index is None else f'holds at {read.index}'}"


def role_words(raft: Raft) -> str:
    """Role, term and leader."""
    following = f" of {raft.leader}" if raft.role == "follower" and raft.leader else ""
    return f"{raft.role}{following} term {raft.term}"


def machine_words(raft: Raft) -> str:
    """All that counts about a machine; its log begins after the entry in brackets."""
    tail = raft.log
    log = " ".join(
        f"{e.index}/{e.term}" for e in tail.entries_between(tail.origin.index, tail.last_index)
    )
    origin = f"({tail.origin.index}/{tail.origin.term})" if tail.origin.index else ""
    vote = f" voted {raft.voted_for}" if raft.voted_for else ""
    return (
        f"{role_words(raft)}{vote}, log {' '.join(filter(None, [origin, log])) or 'empty'}, "
        f"commit {tail.commit} applied {tail.applied} durable {raft.durable_index}, "
        f"voters {' '.join(tail.voters) or 'unknown'}"
    )
