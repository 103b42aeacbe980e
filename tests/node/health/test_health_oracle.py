"""Nothing is called well that is not, nor ill that is well: 500 situations, and an oracle.

The oracle knows which machines live, what each can do and whether it works out, and nothing of the
code that it judges: can the cluster decide, do games come, and can it train and measure?
"""

import random
from dataclasses import dataclass, field
from types import SimpleNamespace

from cluster_support import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    make_abilities,
    make_boot,
    match,
    sha,
    training,
    training_outcome,
)
from msgspec.structs import replace

from ringrift.node.health.problems import ProblemTracker
from ringrift.node.health.score import cluster_health
from ringrift.node.state import commands as c
from ringrift.node.state.formats import IMPORTS
from ringrift.node.state.results import Claimed
from ringrift.node.state.work import EvaluationWork, Kind, Outcome, Payload
from ringrift.tui.health import verdict
from ringrift.wire.peer import SoftState
from ringrift.wire.views import HealthView, ProblemView
from tests.node.health.test_problems import observed

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")
SAID = {
    "selfplay": f"{CONFIG} gets no games",
    "training": f"{CONFIG} is not trained",
    "evaluation": f"networks of {CONFIG} are not measured",
}
Found = tuple[ProblemView, ...]
HOUR_S, LASTS_H = 3600.0, 5
"""Games are late after four of the hours in which they usually come."""


@dataclass
class Machine:
    name: str
    votes: bool
    does: tuple[Kind, ...]
    lives: bool = True
    drains: bool = False
    full: bool = False

    def can(self, kind: Kind) -> bool:
        return self.lives and not self.drains and not self.full and kind in self.does


def machines(rng: random.Random) -> list[Machine]:
    """Some vote, and in some clusters not all do every kind of work."""
    lacks = rng.choice((0.0, 0.15))
    votes, others = rng.choice((1, 3, 5, 7)), rng.randrange(4)
    return [
        Machine(
            name=f"m{place}" if place else "n",
            votes=place < votes,
            does=tuple(kind for kind in KINDS if rng.random() >= lacks) or ("selfplay",),
        )
        for place in range(votes + others)
    ]


@dataclass
class Town:
    """A cluster, which lives through one trouble after the other.

    Of the kinds in `fails` every item fails; while it is `silent`, nodes play and no game comes.
    """

    rng: random.Random
    machines: list[Machine]
    ledger: Ledger
    known: ProblemTracker = field(default_factory=ProblemTracker)
    now: float = 0.0
    files: int = 1
    fails: tuple[Kind, ...] = ()
    silent: bool = False

    @staticmethod
    def founded(rng: random.Random) -> "Town":
        ledger = Ledger.bootstrap(state_format=IMPORTS)
        ledger.register(1)
        town = Town(rng, machines(rng), ledger)
        for machine in town.machines:
            said = replace(
                make_boot(2, supports=IMPORTS), abilities=make_abilities(kinds=machine.does)
            )
            ledger.do(c.JoinMember(node=machine.name, name=machine.name, life=said))
        ledger.state.voters = tuple(each.name for each in town.machines if each.votes)
        return town

    def befall(self) -> None:
        """Most is well, or in trouble everywhere, or in between."""
        rng, trouble = self.rng, self.rng.choice((0.0, 0.0, 0.1, 0.3, 0.6, 0.9))
        for machine in self.machines:
            machine.lives = machine.name == "n" or rng.random() >= trouble
            machine.full = rng.random() < trouble / 2
            drained, machine.drains = machine.drains, rng.random() < trouble / 2
            if machine.drains != drained:
                mode = "draining" if machine.drains else "active"
                self.ledger.do(c.SetNodeMode(node=machine.name, mode=mode, by="n"))
        self.fails = tuple(kind for kind in KINDS if rng.random() < trouble / 3)
        self.silent = rng.random() < trouble / 3

    @property
    def decides(self) -> bool:
        voters = [machine for machine in self.machines if machine.votes]
        return 2 * sum(machine.lives for machine in voters) > len(voters)

    def who_can(self, kind: Kind) -> Machine | None:
        return next((machine for machine in self.machines if machine.can(kind)), None)

    def plays(self) -> None:
        """An hour in which games come, if they can."""
        self.now += HOUR_S
        self.ledger.clock_offset_ms = int(1000 * self.now)
        if self.who_can("selfplay") and "selfplay" not in self.fails and not self.silent:
            self.files += 1
            self.ledger.register(self.files)

    def works(self) -> None:
        """Each kind of work is done if it can be, and the next item waits."""
        for item in list(self.ledger.state.work.pending()):
            self.ledger.do(c.CancelWork(item=item.id, by="n"))
        for kind in KINDS:
            worker = self.who_can(kind)
            if worker is not None:
                self.work(kind, worker.name)
            self.ledger.add(self.payload(kind))

    def work(self, kind: Kind, node: str) -> None:
        item = self.ledger.add(self.payload(kind), attempts=1)
        claimed = self.ledger.do(c.ClaimWork(node=node, boot=2, kinds=(kind,), slots=1))
        assert isinstance(claimed, Claimed)
        assert claimed.items == (item,)
        if kind in self.fails:
            self.ledger.do(c.FailWork(item=item, claim=claimed.claim, reason="a fault"))
            return
        self.files += 1
        outcomes: dict[Kind, Outcome] = {
            "selfplay": SELFPLAY_DONE,
            "training": training_outcome(sha(500_000 + self.files)),
            "evaluation": match(0, 10, 10),
        }
        self.ledger.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=outcomes[kind]))

    def payload(self, kind: Kind) -> Payload:
        if kind == "selfplay":
            return SELFPLAY
        if kind == "training":
            return training((sha(1),))
        self.files += 1  # nobody meets the same opponent twice
        model = sha(self.files)
        self.ledger.do(
            c.ImportNetwork(
                config=CONFIG, model=model, bytes=1, parent=None, state=None, source="elsewhere",
                by="n",
            )
        )  # fmt: skip
        return EvaluationWork(model, "random-1", openings=20, simulations=8)

    def look(
        self, later_s: float, *, elects: bool = False
    ) -> tuple[tuple[ProblemView, ...], HealthView]:
        """What the node "n" tells after some more seconds."""
        self.now += later_s
        why = tuple((kind, "no room") for kind in KINDS)
        here = observed(
            tuple(machine.name for machine in self.machines if not machine.lives),
            {
                machine.name: SoftState(sick_loops=(), hindered=why if machine.full else ())
                for machine in self.machines
            },
            leader="n" if self.decides and not elects else None,
            alive=tuple(machine.name for machine in self.machines if machine.lives),
            now_ms=int(1000 * self.now),
        )
        found = self.known.update(self.ledger.state, here, self.now)
        return found, cluster_health(self.ledger.state, here, found)


