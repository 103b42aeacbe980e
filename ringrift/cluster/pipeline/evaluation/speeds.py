"""Find the nodes for which evaluation panels keep waiting.

A panel tolerates a slow member, because a missing result lengthens its test. Every stage then takes
as long as that member, although no job fails.
"""

from collections import defaultdict
from collections.abc import Sequence
from itertools import islice
from statistics import median
from typing import Final, NamedTuple

from ringrift.cluster.state.state import ClusterState
from ringrift.wire.panels import MIN_PANEL_SIZE

MIN_SLOWDOWN: Final = 4.0
"""Ordinary differences in hardware and load stay below this ratio."""
MIN_SLOW_STAGES: Final = 2
"""One stage can be late because a node compiled its kernels or downloaded a model."""
MIN_TOTAL_DELAY_S: Final = 600.0
MEMORY_MS: Final = 2 * 3_600_000
"""Older stages do not count, so a node that was left out of panels is tried again."""
MAX_SCANNED_ITEMS: Final = 100
"""The limit for each game configuration, which keeps the scan from blocking the event loop."""


class _Run(NamedTuple):
    """A completed panel task."""

    node: str
    ended_s: float
    duration_s: float
    games: int


class Delay(NamedTuple):
    """The wait for a stage's last member.

    Attributes:
        duration_s: The time that the member took for its task.
        expected_s: The time for that task at the median speed of the other members.
    """

    node: str
    delay_s: float
    duration_s: float
    expected_s: float


def find_slow_evaluators(state: ClusterState, now_ms: int) -> dict[str, list[Delay]]:
    """Return each slow node with the recent stages that it delayed."""
    by_node = defaultdict[str, list[Delay]](list)
    for runs in _group_recent_runs(state, now_ms).values():
        if len({run.node for run in runs}) >= MIN_PANEL_SIZE:
            delay = _measure_delay(runs)
            by_node[delay.node].append(delay)
    return {node: delays for node, delays in by_node.items() if _is_slow(delays)}


def _group_recent_runs(state: ClusterState, now_ms: int) -> dict[int, list[_Run]]:
    """Return the recently completed panel tasks by stage, newest first."""
    stages = defaultdict[int, list[_Run]](list)
    for config in state.configs.rows:
        for item in islice(state.work.finished("evaluation", config), MAX_SCANNED_ITEMS):
            if item.ended_at_ms is None or now_ms - item.ended_at_ms > MEMORY_MS:
                break
            task = item.panel_task
            if task is not None and item.state == "completed" and item.claim is not None:
                duration_s = (item.ended_at_ms - item.claim.at_ms) / 1000
                games = max(1, len(task.games))
                run = _Run(item.claim.node, item.ended_at_ms / 1000, duration_s, games)
                stages[task.stage].append(run)
    return stages


def _measure_delay(runs: Sequence[_Run]) -> Delay:
    last = runs[0]
    others = [run for run in runs if run.node != last.node]
    game_s = median(run.duration_s / run.games for run in others)
    return Delay(last.node, last.ended_s - others[0].ended_s, last.duration_s, last.games * game_s)


def _is_slow(delays: Sequence[Delay]) -> bool:
    """Return whether a node was slow both in several stages and overall, and cost enough time."""
    slow_stages = sum(it.duration_s >= MIN_SLOWDOWN * it.expected_s for it in delays)
    duration_s = sum(it.duration_s for it in delays)
    expected_s = sum(it.expected_s for it in delays)
    return (
        slow_stages >= MIN_SLOW_STAGES
        and duration_s >= MIN_SLOWDOWN * expected_s
        and sum(it.delay_s for it in delays) >= MIN_TOTAL_DELAY_S
    )
