"""Report a node for which evaluation panels keep waiting."""

from collections.abc import Iterator

from ringrift.base.format import format_duration
from ringrift.cluster.pipeline.evaluation.speeds import MIN_SLOWDOWN, find_slow_evaluators
from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield a problem for each evaluator that has recently delayed several stages."""
    slow = find_slow_evaluators(scan.state, scan.observed.now_ms)
    for node, delays in sorted(slow.items()):
        row = scan.state.members.rows.get(node)
        if row is None or not row.is_schedulable:
            continue
        if row.boot_record is not None and "evaluation" in row.boot_record.abilities.kinds:
            total_s = sum(delay.delay_s for delay in delays)
            yield kinds.SLOW_EVALUATOR.build(
                f"it played at least {MIN_SLOWDOWN:g} times slower than the other members, and "
                f"delayed {len(delays)} recent stages by {format_duration(total_s)} in total",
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
