"""Run the real autoscaler against a simulated provider and cluster that inject faults.

The provider keeps its own bill, against which the budgets are checked. To run seeds 0 to 999:

    python -m tests.support.scaling_simulation 1000
"""

import math
import sys
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from random import Random

from msgspec.structs import replace

from ringrift.client import NotRunningError
from ringrift.deploy.capacity.autoscaler import Autoscaler
from ringrift.deploy.capacity.backend import BackendError, Instance, RejectedError, WorkerSpec
from ringrift.deploy.capacity.cluster import JoinToken
from ringrift.deploy.capacity.ledger import Ledger, create_ledger
from ringrift.deploy.capacity.policy import ClusterSnapshot, Worker
from ringrift.deploy.capacity.pool import Budget, Pool

MINUTE, HOUR = 60, 3_600
ROUND_S = MINUTE
FAULTY_S = 6 * HOUR
MAX_SHUTDOWN_S = 2 * MINUTE
FOREIGN_NAMES = ("pool-notebook", "pool-2-0badc0de-000001")


class ViolationError(AssertionError):
    """A property does not hold. The first argument names it."""


class CrashError(Exception):
    """The autoscaler's process was killed."""


def require(condition: bool, name: str) -> None:
    if not condition:
        raise ViolationError(name)


@dataclass
class Machine:
    """An instance and its node. It is billed from `starts_at` until `ends_at`."""

    name: str
    price: float
    duration_s: int
    accepted_at: float
    starts_at: float
    joins_at: float
    hangs_at: float
    stops_at: float
    shutdown_s: float
    gets_work: bool
    is_voter: bool = False
    drained_at: float | None = None
    was_seen_alive: bool = False
    was_seen_as_voter: bool = False

    @property
    def ends_at(self) -> float:
        return self.stops_at + (self.shutdown_s if self.stops_at > self.starts_at else 0)

    def billed_s(self, at: float = math.inf) -> float:
        return max(0.0, min(at, self.ends_at) - self.starts_at)

    def is_alive(self, at: float) -> bool:
        return self.joins_at <= at < min(self.hangs_at, self.stops_at)

    def is_drained(self, at: float) -> bool:
        return self.drained_at is not None and at >= self.drained_at


