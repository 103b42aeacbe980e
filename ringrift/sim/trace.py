"""The human-readable trace of a simulation and its checksum.

An entry is written as `index/term` and a range of entries as `first..last`.
"""

import zlib
from collections.abc import Callable, Sequence
from typing import Literal

from ringrift.cluster.state.commands import ChangeVoters, decode_command
from ringrift.node.raft.ready import HardState
from ringrift.wire import raft
from ringrift.wire.raft import Entry, RaftMessage


def format_message(message: RaftMessage) -> str:
    """Format a Raft message, without its sender and recipient."""
    match message:
        case raft.RequestVote():
            kind = "pre " if message.pre else "forced " if message.forced else ""
            log = f"{message.last_index}/{message.last_term}"
            return f"RequestVote {kind}term {message.term} log {log}"
        case raft.VoteReply():
            pre = "pre " if message.pre else ""
            verdict = "granted" if message.granted else "rejected"
            return f"VoteReply {pre}term {message.term} {verdict}"
        case raft.Append():
            return (
                f"Append term {message.term} prev {message.prev_index}/{message.prev_term} "
                f"{format_entry_range(message.entries)}commit {message.commit} "
                f"round {message.round}"
            )
        case raft.AppendReply():
            text = f"match {message.index}"
            if not message.accepted:
                text = f"rejected, hint {message.index}/{message.hint_term}"
            return (
                f"AppendReply term {message.term} prev {message.prev_index} {text} "
                f"round {message.round}"
            )
        case raft.SnapshotChunk():
            final = " (final)" if message.final else ""
            return (
                f"Snapshot term {message.term} up to {message.index} chunk {message.number}{final}"
            )
        case raft.SnapshotAck():
            return f"SnapshotAck term {message.term} up to {message.index} next {message.number}"
        case raft.TimeoutNow():
            return f"TimeoutNow term {message.term}"


def format_entry_range(entries: Sequence[Entry]) -> str:
    """Format a range of entries with a trailing space, or return an empty string for no entries."""
    if not entries:
        return ""
    first, last = entries[0], entries[-1]
    if first is last:
        return f"entry {first.index}/{first.term} "
    return f"entries {first.index}/{first.term}..{last.index}/{last.term} "


def format_hard_state(hard_state: HardState) -> str:
    vote = f" vote {hard_state.voted_for}" if hard_state.voted_for else ""
    return f"term {hard_state.term}{vote}"


Detail = Literal["none", "plain", "verbose"]
"""The trace level: nothing, node activity, or node activity plus every message and request."""


class Trace:
    """A trace whose lines hold the virtual time, the source and a description.

    `add_event` is for infrequent events, which contribute to the checksum at every trace level.
    Other lines are determined by those events and are needed only for display, so callers check
    `plain` or `verbose` before formatting them.
    """

    def __init__(self, now: Callable[[], float], detail: Detail) -> None:
        self.plain = detail != "none"
        self.verbose = detail == "verbose"
        self.lines: list[str] = []
        self.checksum = 0
        self._now = now

    def add_event(self, source: str, text: str) -> None:
        """Record a significant event and include it in the checksum."""
        line = self._format_line(source, text)
        self.checksum = zlib.crc32(line.encode(), self.checksum)
        if self.plain:
            self.lines.append(line)

    def add_detail(self, source: str, text: str) -> None:
        """Record a line that does not affect the checksum."""
        self.lines.append(self._format_line(source, text))

    def _format_line(self, source: str, text: str) -> str:
        return f"{self._now():10.5f}  {source:<8}  {text}"


def format_entry(entry: Entry) -> str:
    """Format an entry as `index/term Command`, followed by its session and sequence number."""
    command = decode_command(entry.command)
    text = f"{entry.index}/{entry.term} {type(command).__name__}"
    if isinstance(command, ChangeVoters):
        text += f" {'+'.join(entry.voters or ())}"
    return f"{text} ({entry.session}, {entry.seq})" if entry.session else text


def summarize_entries(entries: tuple[Entry, ...]) -> str:
    """Format the first three entries and the position of the last."""
    text = ", ".join(format_entry(entry) for entry in entries[:3])
    if len(entries) <= 3:
        return text
    return f"{text}, … {entries[-1].index}/{entries[-1].term}"
