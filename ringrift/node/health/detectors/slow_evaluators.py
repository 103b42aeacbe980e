"""Report a node for which evaluation panels keep waiting.

A panel tolerates a slow member, because a missing result lengthens its test. Every stage then takes
as long as that member, although no job fails.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from ringrift.base.format import format_duration
from ringrift.node.health.scan import Scan
from ringrift.wire.panels import MIN_PANEL_SIZE, MIN_STRAGGLER_TIMEOUT_S
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView

MIN_SLOWDOWN: Final = 4.0
"""Ordinary differences in hardware and load stay below this ratio."""
MIN_DELAYED_STAGES: Final = 2
"""One stage can be late because a node compiled its kernels or downloaded a model."""
MEMORY_S: Final = 2 * 3600.0
MAX_SCANNED_ITEMS: Final = 100
"""The limit for each game configuration, which keeps the scan from blocking the event loop."""


class _Run(NamedTuple):
    """A completed panel task."""

    node: str
    ended_s: float
    game_s: float


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield a problem for each evaluator that has recently delayed several stages."""
    delays_s = defaultdict[str, list[float]](list)
    for runs in _group_recent_runs(scan).values():
        if (found := _find_delay(runs)) is not None:
            node, delay_s = found
            delays_s[node].append(delay_s)
    for node, delays in sorted(delays_s.items()):
        row = scan.state.members.rows.get(node)
        if len(delays) < MIN_DELAYED_STAGES or row is None or not row.is_schedulable:
            continue
        if row.boot_record is not None and "evaluation" in row.boot_record.abilities.kinds:
            yield kinds.SLOW_EVALUATOR.build(
                f"it played at least {MIN_SLOWDOWN:g} times slower than the other members, and "
                f"delayed {len(delays)} recent stages by {format_duration(sum(delays))} in total",
                node,
                scan.names[node],
                fix=(
                    FixStep(text="Check its load and hardware", command=("doctor",), node=node),
                    FixStep(
                        text="Or add a faster evaluator, and remove evaluation from this "
                        "node's worker.kinds setting"
                    ),
                ),
            )


def _group_recent_runs(scan: Scan) -> dict[int, list[_Run]]:
    """Return the recently completed panel tasks by stage, newest first."""
    stages = defaultdict[int, list[_Run]](list)
    for config in scan.state.configs.rows:
        for item in islice(scan.state.work.finished("evaluation", config), MAX_SCANNED_ITEMS):
            if item.ended_at_ms is None or (scan.observed.age_s(item.ended_at_ms) or 0) > MEMORY_S:
                break
            task = item.panel_task
            if task is not None and item.state == "completed" and item.claim is not None:
                duration_s = (item.ended_at_ms - item.claim.at_ms) / 1000
                game_s = duration_s / max(1, len(task.games))
                stages[task.stage].append(_Run(item.claim.node, item.ended_at_ms / 1000, game_s))
    return stages


def _find_delay(runs: Sequence[_Run]) -> tuple[str, float] | None:
    """Return a stage's last member and the delay in seconds, if its low speed caused the delay."""
    if len({run.node for run in runs}) < MIN_PANEL_SIZE:
        return None
    last = runs[0]
    others = [run for run in runs if run.node != last.node]
    delay_s = last.ended_s - others[0].ended_s
    is_slow = last.game_s >= MIN_SLOWDOWN * max(run.game_s for run in others)
    return (last.node, delay_s) if is_slow and delay_s >= MIN_STRAGGLER_TIMEOUT_S else None