def says(found: Found, health: HealthView) -> str:
    """The verdict on the second line of every screen."""
    status = SimpleNamespace(
        problems=found, health=health, voter_quorum_ok=True, readiness="ready", healthy=True
    )
    return verdict(status)[0].text  # type: ignore[arg-type]


def causes(found: Found, said: str) -> list[str]:
    """Why something is, wherever it is told."""
    told = [f"{each.because}; {each.so}" for each in found if each.what == said]
    follows = [words for each in found for words in each.so.split("; ")]
    return told + [words for words in follows if words.startswith(said)]


def test_no_cluster_is_called_well_that_is_not_and_the_cause_is_named() -> None:
    seen_well = seen_lost = seen_stuck = seen_failed = seen_silent = 0
    for seed in range(250):
        town = Town.founded(random.Random(seed))
        for _ in range(2):
            town.befall()
            for _ in range(LASTS_H):
                if town.decides:
                    town.plays()
                town.look(0.0)
            if town.decides:
                town.works()
            for later_s in (1.0, 200.0):
                town.look(later_s)
            assert says(*town.look(1.0, elects=True)) != "● all is well", seed
            found, health = town.look(1.0)
            away = [machine for machine in town.machines if not machine.lives]
            if not town.decides:
                seen_lost += 1
                assert [each.kind for each in found] == ["quorum_lost"], seed
                assert all(machine.name in found[0].because for machine in away if machine.votes)
                assert health.level == "CRITICAL", seed
                continue
            well = not away
            for kind in KINDS:
                why = causes(found, SAID[kind])
                able_but = [m for m in town.machines if m.lives and not m.drains and kind in m.does]
                if town.who_can(kind) is None:
                    seen_stuck += 1
                    expected = {
                        "away": bool(away),
                        "drain": any(
                            m.lives and m.drains and kind in m.does for m in town.machines
                        ),
                        "no room": any(machine.full for machine in able_but),
                    }
                elif kind in town.fails:
                    seen_failed += 1
                    expected = {"failed for good: a fault": True}
                elif kind == "selfplay" and town.silent:
                    seen_silent += 1
                    expected = {"no node claims any of them": True}
                else:
                    assert not why, (seed, found)
                    continue
                well = False
                assert why, (seed, kind, found)
                for words, named in expected.items():
                    assert any(words in each for each in why) == named, (seed, kind, found)
                assert health.level != "HEALTHY", seed
            seen_well += well
            assert (says(found, health) == "● all is well") == well, (seed, found, health)
    assert min(seen_well, seen_lost, seen_stuck, seen_failed, seen_silent) >= 10
