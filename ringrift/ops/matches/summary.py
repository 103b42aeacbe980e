"""Compute and format a match's score, and the verdict on an opponent."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ringrift.base.config_names import count_players
from ringrift.base.format import plural
from ringrift.ops.matches.plan import MatchPart, MatchPlan
from ringrift.stats.comparison import (
    Comparison,
    Verdict,
    estimate_difference,
    find_sequential_stop,
)
from ringrift.stats.rating import Difference
from ringrift.stats.scores import Histogram, build_histogram, confidence_interval
from ringrift.wire.job import format_victory
from ringrift.wire.match_details import MatchDetails, MoveTimes


@dataclass(frozen=True, slots=True)
class Score:
    """The model's score with its 95% bounds or, in a `reverse` match, the opponent's score.

    Attributes:
        histogram: The number of openings, by that player's wins.
        wins_by_seat: Its wins in each seat. Like `wins_by_victory` and `losses_by_victory`, this is
            None if an earlier release played some of the games.
        move_ms: The model's mean time per move in this invocation, and likewise
            `opponent_move_ms`. None if all games had been saved.
        rejected_replies: The unusable replies of a server in this invocation.
    """

    model: str
    opponent: str
    reverse: bool
    score: float
    low: float
    high: float
    games: int
    distinct_openings: int
    distinct_games: int
    core_seconds: float
    histogram: Histogram
    wins_by_seat: tuple[int, ...] | None
    wins_by_victory: dict[str, int] | None
    losses_by_victory: dict[str, int] | None
    move_ms: float | None
    opponent_move_ms: float | None
    rejected_replies: int


@dataclass(frozen=True, slots=True)
class OpponentVerdict:
    """The model's Elo lead over one opponent, with its 95% bounds.

    Attributes:
        verdict: What the interval shows.
        sequential: Whether a sequential test `accepted` or `rejected` its gain, or is `undecided`.
    """

    opponent: str
    elo: float
    low: float
    high: float
    verdict: Verdict
    sequential: str | None


@dataclass(frozen=True, slots=True)
class Outcome:
    """The results of one opponent's matches, with one score for each seating."""

    scores: list[Score]
    difference: Difference
    verdict: OpponentVerdict


def find_stop(plan: MatchPlan, parts: Sequence[MatchPart]) -> tuple[int, bool] | None:
    """Return the openings that decide a sequential test, and whether it accepts the gain.

    Only the openings before the first gap count, so the number of cores does not matter.
    """
    if plan.sequential_elo is None:
        return None
    blocks: list[int] = []
    for part in sorted(parts, key=lambda part: part.result.first_opening):
        if part.result.first_opening == len(blocks):
            blocks += part.result.blocks
    return find_sequential_stop(blocks, count_players(plan.config), plan.sequential_elo)


def compute_score(
    plan: MatchPlan, parts: Sequence[MatchPart], details: Sequence[MatchDetails]
) -> Score:
    """Score the parts in opening order, up to the end of a sequential test."""
    parts = sorted(parts, key=lambda part: part.result.first_opening)
    counted = slice((find_stop(plan, parts) or (None,))[0])
    results = [part.result for part in parts]
    blocks = [wins for result in results for wins in result.blocks][counted]
    openings = [key for result in results for key in result.openings][counted]
    finals = [games for result in results for games in result.finals][counted]
    endings = [games for part in parts for games in part.endings][counted]
    seats = results[0].rotations
    games = [(seat, ending) for block in endings for seat, ending in enumerate(block, 1)]
    won = [ending for seat, ending in games if ending.winner == seat]
    lost = [ending for seat, ending in games if ending.winner != seat]
    wins_by_seat = Counter(ending.winner for ending in won)
    is_known = all(part.endings for part in parts)
    histogram = build_histogram(blocks, seats)
    score, low, high = confidence_interval(histogram)
    return Score(
        model=plan.candidate.sha256,
        opponent=plan.opponent_name,
        reverse=plan.reverse,
        score=float(score),
        low=float(low),
        high=float(high),
        games=len(blocks) * seats,
        distinct_openings=len(set(openings)),
        distinct_games=len({final for block in finals for final in block}),
        core_seconds=sum(result.seconds for result in results),
        histogram=histogram,
        wins_by_seat=tuple(wins_by_seat[seat + 1] for seat in range(seats)) if is_known else None,
        wins_by_victory=dict(Counter(it.victory for it in won).most_common()) if is_known else None,
        losses_by_victory=(
            dict(Counter(it.victory for it in lost).most_common()) if is_known else None
        ),
        move_ms=_average_ms([each.candidate for each in details]),
        opponent_move_ms=_average_ms([each.opponent for each in details]),
        rejected_replies=sum(each.rejected for each in details),
    )


