"""Choose the games that other members replay, and identify the members that lied.

An *audit* replays a sample before every verdict. Any difference disputes the evidence but accuses
no one, because different hardware plays different games.

An *investigation* replays the games of a member whose score is an outlier. Honest differences go
both ways, so only differences that are consistently in one direction count against a member.
"""

import math
import random
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median
from typing import Final

from ringrift.stats.panel.evidence import (
    collect_claims,
    count_assumed_liars,
    iter_results,
    list_counted,
)
from ringrift.stats.panel.verdict import compute_win_rate, pool_match
from ringrift.stats.sequential import SequentialTest, compute_evidence_per_win
from ringrift.wire.panels import MAX_TASK_GAMES, Evidence, Stage, Task, Terms

MIN_AUDIT_RATE, MAX_AUDIT_RATE = 0.25, 0.6
MAX_SECONDARY_AUDIT_GAMES: Final = 20
"""The limit for losses and baseline matches, on which the false-promotion bound does not rest."""
MAX_INVESTIGATED_GAMES: Final = 128
OUTLIER_STANDARD_ERRORS: Final = 3.5
HONEST_BIAS: Final = 0.03
"""The systematic difference in win rate that different hardware may cause, about 20 Elo."""
FALSE_ALARM_RATE: Final = 1e-3
"""An upper bound on the probability that one auditor's replays incriminate an honest member."""
_STAKE: Final = 0.8


@dataclass(frozen=True, slots=True)
class Finding:
    """Evidence that a member misreported its games.

    Attributes:
        member: The member's position in the panel.
        auditors: The positions of the members whose replays contradict it.
        games: The number of games that each of them replayed.
        claimed_wins: The candidate's wins in those games, according to the member.
        replayed_wins: The candidate's wins according to each auditor.
    """

    member: int
    auditors: tuple[int, ...]
    games: int
    claimed_wins: int
    replayed_wins: tuple[int, ...]


def find_owner(terms: Terms, game: int) -> int:
    """Return the position of the member whose openings include a game."""
    return game // terms.seats % len(terms.members)


def plan_audit(
    evidence: Evidence, stages: Sequence[Stage], rng: random.Random, *, wins: bool
) -> list[Task]:
    """Assign a random sample of the reported wins, or else of the losses, to other members.

    Only false wins can cause a promotion, and only false losses can prevent one.
    """
    terms = evidence.terms
    members = range(len(terms.members))
    pair = rng.sample(members, 2)
    tasks: list[Task] = []
    for opponent, claims in collect_claims(terms, stages).items():
        games = [game for game, won in claims.items() if won == wins]
        is_primary = wins and opponent == terms.champion
        limit = len(games) if is_primary else MAX_SECONDARY_AUDIT_GAMES
        size = min(limit, math.ceil(_choose_audit_rate(evidence, opponent) * len(games)))
        # Two auditors start fewer jobs, but the error bound needs more if a liar has accomplices.
        needs_all = is_primary and (count_assumed_liars(terms) > 1 or size > MAX_TASK_GAMES)
        auditors = members if needs_all else pair
        assigned = defaultdict[int, list[int]](list)
        for game in sorted(rng.sample(games, size)):
            others = [member for member in auditors if member != find_owner(terms, game)]
            assigned[rng.choice(others)].append(game)
        for member, its in assigned.items():
            # A member's report must fit into one event. That limit is reached only in tests of over
            # 13,000 games, whose small gains need less than half of the usual audit rate.
            replay = its if len(its) <= MAX_TASK_GAMES else sorted(rng.sample(its, MAX_TASK_GAMES))
            tasks.append(Task(member, opponent, replay=tuple(replay)))
    return tasks


