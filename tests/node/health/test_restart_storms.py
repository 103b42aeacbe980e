"""Under two hours of random faults, restarts stay bounded and all nodes recover in time.

The restart policy, circuit breakers, memory tiers and admission are real. Time, processes and
faults are simulated. To run more seeds: `python -m tests.node.health.test_restart_storms 300`.
"""

import random
import sys
from bisect import bisect_left
from collections import Counter

import pytest

from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state.work import Kind
from ringrift.node.health.resilience import MemoryPressure
from ringrift.node.lifecycle.restarts import RestartTracker, Start
from ringrift.node.lifecycle.sentinel import PROBE_INTERVAL_S
from ringrift.node.runtime.loops import RestartPolicy
from ringrift.node.worker.admission import choose_kinds, decide_admission
from ringrift.node.worker.worker import JOB_BACKOFF
from ringrift.settings.schema import NodeSettings
from ringrift.sim.network import EventQueue

pytestmark = pytest.mark.extended

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")
FAULTS = ("crashes", "early crash", "hangs", "memory", *KINDS)
HOUR_S, FAULT_PERIOD_S = 3600.0, 7200.0
SLOTS, POLL_INTERVAL_S, MAX_JOB_S = 2, 5.0, 400.0
MAX_RESTARTS_PER_HOUR = 42
"""Backoff reaches 300 s after 14 restarts (15 minutes), and can reset after 300 s of uptime."""
QUEUE_INTERVAL_S = 600.0
"""Interval at which each node gets a new training job and a new evaluation."""
MAX_RECOVERY_S = JOB_BACKOFF.max_delays_s[-1] + POLL_INTERVAL_S + 2 * MAX_JOB_S
"""The longest backoff, plus the time to free a slot and to run the job."""


