"""Compare health reports with an independent oracle in 500 random scenarios.

The oracle knows which nodes are up, what they can run and which jobs fail. From that alone it
predicts whether the cluster can commit, generate games, train and evaluate.
"""

import random
from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Claimed
from ringrift.cluster.state.work import EvaluationWork, Kind, Outcome, Payload
from ringrift.node.health.problems import ProblemTracker
from ringrift.node.health.score import score_cluster_health
from ringrift.present.problems import summarize_health
from ringrift.wire.peer import SoftState
from ringrift.wire.views import HealthView, ProblemView
from tests.support import dashboard
from tests.support.cluster.state.cluster import (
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
from tests.support.node.health.observations import observed

pytestmark = pytest.mark.extended

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")
TITLES = {
    "selfplay": f"self-play is stalled for {CONFIG}",
    "training": f"training is stalled for {CONFIG}",
    "evaluation": f"evaluation is stalled for {CONFIG}",
}
Problems = tuple[ProblemView, ...]
HOUR_S, DURATION_H = 3600.0, 5
"""Games normally arrive hourly, so they are overdue after four hours."""


@dataclass
class Machine:
    name: str
    votes: bool
    kinds: tuple[Kind, ...]
    alive: bool = True
    draining: bool = False
    full: bool = False

    def can_run(self, kind: Kind) -> bool:
        return self.alive and not self.draining and not self.full and kind in self.kinds


def make_machines(rng: random.Random) -> list[Machine]:
    """Generate voters and non-voters. In some clusters, nodes run only some kinds of work."""
    lacks = rng.choice((0.0, 0.15))
    votes, others = rng.choice((1, 3, 5, 7)), rng.randrange(4)
    return [
        Machine(
            name=f"m{place}" if place else "n",
            votes=place < votes,
            kinds=tuple(kind for kind in KINDS if rng.random() >= lacks) or ("selfplay",),
        )
        for place in range(votes + others)
    ]


@dataclass
class Scenario:
    """A simulated cluster that goes through successive sets of faults.

    Every item of a kind in `fails` fails. While `silent` is set, self-play produces no games.
    """

    rng: random.Random
    machines: list[Machine]
    ledger: Ledger
    tracker: ProblemTracker = field(default_factory=ProblemTracker)
    now: float = 0.0
    files: int = 1
    fails: tuple[Kind, ...] = ()
    silent: bool = False

    @staticmethod
    def create(rng: random.Random) -> Scenario:
        ledger = Ledger.bootstrap()
        ledger.register(1)
        scenario = Scenario(rng, make_machines(rng), ledger)
        for machine in scenario.machines:
            boot = replace(make_boot(2), abilities=make_abilities(kinds=machine.kinds))
            ledger.do(c.JoinMember(node=machine.name, name=machine.name, boot_record=boot))
        ledger.state.voters = tuple(each.name for each in scenario.machines if each.votes)
        return scenario

    def inject_faults(self) -> None:
        """Replace the current faults with random ones, ranging from none to nearly all."""
        rng, fault_rate = self.rng, self.rng.choice((0.0, 0.0, 0.1, 0.3, 0.6, 0.9))
        for machine in self.machines:
            machine.alive = machine.name == "n" or rng.random() >= fault_rate
            machine.full = rng.random() < fault_rate / 2
            drained, machine.draining = machine.draining, rng.random() < fault_rate / 2
            if machine.draining != drained:
                mode = "draining" if machine.draining else "active"
                self.ledger.do(c.SetNodeMode(node=machine.name, mode=mode, by="n"))
        self.fails = tuple(kind for kind in KINDS if rng.random() < fault_rate / 3)
        self.silent = rng.random() < fault_rate / 3

    @property
    def has_quorum(self) -> bool:
        voters = [machine for machine in self.machines if machine.votes]
        return 2 * sum(machine.alive for machine in voters) > len(voters)

    def find_worker(self, kind: Kind) -> Machine | None:
        return next((machine for machine in self.machines if machine.can_run(kind)), None)

    def advance_hour(self) -> None:
        """Advance one hour, adding games if self-play is possible."""
        self.now += HOUR_S
        self.ledger.clock_offset_ms = int(1000 * self.now)
        if self.find_worker("selfplay") and "selfplay" not in self.fails and not self.silent:
            self.files += 1
            self.ledger.register(self.files)

    def run_all_kinds(self) -> None:
        """Run each kind of work if a node can, and leave one item of each kind pending."""
        for item in list(self.ledger.state.work.pending()):
            self.ledger.do(c.CancelWork(item=item.id, by="n"))
        for kind in KINDS:
            worker = self.find_worker(kind)
            if worker is not None:
                self.run_job(kind, worker.name)
            self.ledger.add(self.payload(kind))

    def run_job(self, kind: Kind, node: str) -> None:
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
        self.files += 1  # Use a new model, because a pairing cannot be repeated.
        model = sha(self.files)
        self.ledger.do(
            c.ImportNetwork(
                config=CONFIG, model=model, bytes=1, parent=None, state=None, source="elsewhere",
                by="n",
            )
        )  # fmt: skip
        return EvaluationWork(model, "random-1", openings=20, simulations=8)

    def poll(
        self, later_s: float, *, electing: bool = False
    ) -> tuple[tuple[ProblemView, ...], HealthView]:
        """Advance the clock and return the problems and health that node "n" reports."""
        self.now += later_s
        reasons = tuple((kind, "no room") for kind in KINDS)
        here = observed(
            tuple(machine.name for machine in self.machines if not machine.alive),
            {
                machine.name: SoftState(sick_loops=(), hindered=reasons if machine.full else ())
                for machine in self.machines
            },
            leader="n" if self.has_quorum and not electing else None,
            alive=tuple(machine.name for machine in self.machines if machine.alive),
            now_ms=int(1000 * self.now),
        )
        found = self.tracker.update(self.ledger.state, here, self.now)
        return found, score_cluster_health(self.ledger.state, here, found)


def get_verdict(found: Problems, health: HealthView) -> str:
    """Return the dashboard's health summary."""
    status = dashboard.change(
        dashboard.STATUS, problems=found, health=health, readiness="ready", healthy=True
    )
    return summarize_health(status)[0].text


def find_causes(found: Problems, title: str) -> list[str]:
    """Return the causes given for a problem, whether it is listed separately or merged."""
    direct = [f"{each.because}; {each.so}" for each in found if each.what == title]
    effects = [effect for each in found for effect in each.so.split("; ")]
    return direct + [effect for effect in effects if effect.startswith(title)]


def test_health_reports_match_the_oracle() -> None:
    seen_healthy = seen_lost = seen_stuck = seen_failed = seen_silent = 0
    for seed in range(250):
        scenario = Scenario.create(random.Random(seed))
        for _ in range(2):
            scenario.inject_faults()
            for _ in range(DURATION_H):
                if scenario.has_quorum:
                    scenario.advance_hour()
                scenario.poll(0.0)
            if scenario.has_quorum:
                scenario.run_all_kinds()
            for later_s in (1.0, 200.0):
                scenario.poll(later_s)
            assert get_verdict(*scenario.poll(1.0, electing=True)) != "● Healthy", seed
            found, health = scenario.poll(1.0)
            down = [machine for machine in scenario.machines if not machine.alive]
            if not scenario.has_quorum:
                seen_lost += 1
                assert [each.kind for each in found] == ["quorum_lost"], seed
                assert all(machine.name in found[0].because for machine in down if machine.votes)
                assert health.level == "CRITICAL", seed
                continue
            healthy = not down
            for kind in KINDS:
                reasons = find_causes(found, TITLES[kind])
                eligible = [
                    m for m in scenario.machines if m.alive and not m.draining and kind in m.kinds
                ]
                if scenario.find_worker(kind) is None:
                    seen_stuck += 1
                    expected = {
                        "unreachable": any(kind in machine.kinds for machine in down),
                        "drain": any(
                            m.alive and m.draining and kind in m.kinds for m in scenario.machines
                        ),
                        "no room": any(machine.full for machine in eligible),
                    }
                elif kind in scenario.fails:
                    seen_failed += 1
                    expected = {"failed permanently: a fault": True}
                elif kind == "selfplay" and scenario.silent:
                    seen_silent += 1
                    expected = {"no node has claimed": True}
                else:
                    assert not reasons, (seed, found)
                    continue
                healthy = False
                assert reasons, (seed, kind, found)
                for words, named in expected.items():
                    assert any(words in each for each in reasons) == named, (seed, kind, found)
                assert health.level != "HEALTHY", seed
            seen_healthy += healthy
            assert (get_verdict(found, health) == "● Healthy") == healthy, (seed, found, health)
    assert min(seen_healthy, seen_lost, seen_stuck, seen_failed, seen_silent) >= 10
