"""Run the real panel statistics against simulated games and colluding liars."""

import random
from dataclasses import dataclass

from ringrift.stats.panel.audits import find_owner, list_findings
from ringrift.stats.panel.evidence import collect_claims, collect_evidence
from ringrift.stats.panel.plan import list_active_members, plan_stage
from ringrift.stats.panel.verdict import assess_evidence
from ringrift.stats.promotion import HEURISTIC, RANDOM, expected_win_rate
from ringrift.stats.sequential import SMALL_GAIN_TEST
from ringrift.wire.job import SERVED_SEED_PREFIX
from ringrift.wire.panels import (
    MAX_STAGES,
    Evidence,
    PanelMember,
    Stage,
    Task,
    TaskResult,
    Terms,
    compute_quorum,
)
from ringrift.wire.signing import SigningKey

CANDIDATE, CHAMPION = "c" * 64, "d" * 64
KEYS = [SigningKey(bytes([member])) for member in range(13)]


def make_terms(size: int, config: str = "hex8_2p", *, served: bool = False) -> Terms:
    seats = int(config[-2])
    return Terms(
        config=config,
        candidate=CANDIDATE,
        champion=CHAMPION,
        seed=(SERVED_SEED_PREFIX if served else "").ljust(32, "0"),
        members=tuple(PanelMember(node=f"n{m}", key=KEYS[m].public_key) for m in range(size)),
        champion_baseline=(0,) * seats + (20,),
    )


@dataclass(frozen=True)
class Attack:
    """A strategy that all liars share.

    Attributes:
        helps: Whether they want the candidate promoted.
        flip_rate: The fraction of unwanted results that they falsify.
        withholds: Whether they withhold tasks that went badly for them.
        frames: Whether they contradict honest members when they audit them.
    """

    helps: bool
    flip_rate: float
    withholds: bool = False
    frames: bool = False


def list_attacks(*, helps: bool) -> list[Attack]:
    flips = [Attack(helps, rate) for rate in (0.03, 0.1, 0.25, 0.5, 1.0)]
    framing = [Attack(helps, rate, frames=True) for rate in (0.0, 0.25, 1.0)]
    return [*flips, *framing, Attack(helps, 0.0, withholds=True)]


@dataclass
class TrialResult:
    promoted: bool
    evidence: Evidence
    stages: list[Stage]
    accused: set[int]

    @property
    def games(self) -> int:
        return sum(len(it.wins) for stage in self.stages for it in stage.results if it)


class Trial:
    """One candidate that is `elo` stronger than the champion.

    With `mixed` backends, every member has its own, and plays the reference game one time in ten.
    """

    def __init__(
        self, seed, terms, elo, liars=0, attack=None, *, mixed=False, test=SMALL_GAIN_TEST
    ):
        self.test = test
        self.rng, self.terms, self.attack, self.mixed = random.Random(seed), terms, attack, mixed
        self.liars = set(self.rng.sample(range(len(terms.members)), liars))
        champion_rate = expected_win_rate(elo, terms.seats)
        self.rates = {CHAMPION: champion_rate, HEURISTIC: 0.9, RANDOM: 0.99}
        self.reference: dict[tuple[str, int], bool] = {}
        self.stages: list[Stage] = []

    def run(self) -> TrialResult:
        accused, quorum = set(), compute_quorum(len(self.terms.members))
        while True:
            evidence = collect_evidence(self.terms, self.stages, accused)
            plan = plan_stage(evidence, self.stages, self.rng, self.test)
            if plan is None or len(list_active_members(evidence, self.stages)) < quorum:
                decision = assess_evidence(evidence, self.test).decision
                promoted = plan is None and decision == "promoted"
                return TrialResult(promoted, evidence, self.stages, accused)
            if len(self.stages) == MAX_STAGES:
                return TrialResult(False, evidence, self.stages, accused)
            self.stages.append(Stage(*plan, tuple(map(self._report, plan.tasks))))
            if plan.kind == "investigation":
                accused |= {finding.member for finding in list_findings(self.terms, self.stages)}

    def _play(self, opponent: str, game: int) -> bool:
        won = self.rng.random() < self.rates[opponent]
        reference = self.reference.setdefault((opponent, game), won)
        return won if self.mixed and self.rng.random() < 0.9 else reference

    def _report(self, task: Task) -> TaskResult | None:
        wins = [self._play(task.opponent, game) for game in task.list_games(self.terms)]
        if task.member in self.liars:
            attack = self.attack
            if task.replay:
                wins = self._falsify_replay(task, wins)
            elif attack.withholds and (sum(wins) * self.terms.seats < len(wins)) == attack.helps:
                return None
            else:
                wins = [attack.helps if self.rng.random() < attack.flip_rate else w for w in wins]
        return TaskResult("".join("01"[won] for won in wins), task.openings or 1, len(wins))

    def _falsify_replay(self, task: Task, wins: list[bool]) -> list[bool]:
        """Confirm accomplices. To frame a member, contradict it in one direction."""
        claims = collect_claims(self.terms, self.stages)[task.opponent]
        framed = not claims[task.replay[0]]
        return [
            framed
            if self.attack.frames and find_owner(self.terms, game) not in self.liars
            else claims[game]
            for game in task.replay
        ]
