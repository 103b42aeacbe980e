"""Pure functions that select the snapshots to delete and the objects to verify next."""

from bisect import bisect_right
from collections.abc import Mapping

from ringrift.node.data.backup.snapshots import SnapshotId

KEEP_LATEST = 6
KEEP_DAYS = 30
DAY_S = 86_400
MAX_VERIFIED_OBJECTS = 256


def select_expired_snapshots(times: Mapping[SnapshotId, float]) -> list[SnapshotId]:
    """Return one cluster's expired snapshots.

    The six latest snapshots are kept, as is the last snapshot from each of the 30 most recent days
    that have a snapshot.
    """
    ordered = sorted(times)
    daily = {times[key] // DAY_S: key for key in ordered}
    kept = {*ordered[-KEEP_LATEST:], *(daily[day] for day in sorted(daily)[-KEEP_DAYS:])}
    return [key for key in ordered if key not in kept]


def select_verification_batch(
    sizes: Mapping[str, int], cursor: str, budget_bytes: int
) -> list[str]:
    """Return the object names that follow `cursor`, wrapping around, until the budget is spent.

    The last object may exceed the budget, so large objects are verified too.
    """
    names = sorted(sizes)
    start = bisect_right(names, cursor)
    batch: list[str] = []
    for name in (names[start:] + names[:start])[:MAX_VERIFIED_OBJECTS]:
        if budget_bytes <= 0:
            break
        batch.append(name)
        budget_bytes -= sizes[name]
    return batch