class World:
    """The provider, the cluster and the ledger's disk."""

    address = "simulation"
    overhead_s = 10 * MINUTE

    def __init__(self, seed: int) -> None:
        self.random = random = Random(seed)
        self.now = 0.0
        self.counts = Counter[str]()
        self.machines: dict[str, Machine] = {}
        self.saved = create_ledger("pool", seed)
        self.fault_rate = random.choice((0.02, 0.1, 0.3))
        self.max_lag_s = random.choice((0, 2 * MINUTE, 20 * MINUTE))
        self.is_batch_system = random.random() < 0.5  # It queues jobs and forgets ended ones.
        self.is_paused = False
        self.cluster_returns_at = 0.0
        price = random.uniform(0.2, 4)
        self.budget = Budget(
            max_price=price,
            hourly=price * random.uniform(1, 6),
            total=price * random.choice((2, 5, 12, 200)) * random.uniform(0.7, 1.3),
        )
        self.pool = Pool(
            name="pool",
            target=random.randint(1, 5),
            max_duration_s=random.choice((HOUR, 2 * HOUR, 12 * HOUR)),
            budget=self.budget,
        )

    def happens(self, event: str, weight: float = 1.0) -> bool:
        occurs = self.random.random() < self.fault_rate * weight
        self.counts[event] += occurs
        return occurs

    def maybe_crash(self, weight: float = 0.02) -> None:
        if self.happens("autoscaler crashes", weight):
            raise CrashError

    def save(self, ledger: Ledger) -> None:
        self.maybe_crash()
        self.saved = ledger
        self.maybe_crash()

    def list(self, prefix: str, expected: Collection[str]) -> list[Instance]:
        if self.happens("failed listings", 0.5):
            raise BackendError("timed out")
        at = self.now - (self.random.uniform(0, self.max_lag_s) if self.fault_rate else 0)
        self.counts["delayed listings"] += at < self.now
        instances = [Instance(name, "running", self.now) for name in FOREIGN_NAMES]
        for machine in self.machines.values():
            if at < machine.accepted_at:
                continue
            if at >= machine.ends_at:
                is_forgotten = self.is_batch_system and at >= machine.ends_at + 5 * MINUTE
                if is_forgotten or machine.name not in expected:
                    continue
                state = "ended"
            elif at >= machine.stops_at:
                state = "stopping"
            else:
                state = "running" if at >= machine.starts_at else "queued"
            instances.append(Instance(machine.name, state, machine.billed_s(at), machine.price))
        return instances

    def validate(self, spec: WorkerSpec) -> None:
        pass

    def launch(self, spec: WorkerSpec, join_token: str) -> None:
        if self.happens("rejected launches"):
            raise RejectedError("quota exceeded")
        if self.happens("lost requests"):
            raise BackendError("timed out")
        is_reply_lost = self.happens("lost replies")
        self._create_machine(spec, self.random.uniform(0, 2 * MINUTE) if is_reply_lost else 0)
        self.maybe_crash(0.5)
        if is_reply_lost:
            raise BackendError("timed out")

    def _create_machine(self, spec: WorkerSpec, delay_s: float) -> None:
        uniform = self.random.uniform
        assert spec.max_price is not None
        starts_at = accepted_at = self.now + delay_s
        if self.is_batch_system and self.happens("queued jobs"):
            starts_at += uniform(0, 30 * MINUTE)
        startup_s = uniform(0, self.overhead_s - MAX_SHUTDOWN_S)
        stops_at = starts_at + startup_s + spec.duration_s
        if self.happens("preemptions", 2):
            stops_at = uniform(starts_at, min(stops_at, starts_at + 2 * HOUR))
        joins_at = math.inf if self.happens("workers that never join") else starts_at + startup_s
        self.counts["instances"] += 1
        self.machines[spec.name] = Machine(
            name=spec.name,
            price=spec.max_price * (1 if self.is_batch_system else uniform(0.5, 1)),
            duration_s=spec.duration_s,
            accepted_at=accepted_at,
            starts_at=starts_at,
            joins_at=joins_at,
            hangs_at=joins_at + uniform(0, HOUR) if self.happens("hung workers") else math.inf,
            stops_at=stops_at,
            shutdown_s=uniform(0, MAX_SHUTDOWN_S),
            gets_work=not self.happens("idle workers", 0.5),
        )

    def stop(self, name: str) -> None:
        require(name not in FOREIGN_NAMES, "foreign instance stopped")
        if self.happens("failed stops"):
            raise BackendError("timed out")
        machine = self.machines.get(name)
        if machine is not None and machine.accepted_at <= self.now < machine.stops_at:
            self._check_stop(machine)
            machine.stops_at = self.now
        self.maybe_crash()
        if self.happens("lost replies"):
            raise BackendError("timed out")

    def _check_stop(self, machine: Machine) -> None:
        require(not machine.was_seen_as_voter, "voter touched")
        # While the cluster is unavailable, the autoscaler cannot know about a node's files.
        is_known = machine.was_seen_alive and self.now >= self.cluster_returns_at
        if is_known and machine.is_alive(self.now) and not machine.is_drained(self.now):
            is_at_limit = machine.billed_s(self.now) >= machine.duration_s
            require(is_at_limit or self.saved.spent >= self.budget.total, "files lost")

    def observe(self) -> ClusterSnapshot:
        if self.now < self.cluster_returns_at:
            raise NotRunningError("no leader")
        workers: dict[str, Worker] = {}
        for machine in self.machines.values():
            if machine.joins_at <= min(self.now, machine.stops_at):
                mode = "active" if machine.drained_at is None else "draining"
                has_work = machine.gets_work and mode == "active" and not self.is_paused
                machine.was_seen_alive = machine.is_alive(self.now)
                machine.was_seen_as_voter = machine.is_voter
                workers[machine.name] = Worker(
                    node=machine.name,
                    is_voter=machine.is_voter,
                    is_alive=machine.is_alive(self.now),
                    is_busy=has_work,
                    mode="drained" if machine.is_drained(self.now) else mode,
                )
        return ClusterSnapshot("cluster", workers, self.is_paused)

    def create_token(self) -> JoinToken:
        if self.happens("failed cluster requests", 0.3):
            raise NotRunningError("timed out")
        return JoinToken("id", "secret")

    def revoke_token(self, token_id: str) -> None:
        self.maybe_crash()

    def drain(self, node: str) -> None:
        machine = self.machines[node]
        require(not machine.was_seen_as_voter, "voter touched")
        if self.happens("failed cluster requests"):
            raise NotRunningError("timed out")
        machine.drained_at = machine.drained_at or self.now + self.random.uniform(0, 8 * MINUTE)

    def disturb(self) -> None:
        """Make the changes that come from operators and from the cluster."""
        if self.random.random() < 0.01:
            self.pool = replace(self.pool, target=self.random.randint(0, 6))
        if self.happens("pauses and resumes", 0.5 if self.is_paused else 0.02):
            self.is_paused = not self.is_paused
        if self.happens("cluster outages", 0.03):
            self.cluster_returns_at = self.now + self.random.uniform(0, 30 * MINUTE)
        alive = [machine for machine in self.machines.values() if machine.is_alive(self.now)]
        if alive and self.happens("promotions to voter", 0.01):
            self.random.choice(alive).is_voter = True

    def run(self, duration_s: float) -> None:
        """Run the autoscaler, and restart it from the saved ledger after each crash."""
        end, ledger = self.now + duration_s, self.saved
        while self.now < end:
            if self.fault_rate:
                self.disturb()
            autoscaler = Autoscaler(self.pool, self, self, lambda: self.now, self.random)
            downtime_s = 0.0
            try:
                ledger = autoscaler.apply(ledger, self.save).ledger
            except CrashError:
                ledger = self.restart()
                downtime_s = self.random.choice((0, 0, 10 * MINUTE, 2 * HOUR))
            recorded = {launch.name for launch in self.saved.launches}
            require({machine.name for machine in self.list_active()} <= recorded, "instance leaked")
            self.now += ROUND_S + downtime_s

    def restart(self) -> Ledger:
        return self.saved

    def list_active(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.ends_at > self.now]

    def compute_bill(self) -> float:
        """Return the final bill if the autoscaler never runs again."""
        return sum(machine.price * machine.billed_s() / HOUR for machine in self.machines.values())

    def check_budgets(self) -> None:
        require(self.compute_bill() <= self.budget.total + 1e-6, "total budget exceeded")
        billed = [machine for machine in self.machines.values() if machine.billed_s()]
        for start in (machine.starts_at for machine in billed):
            rate = sum(m.price for m in billed if m.starts_at <= start < m.ends_at)
            require(rate <= self.budget.hourly + 1e-6, "hourly budget exceeded")

    def check_recovery(self) -> None:
        """Stop injecting faults. The pool must reach its target, and then scale to zero."""
        self.fault_rate, self.is_paused = 0.0, False
        for machine in self.machines.values():
            if machine.is_voter:  # The operator moves the voter elsewhere.
                machine.stops_at = min(machine.stops_at, self.now)
                machine.is_voter = False
        self.pool = replace(self.pool, target=1)
        for _ in range(18):
            self.run(10 * MINUTE)
            if any(m.is_alive(self.now) and m.gets_work for m in self.list_active()):
                break
        else:
            shortest_cost = self.budget.max_price * (30 * MINUTE + self.overhead_s) / HOUR
            require(self.budget.total - self.saved.committed < shortest_cost, "target not reached")
        self.pool = replace(self.pool, target=0)
        self.run(45 * MINUTE)
        require(not self.list_active() and not self.saved.launches, "instance leaked")
        require(self.saved.settled >= self.compute_bill() - 1e-6, "spending underestimated")


def simulate(seed: int) -> World:
    """Run one scenario. Raises `ViolationError` if a property does not hold."""
    world = World(seed)
    world.run(FAULTY_S)
    world.check_budgets()
    world.check_recovery()
    world.check_budgets()
    return world


if __name__ == "__main__":
    totals, shares = Counter[str](), []
    for number in range(int(sys.argv[1])):
        try:
            finished = simulate(number)
        except ViolationError as violation:
            sys.exit(f"Seed {number}: {violation}")
        totals += finished.counts
        shares.append(finished.compute_bill() / finished.budget.total)
    print(f"{len(shares)} runs passed. The largest bill was {max(shares):.1%} of its budget.")
    for event, count in totals.most_common():
        print(f"{count:8}  {event}")
