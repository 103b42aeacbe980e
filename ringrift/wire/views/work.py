"""Views of work items and pipeline stages."""

from typing import Literal

from ringrift.wire.views.base import MetricValue, View

StageState = Literal["idle", "running", "waiting", "blocked"]

WorkState = Literal["pending", "claimed", "completed", "failed", "cancelled"]


class StageView(View, frozen=True):
    """The current activity in one of the seven pipeline stages.

    Attributes:
        name: The stage's name, such as `SELFPLAY`.
        state: The stage's state.
        reason: An explanation of the state.
        last_done_age_s: Seconds since it last completed work.
        figures: Stage-specific metrics.
    """

    name: str
    state: StageState
    reason: str
    last_done_age_s: float | None
    figures: dict[str, MetricValue] = {}


class ProgressView(View, frozen=True):
    """The latest progress report from a running job.

    Attributes:
        done: Units completed.
        total: Units to complete.
        unit: What is counted, such as `games`.
        rate: Units per second.
        age_s: Seconds since the report.
        figures: Job-specific metrics, such as `policy_loss`.
    """

    done: int
    total: int
    unit: str
    rate: float | None
    age_s: float
    figures: dict[str, float] = {}


class WaitReasonView(View, frozen=True):
    """The reason why a pending work item has not been claimed.

    Attributes:
        code: A stable reason code, such as `no_slot`.
        text: A short phrase shared by all items with this reason, such as `no free slot`.
        detail: Specifics for this item, such as `all 4 slots are in use`.
        blocked: Whether the item needs an operator or a repair, rather than its turn in the queue.
    """

    code: str
    text: str
    detail: str = ""
    blocked: bool = False


class WaitCountView(View, frozen=True):
    """The number of pending work items that share a reason.

    Attributes:
        reason: The shared reason, without item-specific detail.
        count: The number of items.
    """

    reason: WaitReasonView
    count: int


class WorkView(View, frozen=True):
    """A work item.

    Attributes:
        id: The item's ID.
        kind: `selfplay`, `training` or `evaluation`.
        config: The game configuration.
        state: The item's state in the queue.
        priority: The item's priority. Higher values are claimed first.
        attempts: The number of attempts used.
        max_attempts: The attempts allowed before it fails permanently.
        node: The node that claimed it.
        claim: The claim's Raft log index.
        summary: A one-line description.
        error: The latest error message.
        age_s: Seconds since it ended, was claimed or was queued, in that order of preference.
        progress: The running job's progress, if known.
        target: The node that it is reserved for.
        waiting: Why it has not been claimed, if it is pending.
        last_node: The node that ran its latest attempt, if known.
    """

    id: int
    kind: str
    config: str
    state: WorkState
    priority: int
    attempts: int
    max_attempts: int
    node: str | None
    claim: int | None
    summary: str
    error: str | None
    age_s: float | None
    progress: ProgressView | None = None
    target: str | None = None
    waiting: WaitReasonView | None = None
    last_node: str | None = None
