"""Pure batching policy for the inference server."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ringrift.wire.job import SHORT_BATCH_S

URGENT_HEAD_START_S = 1.0
"""An urgent request overtakes those queued less than this long before it, so none starves."""


@dataclass(frozen=True, slots=True)
class PendingRequest:
    """A request to evaluate `rows` positions with one model, queued at time `since`."""

    network: str
    rows: int
    since: float
    is_urgent: bool = False

    @property
    def rank(self) -> float:
        """The request's place in the queue. Lower ranks run first."""
        return self.since - URGENT_HEAD_START_S if self.is_urgent else self.since


@dataclass(frozen=True, slots=True)
class BatchingPolicy:
    """Maximum batch size (`max_rows`) and maximum queueing delay (`max_wait_s`)."""

    max_rows: int = 2048
    max_wait_s: float = 0.002


@dataclass(frozen=True, slots=True)
class BatchPlan:
    """The server's next action.

    Attributes:
        batch: Indices of the requests to run now.
        wait_s: If `batch` is empty, the time until one is due, or None if nothing is pending.
    """

    batch: tuple[int, ...] = ()
    wait_s: float | None = None


def next_batch(
    waiting: Sequence[PendingRequest],
    searching: Mapping[str, int],
    now: float,
    rule: BatchingPolicy,
    seconds_per_row: Mapping[str, float] | None = None,
) -> BatchPlan:
    """Select the next batch from the pending requests, urgent and old ones first.

    `searching` counts, per model, the groups that may submit a request soon. If there are none, the
    batch runs immediately. Requests are never split, so an oversized request runs alone. A model
    that is listed in `seconds_per_row` gets batches of at most `SHORT_BATCH_S`.
    """
    wait_s = None
    order = sorted(range(len(waiting)), key=lambda i: waiting[i].rank)
    for network in dict.fromkeys(waiting[i].network for i in order):
        indices = [i for i in order if waiting[i].network == network]
        row_s = (seconds_per_row or {}).get(network, 0.0)
        max_rows = min(rule.max_rows, SHORT_BATCH_S / row_s if row_s > 0 else math.inf)
        batch, rows = [indices[0]], waiting[indices[0]].rows
        for i in indices[1:]:
            if rows + waiting[i].rows > max_rows:
                break
            batch.append(i)
            rows += waiting[i].rows
        full = len(batch) < len(indices) or rows >= max_rows
        remaining_s = waiting[indices[0]].rank + rule.max_wait_s - now
        if full or remaining_s <= 0 or not searching.get(network, 0):
            return BatchPlan(tuple(batch))
        wait_s = remaining_s if wait_s is None else min(wait_s, remaining_s)
    return BatchPlan(wait_s=wait_s)
