"""Confirm a sequential test without the node whose results favor the candidate most.

The lowest of the leave-one-out ratios is at most the ratio without any particular node. The test's
error bound therefore holds if one node lies, whichever it is. A node that hides wins can still
prevent a promotion, because the ordinary test on all results comes first.
"""

from collections.abc import Sequence
from dataclasses import replace

from ringrift.train.stats.promotion import SequentialResult, SequentialTest, run_sequential_test
from ringrift.train.stats.scores import Histogram


def run_confirmation(
    histograms: Sequence[Histogram], seats: int, test: SequentialTest
) -> SequentialResult:
    """Run a test once without each node's histogram, and return the least favorable result.

    Args:
        histograms: One histogram for each node that played.
        seats: The number of players.
        test: The test to run. It is analyzed after every block, because the nodes' shares do not
            end at its scheduled analyses.
    """
    test = replace(test, every=1)
    empty = (0,) * (seats + 1)
    total = [sum(column) for column in zip(empty, *histograms, strict=True)]
    results = [
        run_sequential_test(tuple(a - b for a, b in zip(total, omitted, strict=True)), test)
        for omitted in histograms or [empty]
    ]
    order = {"rejected": 0, "continue": 1, "accepted": 2}
    return min(results, key=lambda result: (order[result.verdict], result.ratio))
