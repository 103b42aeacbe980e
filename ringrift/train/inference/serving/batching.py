"""Decides which of the waiting positions are judged together, and when. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class PendingRequest:
    """Positions that were handed in together, at the time `since`, for one network."""

    network: str
    rows: int
    since: float


@dataclass(frozen=True, slots=True)
class BatchingPolicy:
    """A batch is as large as it may be, or leaves when one has waited for so long."""

    most_rows: int = 2048
    patience_s: float = 0.002


@dataclass(frozen=True, slots=True)
class BatchPlan:
    """`batch` has the places of those to be judged now, together.

    If it is empty, there will be one in `wait_s`, None as long as nobody else hands in.
    """

    batch: tuple[int, ...] = ()
    wait_s: float | None = None


def next_batch(
    waiting: Sequence[PendingRequest],
    searching: Mapping[str, int],
    now: float,
    rule: BatchingPolicy,
) -> BatchPlan:
    """The next batch of those that wait, oldest first.

    `searching` counts, by network, who may hand in more before long: when there is nobody, nothing
    is gained by waiting. Positions that were handed in together stay together, so that one that is
    larger than a batch may be goes alone.
    """
    wait_s = None
    for network in dict.fromkeys(each.network for each in waiting):
        places = [i for i, each in enumerate(waiting) if each.network == network]
        batch, rows = [places[0]], waiting[places[0]].rows
        for i in places[1:]:
            if rows + waiting[i].rows > rule.most_rows:
                break
            batch.append(i)
            rows += waiting[i].rows
        full = len(batch) < len(places) or rows >= rule.most_rows
        left_s = waiting[places[0]].since + rule.patience_s - now
        if full or left_s <= 0 or not searching.get(network, 0):
            return BatchPlan(tuple(batch))
        wait_s = left_s if wait_s is None else min(wait_s, left_s)
    return BatchPlan(wait_s=wait_s)