def _average_ms(times: Sequence[MoveTimes]) -> float | None:
    moves = sum(each.moves for each in times)
    return 1000 * sum(each.seconds for each in times) / moves if moves else None


def build_outcome(plan: MatchPlan, scores: list[Score], stop: tuple[int, bool] | None) -> Outcome:
    """Combine the seatings of `plan`. `stop` is the result of `find_stop`."""
    difference = estimate_difference(*(score.histogram for score in scores))
    interval = Comparison(difference.elo, difference.low, difference.high)
    sequential = None
    if plan.sequential_elo is not None:
        sequential = "undecided" if stop is None else "accepted" if stop[1] else "rejected"
    verdict = OpponentVerdict(
        plan.opponent_name, interval.elo, interval.low, interval.high, interval.verdict, sequential
    )
    return Outcome(scores, difference, verdict)


def format_score(score: Score, name: str) -> str:
    model = score.model[:12]
    pairing = f"{name} alone against {model}" if score.reverse else f"{model} against {name}"
    return (
        f"{pairing}: {score.score:.1%} [{score.low:.1%}, {score.high:.1%}] of {score.games} "
        f"games, {score.distinct_openings} distinct openings, {score.distinct_games} distinct "
        f"games, {score.core_seconds:.0f} core seconds"
    )


def format_outcome(plan: MatchPlan, outcome: Outcome, name: str) -> list[str]:
    """Return each score with its reasons, and then the verdict."""
    lines: list[str] = []
    for score in outcome.scores:
        lines += [format_score(score, name), *(f"  {it}" for it in _list_reasons(score))]
    verdict = outcome.verdict
    elo = f"{Comparison(verdict.elo, verdict.low, verdict.high)} Elo"
    if verdict.sequential is None:
        text = {
            "better": f"stronger than {name}",
            "worse": f"weaker than {name}",
            "inconclusive": f"no difference from {name} shown",
        }[verdict.verdict]
        return [*lines, f"Verdict: {text}, {elo}"]
    gain = f"{plan.sequential_elo:g} Elo"
    text = {
        "accepted": f"stronger than {name}",
        "rejected": f"not {gain} stronger than {name}",
        "undecided": f"undecided against {name}; raise --openings",
    }[verdict.sequential]
    games = plural(outcome.scores[0].games, "game")
    return [*lines, f"Verdict of the sequential test after {games}: {text}. Estimate: {elo}"]


def _list_reasons(score: Score) -> list[str]:
    lines: list[str] = []
    if score.wins_by_seat is None:
        lines.append("By seat and victory type: unknown, because an earlier release saved games")
    else:
        games = score.games // len(score.wins_by_seat)
        seats = (f"seat {n} {wins / games:.0%}" for n, wins in enumerate(score.wins_by_seat, 1))
        lines.append(f"Wins by seat: {', '.join(seats)}")
        lines.append(f"Won by: {_format_counts(score.wins_by_victory)}")
        lines.append(f"Lost by: {_format_counts(score.losses_by_victory)}")
    if score.move_ms is not None and score.opponent_move_ms is not None:
        times = (score.move_ms, score.opponent_move_ms)
        lone, others = times[::-1] if score.reverse else times
        lines.append(f"Time per move: {lone:,.2f} ms against {others:,.2f} ms")
    return lines


def _format_counts(counts: Mapping[str, int] | None) -> str:
    parts = (f"{format_victory(name)} {count:,}" for name, count in (counts or {}).items())
    return ", ".join(parts) or "none"
