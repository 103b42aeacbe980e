"""Limit the self-play that is queued for failing game configurations. Performs no I/O."""

from collections import Counter
from collections.abc import Collection, Mapping
from collections.abc import Set as AbstractSet
from itertools import islice

from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import MAX_PENDING
from ringrift.wire.peer import SoftState

FAILED_ITEMS_BEFORE_PROBE = 3
"""Consecutive permanent failures after which a configuration is limited to one probe item."""


def count_blocked_slots(
    state: ClusterState, reports: Mapping[str, SoftState], dead: AbstractSet[str]
) -> Counter[str]:
    """Return the slots, by configuration, whose nodes are backing off from its self-play."""
    blocked = Counter[str]()
    for node, report in reports.items():
        row = state.members.rows.get(node)
        if (
            report.skipped_configs
            and row
            and row.boot_record
            and row.is_schedulable
            and node not in dead
        ):
            blocked.update(dict.fromkeys(report.skipped_configs, row.boot_record.abilities.slots))
    return blocked


def compute_queue_allowances(
    state: ClusterState, configs: Collection[str], slots: int, blocked_slots: Mapping[str, int]
) -> dict[str, int]:
    """Return how many more self-play items each failing configuration may queue.

    A configuration whose recent items all failed permanently has one probe item at a time, until
    it produces games again. A configuration that some nodes skip has one pending item for each of
    the other slots. Configurations that are not in the result are not limited.

    Args:
        state: The cluster state.
        configs: The configurations that have a share of self-play.
        slots: The slots of all schedulable nodes.
        blocked_slots: The result of `count_blocked_slots`.
    """
    # Leave part of the queue to the configurations that every node can run.
    max_pending = MAX_PENDING["selfplay"] // (len(blocked_slots) + 1)
    allowances: dict[str, int] = {}
    for config in configs:
        pending = state.work.count("pending", "selfplay", config)
        if _needs_probe(state, config):
            is_probing = pending or state.work.count("claimed", "selfplay", config)
            allowances[config] = 0 if is_probing else 1
        elif config in blocked_slots:
            limit = max(1, min(slots - blocked_slots[config], max_pending))
            allowances[config] = max(0, limit - pending)
    return allowances


def _needs_probe(state: ClusterState, config: str) -> bool:
    """Return whether the latest items failed permanently and no games have arrived since."""
    ended = (item for item in state.work.finished("selfplay", config) if item.state != "cancelled")
    latest = list(islice(ended, FAILED_ITEMS_BEFORE_PROBE))
    if [item.state for item in latest] != ["failed"] * FAILED_ITEMS_BEFORE_PROBE:
        return False
    newest = next(state.shards.newest_first(config, archive=False), None)
    return newest is None or newest.at_ms <= (latest[0].ended_at_ms or 0)
