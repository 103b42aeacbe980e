"""What happens in a run: lines for a person who must understand it, and a checksum of them.

An entry is written `index/term`, a run of them `first..last`.
"""

import zlib
from collections.abc import Callable, Sequence
from typing import Literal

from ringrift.node.raft.ready import HardState
from ringrift.node.state.commands import ChangeVoters, decode_command
from ringrift.wire import raft
from ringrift.wire.raft import Entry, RaftMessage


def format_message(message: RaftMessage) -> str:
    """One message, without who sends it to whom."""
    match message:
        case raft.RequestVote():
            kind = "pre " if message.pre else "forced " if message.forced else ""
            log = f"{message.last_index}/{message.last_term}"
            return f"RequestVote {kind}term {message.term} log {log}"
        case raft.VoteReply():
            pre = "pre " if message.pre else ""
            verdict = "granted" if message.granted else "refused"
            return f"VoteReply {pre}term {message.term} {verdict}"
        case raft.Append():
            return (
                f"Append term {message.term} prev {message.prev_index}/{message.prev_term} "
                f"{format_entry_range(message.entries)}commit {message.commit} round {message.round}"
            )
        case raft.AppendReply():
            said = f"has all up to {message.index}"
            if not message.accepted:
                said = f"refused, may agree at {message.index}/{message.hint_term}"
            return (
                f"AppendReply term {message.term} prev {message.prev_index} {said} "
                f"round {message.round}"
            )
        case raft.SnapshotChunk():
            final = " (the last)" if message.final else ""
            return (
                f"Snapshot term {message.term} up to {message.index} part {message.number}{final}"
            )
        case raft.SnapshotAck():
            return f"SnapshotAck term {message.term} up to {message.index} wants {message.number}"
        case raft.TimeoutNow():
            return f"TimeoutNow term {message.term}"


def format_entry_range(entries: Sequence[Entry]) -> str:
    """A run of entries with a space behind it, nothing for none."""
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
"""Which lines are kept: none, what machines do, or also every message and every client's wish."""


class Trace:
    """Lines of virtual time, who, and what; see `Detail` for those that are kept.

    `event` is for what is rare enough to be told in every run: its lines, kept or not, make up the
    checksum. The other lines depend on nothing else, so only a trace that is read pays for them:
    callers look at `plain` and `verbose` before they put words to anything.
    """

    def __init__(self, now: Callable[[], float], detail: Detail) -> None:
        self.plain = detail != "none"
        self.verbose = detail == "verbose"
        self.lines: list[str] = []
        self.checksum = 0
        self._now = now

    def add_event(self, who: str, what: str) -> None:
        """Tell of something that decides the course of the run."""
        line = self._line(who, what)
        self.checksum = zlib.crc32(line.encode(), self.checksum)
        if self.plain:
            self.lines.append(line)

    def add_detail(self, who: str, what: str) -> None:
        """Tell of something that follows from what was told."""
        self.lines.append(self._line(who, what))

    def _line(self, who: str, what: str) -> str:
        return f"{self._now():10.5f}  {who:<8}  {what}"


def format_entry(entry: Entry) -> str:
    """An entry as `index/term Command`, with the session and number that it was asked under."""
    command = decode_command(entry.command)
    words = f"{entry.index}/{entry.term} {type(command).__name__}"
    if isinstance(command, ChangeVoters):
        words += f" {'+'.join(entry.voters or ())}"
    return f"{words} ({entry.session}, {entry.seq})" if entry.session else words


def summarize_entries(entries: tuple[Entry, ...]) -> str:
    """Entries in one run: what the first ones say, and up to where they go."""
    said = ", ".join(format_entry(entry) for entry in entries[:3])
    if len(entries) <= 3:
        return said
    return f"{said}, … {entries[-1].index}/{entries[-1].term}"
