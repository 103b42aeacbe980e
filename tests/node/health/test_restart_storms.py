"""Two hours of random faults: no machine restarts in a storm, none rests longer than it must.

Sentinels, circuits, memory tiers and the choice of work decide as in a node; time, processes and
what befalls them are made up. `python -m tests.node.health.test_restart_storms 300` plays more seeds.
"""

import random
import sys
from bisect import bisect_left
from collections import Counter

from ringrift.node.health.resilience import MemoryPressure
from ringrift.node.lifecycle.restarts import RestartTracker, Start
from ringrift.node.lifecycle.sentinel import PROBE_INTERVAL_S
from ringrift.node.runtime.circuits import CircuitBreakers
from ringrift.node.runtime.loops import RestartPolicy
from ringrift.node.runtime.settings import NodeSettings
from ringrift.node.sim.network import EventQueue
from ringrift.node.state.work import Kind
from ringrift.node.worker.admission import choose_kinds, decide_admission
from ringrift.node.worker.worker import JOB_BACKOFF

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")
FAULTS = ("crashes", "dies young", "hangs", "memory", *KINDS)
HOUR_S, TROUBLE_S = 3600.0, 7200.0
SLOTS, LOOK_S, LONGEST_JOB_S = 2, 5.0, 400.0
RESTARTS_AN_HOUR = 42
"""Fourteen pauses grow to 300 s within 15 minutes; after a life of 300 s they may begin anew."""
QUEUED_S = 600.0
"""How often there is another fit, and another match, for a machine."""
HEALED_S = JOB_BACKOFF.max_delays_s[-1] + LOOK_S + 2 * LONGEST_JOB_S
"""The longest pause, then a slot must be free, then the work be done."""


class Machine:
    """A node and its sentinel; `faults` are those that befall it now."""

    def __init__(self, agenda: EventQueue, rng: random.Random) -> None:
        self.agenda, self.rng = agenda, rng
        self.keeper = RestartTracker(RestartPolicy(), rng)
        self.faults, self.starts = Counter[str](), list[float]()
        self.life, self.worked_at = 0, dict[Kind, float]()
        self.start()
        self.ask()

    def start(self) -> None:
        settings = NodeSettings()
        self.life += 1
        self.runs, self.answers, self.hangs = True, False, False
        self.circuits, self.children = CircuitBreakers(), Counter[Kind]()
        self.next_at = dict[Kind, float]()  # what it had is queued again
        self.pressure = MemoryPressure(
            settings.memory_tiers, settings.memory_hysteresis, settings.memory_samples
        )
        self.starts.append(self.agenda.now)
        self.keeper.record_start(self.agenda.now)
        self.agenda.call_later(self.rng.uniform(2.0, 15.0), self.look, self.life)
        if self.faults["dies young"]:
            self.agenda.call_later(self.rng.uniform(0.0, 90.0), self.end, self.life, 1)

    def end(self, life: int, code: int) -> None:
        if life == self.life and self.runs:
            self.runs = self.answers = False
            decision = self.keeper.record_exit(code, self.agenda.now, stopping=False)
            assert isinstance(decision, Start)
            self.agenda.call_later(decision.delay_s, self.start)

    def ask(self) -> None:
        """What its sentinel does over and over."""
        now = self.agenda.now
        if self.answers and not self.hangs:
            self.keeper.record_response(now)
        if self.runs and self.keeper.is_hung(now):
            self.end(self.life, -9)
        self.agenda.call_later(PROBE_INTERVAL_S, self.ask)

    def look(self, life: int) -> None:
        """What its worker does over and over."""
        if life != self.life or not self.runs or self.hangs:
            return
        self.answers = True
        self.pressure = self.pressure.with_sample(95.0 if self.faults["memory"] else 50.0)
        may = decide_admission(
            KINDS, active=True, stop_jobs=False, tier=self.pressure.tier,
            disk_free_bytes=None, disk_floor_bytes=0,
        )  # fmt: skip
        now = self.agenda.now
        while self.children.total() < SLOTS:
            waiting = [kind for kind in may.kinds if now >= self.next_at.get(kind, 0.0)]
            states = {kind: self.circuits.state(kind, now) for kind in waiting}
            kinds, _ = choose_kinds(states, {kind for kind in KINDS if self.children[kind]})
            if not kinds:
                assert self.children or "selfplay" not in waiting or states["selfplay"] == "open"
                break
            self.work(kinds[-1])  # selfplay has the lowest priority
        self.agenda.call_later(LOOK_S, self.look, life)

    def work(self, kind: Kind) -> None:
        self.children[kind] += 1
        if kind != "selfplay":
            self.next_at[kind] = self.agenda.now + QUEUED_S
        fails = self.faults[kind] > 0
        length_s = self.rng.uniform(*((0.1, 30.0) if fails else (30.0, LONGEST_JOB_S)))
        self.agenda.call_later(length_s, self.worked, self.life, kind, fails)

    def worked(self, life: int, kind: Kind, fails: bool) -> None:
        if life != self.life or not self.runs or self.hangs:
            return
        self.children[kind] -= 1
        if fails:
            self.circuits.record_failure(kind, "a fault", self.agenda.now, JOB_BACKOFF)
            self.next_at[kind] = self.agenda.now
        else:
            self.circuits.record_success(kind, self.agenda.now)
            self.worked_at[kind] = self.agenda.now

    def befall(self, fault: str, lasts_s: float) -> None:
        self.faults[fault] += 1
        self.agenda.call_later(lasts_s, self.faults.subtract, [fault])
        if fault == "hangs":
            self.hangs = self.runs
        elif fault in ("crashes", "dies young"):
            self.end(self.life, -11)

    def works_again(self) -> bool:
        return all(self.worked_at.get(kind, 0.0) > TROUBLE_S for kind in KINDS)

    def most_restarts_an_hour(self) -> int:
        return max(
            place + 1 - bisect_left(self.starts, at - HOUR_S)
            for place, at in enumerate(self.starts)
        )


def play(seed: int) -> tuple[int, float]:
    """The most restarts of a machine in an hour, and how long it took until all played, trained and
    measured again."""
    rng, agenda = random.Random(seed), EventQueue()
    machines = [Machine(agenda, rng) for _ in range(rng.choice((1, 3, 5)))]
    trouble = rng.choice((1, 5, 20))
    for machine in machines:
        for _ in range(rng.randrange(2 * trouble)):
            begins = rng.uniform(0.0, TROUBLE_S)
            lasts_s = min(TROUBLE_S - begins, rng.expovariate(1 / 900))
            agenda.call_at(begins, machine.befall, rng.choice(FAULTS), lasts_s)
    agenda.run(TROUBLE_S)
    assert not any(machine.faults.total() for machine in machines), seed
    until = TROUBLE_S
    while not all(machine.works_again() for machine in machines):
        until += LOOK_S
        agenda.run(until)
        assert until <= TROUBLE_S + HEALED_S, seed
    most = max(machine.most_restarts_an_hour() for machine in machines)
    assert most <= RESTARTS_AN_HOUR, seed
    return most, until - TROUBLE_S


def test_no_machine_restarts_in_a_storm_and_all_of_them_work_again() -> None:
    found = [play(seed) for seed in range(20)]
    assert max(restarts for restarts, _ in found) > 5  # else there was no trouble


if __name__ == "__main__":
    played = [play(seed) for seed in range(int(sys.argv[1]))]
    print(f"at most {max(restarts for restarts, _ in played)} restarts of a machine in an hour")
    print(f"all worked again after at most {max(healed for _, healed in played):.0f} s")