class Machine:
    """A simulated node and its sentinel. `faults` counts the active faults."""

    def __init__(self, events: EventQueue, rng: random.Random) -> None:
        self.events, self.rng = events, rng
        self.restarts = RestartTracker(RestartPolicy(), rng)
        self.faults, self.starts = Counter[str](), list[float]()
        self.boot, self.succeeded_at = 0, dict[Kind, float]()
        self.start()
        self.probe()

    def start(self) -> None:
        settings = NodeSettings()
        self.boot += 1
        self.runs, self.responds, self.hangs = True, False, False
        self.circuits, self.jobs = CircuitBreakers(), Counter[Kind]()
        self.next_at = dict[Kind, float]()  # Its earlier work is requeued.
        self.pressure = MemoryPressure(
            settings.memory_tiers, settings.memory_hysteresis, settings.memory_samples
        )
        self.starts.append(self.events.now)
        self.restarts.record_start(self.events.now)
        self.events.call_later(self.rng.uniform(2.0, 15.0), self.poll, self.boot)
        if self.faults["early crash"]:
            self.events.call_later(self.rng.uniform(0.0, 90.0), self.exit, self.boot, 1)

    def exit(self, boot: int, code: int) -> None:
        if boot == self.boot and self.runs:
            self.runs = self.responds = False
            decision = self.restarts.record_exit(code, self.events.now, stopping=False)
            assert isinstance(decision, Start)
            self.events.call_later(decision.delay_s, self.start)

    def probe(self) -> None:
        """Run one iteration of the sentinel's probe loop."""
        now = self.events.now
        if self.responds and not self.hangs:
            self.restarts.record_response(now)
        if self.runs and self.restarts.is_hung(now):
            self.exit(self.boot, -9)
        self.events.call_later(PROBE_INTERVAL_S, self.probe)

    def poll(self, boot: int) -> None:
        """Run one iteration of the worker's claim loop."""
        if boot != self.boot or not self.runs or self.hangs:
            return
        self.responds = True
        self.pressure = self.pressure.with_sample(95.0 if self.faults["memory"] else 50.0)
        admission = decide_admission(
            KINDS, active=True, stop_jobs=False, tier=self.pressure.tier,
            disk_free_bytes=None, disk_floor_bytes=0,
        )  # fmt: skip
        now = self.events.now
        while self.jobs.total() < SLOTS:
            waiting = [kind for kind in admission.kinds if now >= self.next_at.get(kind, 0.0)]
            states = {kind: self.circuits.state(kind, now) for kind in waiting}
            kinds, _ = choose_kinds(states, {kind for kind in KINDS if self.jobs[kind]})
            if not kinds:
                assert self.jobs or "selfplay" not in waiting or states["selfplay"] == "open"
                break
            self.start_job(kinds[-1])  # selfplay has the lowest priority
        self.events.call_later(POLL_INTERVAL_S, self.poll, boot)

    def start_job(self, kind: Kind) -> None:
        self.jobs[kind] += 1
        if kind != "selfplay":
            self.next_at[kind] = self.events.now + QUEUE_INTERVAL_S
        fails = self.faults[kind] > 0
        length_s = self.rng.uniform(*((0.1, 30.0) if fails else (30.0, MAX_JOB_S)))
        self.events.call_later(length_s, self.finish_job, self.boot, kind, fails)

    def finish_job(self, boot: int, kind: Kind, fails: bool) -> None:
        if boot != self.boot or not self.runs or self.hangs:
            return
        self.jobs[kind] -= 1
        if fails:
            self.circuits.record_failure(kind, "a fault", self.events.now, JOB_BACKOFF)
            self.next_at[kind] = self.events.now
        else:
            self.circuits.record_success(kind, self.events.now)
            self.succeeded_at[kind] = self.events.now

    def inject_fault(self, fault: str, duration_s: float) -> None:
        self.faults[fault] += 1
        self.events.call_later(duration_s, self.faults.subtract, [fault])
        if fault == "hangs":
            self.hangs = self.runs
        elif fault in ("crashes", "early crash"):
            self.exit(self.boot, -11)

    def has_recovered(self) -> bool:
        return all(self.succeeded_at.get(kind, 0.0) > FAULT_PERIOD_S for kind in KINDS)

    def peak_restarts_per_hour(self) -> int:
        return max(
            place + 1 - bisect_left(self.starts, at - HOUR_S)
            for place, at in enumerate(self.starts)
        )


def run_seed(seed: int) -> tuple[int, float]:
    """Return the peak restarts per hour and the time until all nodes ran all work kinds again."""
    rng, events = random.Random(seed), EventQueue()
    machines = [Machine(events, rng) for _ in range(rng.choice((1, 3, 5)))]
    intensity = rng.choice((1, 5, 20))
    for machine in machines:
        for _ in range(rng.randrange(2 * intensity)):
            begins = rng.uniform(0.0, FAULT_PERIOD_S)
            duration_s = min(FAULT_PERIOD_S - begins, rng.expovariate(1 / 900))
            events.call_at(begins, machine.inject_fault, rng.choice(FAULTS), duration_s)
    events.run(FAULT_PERIOD_S)
    assert not any(machine.faults.total() for machine in machines), seed
    until = FAULT_PERIOD_S
    while not all(machine.has_recovered() for machine in machines):
        until += POLL_INTERVAL_S
        events.run(until)
        assert until <= FAULT_PERIOD_S + MAX_RECOVERY_S, seed
    peak = max(machine.peak_restarts_per_hour() for machine in machines)
    assert peak <= MAX_RESTARTS_PER_HOUR, seed
    return peak, until - FAULT_PERIOD_S


def test_restarts_are_bounded_and_all_nodes_recover() -> None:
    found = [run_seed(seed) for seed in range(20)]
    assert max(restarts for restarts, _ in found) > 5  # The faults did cause restarts.


if __name__ == "__main__":
    results = [run_seed(seed) for seed in range(int(sys.argv[1]))]
    print(f"at most {max(restarts for restarts, _ in results)} restarts of a machine in an hour")
    print(f"all nodes recovered after at most {max(healed for _, healed in results):.0f} s")
