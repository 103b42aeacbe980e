"""Views of daily totals, events and the audit log."""

from ringrift.wire.views.base import MetricValue, View


class DayView(View, frozen=True):
    """The response of `GET /day` or `GET /hour`: metrics in equal intervals, oldest first.

    Attributes:
        at: The end of the last interval, in Unix seconds.
        step_s: The length of each interval.
        games: Games added in each interval, by game configuration.
        health: The cluster's health score, or None where this node has no data.
        load: The fraction of CPU used, by node ID, or None where this node has no data.
        gpu_load: The mean GPU utilization from 0 to 1, by the ID of each node that has GPUs.
        games_per_s: The cluster's self-play speed.
        resilience: This node's resilience score.
        work: Series named `running` and `pending` (items), and `completed` and `failed` (items per
            hour).
    """

    at: float
    step_s: int
    games: dict[str, tuple[int, ...]]
    health: tuple[float | None, ...]
    load: dict[str, tuple[float | None, ...]]
    gpu_load: dict[str, tuple[float | None, ...]] = {}
    games_per_s: tuple[float | None, ...] = ()
    resilience: tuple[float | None, ...] = ()
    work: dict[str, tuple[float | None, ...]] = {}


class EventView(View, frozen=True):
    """A recorded or streamed event.

    Attributes:
        seq: A per-node sequence number, counted since the data directory was created.
        at: The event's time, in Unix seconds.
        name: The event type, such as `MODEL_PROMOTED`.
        config: The game configuration concerned, if any.
        node: The node concerned, if any.
        index: The Raft log entry that caused it, if any.
        text: A one-line summary, for display.
        fields: The fields specific to the event type.
    """

    seq: int
    at: float
    name: str
    config: str | None
    node: str | None
    index: int | None
    text: str
    fields: dict[str, MetricValue] = {}


class EventsView(View, frozen=True):
    """The response of `GET /events/recent`.

    Attributes:
        events: The matching events, oldest first.
    """

    events: tuple[EventView, ...]


class AuditLineView(View, frozen=True):
    """An entry in the audit log.

    Attributes:
        index: The Raft log index.
        at: The entry's time, in Unix seconds.
        by: The requesting member's ID, or the name of a controller on the leader.
        action: The command and its arguments.
        result: The result or the reason for refusal.
        refused: Whether the command was refused and had no effect.
    """

    index: int
    at: float
    by: str
    action: str
    result: str
    refused: bool


class AuditView(View, frozen=True):
    """The response of `GET /audit`.

    Attributes:
        lines: The latest entries, oldest first.
    """

    lines: tuple[AuditLineView, ...]
