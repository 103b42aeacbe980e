"""The cluster's timing profile, state format and leadership transfer request."""

from typing import Any

import msgspec

from ringrift.cluster.state import formats, legacy_messages
from ringrift.cluster.state.messages import Message, Text
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.table import Table
from ringrift.wire.events import FormatRaised, TimingChanged, TransferRequested
from ringrift.wire.join import Timing

_KEY = "cluster"


class Transfer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A request for the leader of `term` to transfer leadership to `to`, or to any voter."""

    term: int
    to: str | None


class ClusterParameters(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The timing profile, state format and latest leadership transfer request."""

    timing: Timing = "local"
    format: int = 1
    transfer: Transfer | None = None


INITIAL = ClusterParameters()
"""The parameters until the log sets them, which a cluster from 0.6.0 or earlier does late."""


class ParameterTable:
    """The single-row table of cluster parameters, which is empty until one is set."""

    def __init__(self) -> None:
        self.rows: Table[str, ClusterParameters] = Table("charter")

    @property
    def current(self) -> ClusterParameters:
        return self.rows.get(_KEY, INITIAL)

    def store(self, text: Text) -> Text:
        """Return the representation of a message that the active state format stores."""
        if isinstance(text, Message) and self.current.format < formats.RESULT_CODES:
            return legacy_messages.render(text)
        return text

    def omit_newer_fields[Struct: msgspec.Struct](self, value: Struct) -> Struct:
        """Return a struct without the fields that the active state format lacks."""
        changes: dict[str, Any] = {}
        for name in value.__struct_fields__:
            if formats.SINCE.get(f"{type(value).__name__}.{name}", 1) > self.current.format:
                changes[name] = msgspec.UNSET
            elif isinstance(inner := getattr(value, name), msgspec.Struct):
                changes[name] = self.omit_newer_fields(inner)
        return msgspec.structs.replace(value, **changes)

    def initialize(self, state_format: int, timing: Timing) -> None:
        """Set a new cluster's parameters. Raises `FormatError` for an unsupported format."""
        if state_format > formats.NEWEST:
            raise formats.FormatError(state_format)
        self.rows[_KEY] = ClusterParameters(timing=timing, format=state_format)

    def set_timing(self, timing: Timing) -> Effect:
        if self.current.timing == timing:
            return Effect(Done.of("timing_unchanged", timing=timing))
        self.rows[_KEY] = msgspec.structs.replace(self.current, timing=timing)
        return Effect(Done.of("timing_changed", timing=timing), (TimingChanged(timing=timing),))

    def transfer(self, term: int, to: str | None) -> Effect:
        """Request a leadership transfer. The request is ignored once `term` has ended."""
        self.rows[_KEY] = msgspec.structs.replace(self.current, transfer=Transfer(term, to))
        event = TransferRequested(term=term, to=to or "another voter")
        if to is None:
            return Effect(Done.of("election_requested", term=term), (event,))
        return Effect(Done.of("transfer_requested", term=term, node=to), (event,))

    def raise_format(self, target: int) -> Effect:
        """Upgrade the state format. The caller has checked that the members support it."""
        if target <= self.current.format:
            return Effect(Refused.of("format_unchanged", format=self.current.format))
        self.rows[_KEY] = msgspec.structs.replace(self.current, format=target)
        return Effect(Done.of("format_raised", format=target), (FormatRaised(format=target),))

    def check(self) -> None:
        """Assert that there is at most one row and that its format is supported."""
        assert set(self.rows) <= {_KEY}, self.rows
        assert 1 <= self.current.format <= formats.NEWEST, self.current