def _choose_audit_rate(evidence: Evidence, opponent: str) -> float:
    """Return the rate at which falsifying a game does not pay.

    A false win multiplies the likelihood ratio by exp(step). If an honest member replays it with
    probability 1 - exp(-step), the ratio's expected value, and so the error bound, is unchanged.
    The step is that of 50 Elo: the sequential test's largest alternative, and about the gap between
    the fixed-length test's margin and the weaker models that it must keep out.
    """
    terms, match = evidence.terms, pool_match(evidence, opponent)
    rate = MIN_AUDIT_RATE
    if opponent == terms.champion and match is not None:
        rate = max(
            rate, -math.expm1(-compute_evidence_per_win(match.histogram, SequentialTest().elo))
        )
    accomplices = (count_assumed_liars(terms) - 1) / (len(terms.members) - 1)
    return min(MAX_AUDIT_RATE, rate / (1 - accomplices))


def plan_investigation(
    evidence: Evidence, stages: Sequence[Stage], active: Sequence[int], rng: random.Random
) -> list[Task]:
    """Assign the games of each outlier to enough `active` members to outvote its accomplices."""
    terms, tasks = evidence.terms, list[Task]()
    for suspect, opponent in _find_outliers(evidence).items():
        games = _list_own_games(terms, stages, suspect, opponent)
        if not games:
            continue
        replay = tuple(sorted(rng.sample(games, min(len(games), MAX_INVESTIGATED_GAMES))))
        others = [member for member in active if member != suspect]
        auditors = rng.sample(others, min(len(others), 2 * count_assumed_liars(terms)))
        tasks += [Task(auditor, opponent, replay=replay) for auditor in auditors]
    return tasks


def _list_own_games(terms: Terms, stages: Sequence[Stage], member: int, opponent: str) -> list[int]:
    """Return the games that a member reported itself, without those of its predecessors."""
    claims = collect_claims(terms, stages[terms.members[member].first_stage or 0 :])
    return [game for game in claims.get(opponent, ()) if find_owner(terms, game) == member]


def _find_outliers(evidence: Evidence) -> dict[int, str]:
    """Return up to f members whose score is far from the median, each with the opponent."""
    deviations: list[tuple[float, int, str]] = []
    for totals in evidence.matches:
        counted = list_counted(evidence, totals.opponent)
        others = [compute_win_rate(other) for other in counted if other != totals]
        if totals in counted and others:
            own, usual = compute_win_rate(totals), median(others)
            mean, games = (own + usual) / 2, sum(totals.histogram) * evidence.terms.seats
            if abs(own - usual) > OUTLIER_STANDARD_ERRORS * math.sqrt(mean * (1 - mean) / games):
                deviations.append((abs(own - usual) * games**0.5, totals.member, totals.opponent))
    outliers: dict[int, str] = {}
    for _, member, opponent in sorted(deviations, reverse=True):
        if len(outliers) < count_assumed_liars(evidence.terms):
            outliers.setdefault(member, opponent)
    return outliers


def list_findings(terms: Terms, stages: Sequence[Stage]) -> list[Finding]:
    """Return the members that more auditors contradict than can be lying."""
    replays = list(iter_results(stages, "investigation"))
    claims = collect_claims(terms, stages) if replays else {}
    accusers = defaultdict[tuple[int, int, int], dict[int, int]](dict)
    for task, result in replays:
        claimed = [claims[task.opponent][game] for game in task.replay]
        differences = [
            won - int(replayed) for won, replayed in zip(claimed, result.wins, strict=True)
        ]
        owner = find_owner(terms, task.replay[0])
        is_own = task.replay[0] in _list_own_games(terms, stages, owner, task.opponent)
        if is_own and _is_biased(differences):
            key = owner, len(claimed), sum(claimed)
            accusers[key][task.member] = result.wins.count("1")
    return [
        Finding(member, tuple(wins), games, claimed_wins, tuple(wins.values()))
        for (member, games, claimed_wins), wins in accusers.items()
        if len(wins) > count_assumed_liars(terms)
    ]


def _is_biased(differences: Sequence[int]) -> bool:
    """Test by betting whether the mean difference exceeds `HONEST_BIAS` in either direction."""
    return any(
        sum(math.log(1 + _STAKE * (sign * difference - HONEST_BIAS)) for difference in differences)
        >= math.log(2 / FALSE_ALARM_RATE)
        for sign in (1, -1)
    )
