"""Summarize the agreed stages of a panel as evidence."""

from collections.abc import Iterable, Iterator, Sequence
from operator import add

from ringrift.stats.scores import build_histogram
from ringrift.wire.panels import (
    Evidence,
    MatchTotals,
    Stage,
    StageKind,
    Task,
    TaskResult,
    Terms,
    count_tolerated_faults,
)


def count_assumed_liars(terms: Terms) -> int:
    """Return how many lying members the statistics allow for.

    Three members cannot finish without all three, but one liar among them cannot force a promotion.
    """
    return max(1, count_tolerated_faults(len(terms.members)))


def iter_results(stages: Iterable[Stage], kind: StageKind) -> Iterator[tuple[Task, TaskResult]]:
    """Yield the completed tasks of all stages of one kind."""
    for stage in stages:
        if stage.kind == kind:
            for task, result in zip(stage.tasks, stage.results, strict=True):
                if result is not None:
                    yield task, result


def collect_claims(terms: Terms, stages: Iterable[Stage]) -> dict[str, dict[int, bool]]:
    """Return whether the candidate reportedly won each game, by opponent and game number."""
    claims: dict[str, dict[int, bool]] = {}
    for task, result in iter_results(stages, "match"):
        games = zip(task.list_games(terms), result.wins, strict=True)
        claims.setdefault(task.opponent, {}).update((game, won == "1") for game, won in games)
    return claims


def collect_evidence(
    terms: Terms, stages: Sequence[Stage], excluded: Iterable[int] = ()
) -> Evidence:
    """Sum a panel's results, and check them against its audits.

    Args:
        terms: The panel's terms.
        stages: The agreed stages, in order.
        excluded: The positions of the members whose results are discarded.
    """
    totals: dict[tuple[str, int], MatchTotals] = {}
    for task, result in iter_results(stages, "match"):
        key = task.opponent, task.member
        totals[key] = _add_result(totals.get(key), task, result, terms.seats)
    excluded = tuple(sorted(excluded))
    # A member could otherwise bias the test by withholding its unfavorable results.
    is_incomplete = any(None in stage.results for stage in stages if stage.kind != "investigation")
    replays = [*iter_results(stages, "audit"), *iter_results(stages, "investigation")]
    return Evidence(
        terms=terms,
        matches=tuple(totals[key] for key in sorted(totals)),
        excluded=excluded,
        replayed=sum(len(result.wins) for _, result in replays),
        disputed=bool(excluded) or is_incomplete or _has_contradiction(terms, stages),
    )


def _add_result(
    before: MatchTotals | None, task: Task, result: TaskResult, seats: int
) -> MatchTotals:
    histogram = build_histogram(result.count_block_wins(seats), seats)
    return MatchTotals(
        member=task.member,
        opponent=task.opponent,
        histogram=histogram
        if before is None
        else tuple(map(add, before.histogram, histogram, strict=False)),
        distinct_openings=result.distinct_openings + (before.distinct_openings if before else 0),
        distinct_games=result.distinct_games + (before.distinct_games if before else 0),
    )


def _has_contradiction(terms: Terms, stages: Sequence[Stage]) -> bool:
    audits = list(iter_results(stages, "audit"))
    claims = collect_claims(terms, stages) if audits else {}
    return any(
        claims[task.opponent][game] != (won == "1")
        for task, result in audits
        for game, won in zip(task.replay, result.wins, strict=True)
    )


def list_counted(evidence: Evidence, opponent: str | None) -> list[MatchTotals]:
    """Return the totals against an opponent, without those of excluded members."""
    return [
        totals
        for totals in evidence.matches
        if totals.opponent == opponent and totals.member not in evidence.excluded
    ]
