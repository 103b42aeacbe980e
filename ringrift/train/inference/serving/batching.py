"""Pure batching policy for the inference server."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class PendingRequest:
    """A request to evaluate `rows` positions with one model, queued at time `since`."""

    network: str
    rows: int
    since: float


@dataclass(frozen=True, slots=True)
class BatchingPolicy:
    """Maximum batch size (`most_rows`) and maximum queueing delay (`patience_s`)."""

    most_rows: int = 2048
    patience_s: float = 0.002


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
) -> BatchPlan:
    """Select the next batch from the pending requests, oldest first.

    `searching` counts, per model, the groups that may submit a request soon. If there are none, the
    batch runs immediately. Requests are never split, so an oversized request runs alone.
    """
    wait_s = None
    for network in dict.fromkeys(request.network for request in waiting):
        indices = [i for i, request in enumerate(waiting) if request.network == network]
        batch, rows = [indices[0]], waiting[indices[0]].rows
        for i in indices[1:]:
            if rows + waiting[i].rows > rule.most_rows:
                break
            batch.append(i)
            rows += waiting[i].rows
        full = len(batch) < len(indices) or rows >= rule.most_rows
        remaining_s = waiting[indices[0]].since + rule.patience_s - now
        if full or remaining_s <= 0 or not searching.get(network, 0):
            return BatchPlan(tuple(batch))
        wait_s = remaining_s if wait_s is None else min(wait_s, remaining_s)
    return BatchPlan(wait_s=wait_s)
