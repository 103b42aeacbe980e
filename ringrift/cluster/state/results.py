"""The results and events produced by applying a log entry.

A refusal is a result rather than an exception, because it is part of the replicated history.
Results are cached in the proposer's session, so their size must be bounded.
"""

from typing import NamedTuple, Self

import msgspec

from ringrift.cluster.state.messages import Argument, Message, Text
from ringrift.wire.events import AnyEvent
from ringrift.wire.raft import Entry


class Done(msgspec.Struct, frozen=True, tag="done", tag_field="is", gc=False):
    """The command was applied, or its effect was already in place."""

    message: Text = msgspec.field(name="text")

    @classmethod
    def of(cls, code: str, /, **arguments: Argument) -> Self:
        return cls(Message.of(code, **arguments))

    @property
    def text(self) -> str:
        return str(self.message)


class Refused(msgspec.Struct, frozen=True, tag="refused", tag_field="is", gc=False):
    """The command was rejected and changed nothing."""

    message: Text = msgspec.field(name="reason")

    @classmethod
    def of(cls, code: str, /, **arguments: Argument) -> Self:
        return cls(Message.of(code, **arguments))

    @property
    def reason(self) -> str:
        return str(self.message)

    @property
    def code(self) -> str | None:
        """The stable result code, or None before state format 11."""
        return self.message.code if isinstance(self.message, Message) else None


class SessionLost(msgspec.Struct, frozen=True, tag="session_lost", tag_field="is", gc=False):
    """The command did not run: its session is closed, or its sequence number is too old."""

    message: Text = msgspec.field(name="reason")

    @property
    def reason(self) -> str:
        return str(self.message)


class SessionOpened(msgspec.Struct, frozen=True, tag="session_opened", tag_field="is", gc=False):
    """A new session, whose ID is the log index that opened it."""

    session: int


class Queued(msgspec.Struct, frozen=True, tag="queued", tag_field="is", gc=False):
    """A work item was added."""

    item: int


class Claimed(msgspec.Struct, frozen=True, tag="claimed", tag_field="is", gc=False):
    """The items granted to the requesting node, possibly none.

    `claim` is their fencing token: the log index that granted them. `rejections` counts the skipped
    items by reason. Payloads are in `state.work.rows[item].payload`.
    """

    claim: int
    items: tuple[int, ...]
    rejections: dict[str, int]


class ShardKept(msgspec.Struct, frozen=True, tag="shard_kept", tag_field="is", gc=False):
    """The shard is registered. `late` means that its claim was stale."""

    sha256: str
    late: bool


Result = Done | Refused | SessionLost | SessionOpened | Queued | Claimed | ShardKept


def format_result_message(result: Result) -> Text:
    """Return the message for the result of an operator's command."""
    if isinstance(result, Queued):
        return Message.of("item_queued", item=result.item)
    assert isinstance(result, Done | Refused | SessionLost), result
    return result.message


class Effect(NamedTuple):
    """The result and events of one command."""

    result: Result
    events: tuple[AnyEvent, ...] = ()


class Applied(msgspec.Struct, frozen=True):
    """One applied entry with its result and events.

    `first_index` is the index at which this (session, seq) first ran: below `index` when the entry
    repeats a command, in which case `result` is that of the first run and `events` is empty.
    """

    entry: Entry
    first_index: int
    result: Result
    events: tuple[AnyEvent, ...]

    @property
    def index(self) -> int:
        return self.entry.index

    @property
    def at_ms(self) -> int:
        """The proposer's wall clock, Unix milliseconds; for display only."""
        return self.entry.at_ms
