"""Write and verify the summaries of saved matches."""

import math
from pathlib import Path

from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import join_names
from ringrift.ops import Reporter
from ringrift.stats.comparison import Comparison
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.results import (
    SUMMARY,
    MetricComparison,
    RatedPlayer,
    ResultsError,
    Summary,
    compare,
    list_files,
    read_folder,
    read_summary,
    summarize,
    write_summary,
)
from ringrift.wire.text import printable

_SHA256_DIGITS = 64


@as_user_error(OSError, ValueError)
def summarize_folder(
    folder: Path, anchor: str | None, anchor_elo: float, reporter: Reporter
) -> Summary:
    """Write a directory's summary, and report each pair's Elo difference.

    An `anchor` must have played. The default need not, because matches between models still have
    their differences.
    """
    if not math.isfinite(anchor_elo):
        raise UserError(f"Invalid --anchor-elo {anchor_elo}: expected a finite number")
    files = read_folder(folder)
    matches = [match for each in files.values() for match in each]
    players = {RatedPlayer.parse(it) for match in matches for it in (match.lone, match.others)}
    if anchor is not None and not any(RatedPlayer(it.config, anchor) == it for it in players):
        played = join_names(sorted({it.who for it in players if len(it.who) < _SHA256_DIGITS}))
        hint = f"Choose one of {played}" if played else "Play a match against it first"
        raise UserError(f"The anchor {anchor} has played no match in {folder}. {hint}")
    summary = summarize(files, anchor or HEURISTIC, anchor_elo)
    write_summary(folder / SUMMARY, summary)
    for pair in summary.headlines:
        difference = Comparison(pair.elo, pair.low, pair.high)
        reporter.note(f"{_shorten(pair.a)} against {_shorten(pair.b)}: {difference} Elo")
    for config, ratings in summary.ratings.items():
        if unrated := [_shorten(name) for name, it in ratings.items() if it.elo is None]:
            reporter.warn(
                f"No rating for {join_names(unrated)} in {config}, because no fixed-length match "
                f"connects them to the anchor {summary.anchor}. Play it, or choose an --anchor."
            )
    for match in summary.matches:
        if match.invalid is not None:
            reporter.warn(f"{match.file}, line {match.line}, is not rated: {match.invalid}.")
    return summary


def _shorten(player: str) -> str:
    who = RatedPlayer.parse(player).who
    return who[:12] if len(who) == _SHA256_DIGITS else who


@as_user_error(OSError, ValueError)
def verify_summaries(
    folder: Path, reporter: Reporter, *, quiet: bool
) -> dict[str, list[MetricComparison]]:
    """Report the comparison of each summary, and return the differing values by file."""
    differences: dict[str, list[MetricComparison]] = {}
    raw = {folder / name for name in read_folder(folder)}
    for path in (it for it in list_files(folder) if it.name == SUMMARY):
        stated = read_summary(path)
        files = read_folder(path.parent)
        raw -= {path.parent / name for name in files}
        metrics = compare(stated, summarize(files, stated.anchor, stated.anchor_elo))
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
