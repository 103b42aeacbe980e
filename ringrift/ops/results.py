"""Verify the summaries that were computed from the results of matches."""

from pathlib import Path

from ringrift.base.errors import as_user_error
from ringrift.ops import Reporter
from ringrift.stats.results import (
    SUMMARY,
    MetricComparison,
    ResultsError,
    compare,
    read_folder,
    read_summary,
    summarise,
)
from ringrift.wire.text import printable


@as_user_error(OSError, ValueError)
def verify_summaries(
    folder: Path, reporter: Reporter, *, quiet: bool
) -> dict[str, list[MetricComparison]]:
    """Report the comparison of each summary, and return the differing values by file."""
    differences: dict[str, list[MetricComparison]] = {}
    raw = {folder / name for name in read_folder(folder)}
    for path in sorted(folder.rglob(SUMMARY)):
        stated = read_summary(path)
        files = read_folder(path.parent)
        raw -= {path.parent / name for name in files}
        metrics = compare(stated, summarise(files, stated.anchor, stated.anchor_elo))
        mismatches = differences[str(path)] = [metric for metric in metrics if not metric.equal]
        for metric in mismatches if quiet else metrics:
            if metric.equal:
                line = f"equal    {metric.path} = {metric.stated}"
            else:
                line = f"differs  {metric.path}: stated {metric.stated}, computed {metric.computed}"
            reporter.info(printable(line))
        equal = len(metrics) - len(mismatches)
        reporter.info(printable(f"{path}: {equal} values equal, {len(mismatches)} differ"))
    for path in sorted(raw):
        raise ResultsError(f"{path} has no {SUMMARY} in its own or a parent directory.")
    return differences
