"""Save the results of matches, and verify the summaries that were computed from them."""

from pathlib import Path

from ringrift.base.errors import UserError, as_user_error
from ringrift.build import PACKAGE, source_commit
from ringrift.ops import Reporter
from ringrift.ops.match_runner import MatchPlan
from ringrift.train.games.player import match_settings
from ringrift.train.stats.results import (
    SUMMARY,
    MetricComparison,
    RatedPlayer,
    ResultsError,
    append_raw,
    build_raw_match,
    compare,
    prepare_for_append,
    read_folder,
    read_summary,
    search_hash,
    summarise,
)
from ringrift.wire.job import EvaluationDone
from ringrift.wire.text import printable


def require_writable(out: Path) -> None:
    """Raise `UserError` unless results can be saved in the directory `out`."""
    try:
        prepare_for_append(out / "matches.jsonl")
    except ResultsError as error:
        raise UserError(f"--out: {error}") from error
    except OSError as error:
        raise UserError(f"--out: cannot write to {out} ({error.strerror}).") from error


def save_result(out: Path, plan: MatchPlan, result: EvaluationDone) -> None:
    """Append the raw result to `out`/matches.jsonl; raises ResultsError or OSError."""
    search = match_settings(plan.simulations)
    key = search_hash(search)
    lone = RatedPlayer(plan.config, plan.candidate.sha256, key)
    if isinstance(plan.opponent, str):
        others = RatedPlayer(plan.config, plan.opponent)
    else:
        others = RatedPlayer(plan.config, plan.opponent.sha256, key)
    if plan.reverse:
        lone, others = others, lone
    judge = None if plan.judge is None else plan.judge.sha256
    commit = source_commit(PACKAGE) or "unknown"
    raw = build_raw_match(
        result, lone, others, {key: search}, seed=plan.seed, judge=judge, commit=commit
    )
    append_raw(out / "matches.jsonl", raw)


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
