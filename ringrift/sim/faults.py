"""Fault plans generated from a seed, and the injection of each kind of fault.

Each seed selects a subset of the fault kinds and an intensity for each. Some runs see one fault
often and others see many faults occasionally. Enabling every fault all the time would hide bugs
that need quiet periods to appear.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal, get_args

from ringrift.sim.clients import Request, TransferLeadership
from ringrift.sim.machine import WEIGHTED_TRIGGERS, Machine, SimulationContext, Trigger
from ringrift.sim.network import Link, links_between_sides

Kind = Literal[
    "loss",
    "delay",
    "doubling",
    "reordering",
    "partition",
    "one_way",
    "crash",
    "power_cut",
    "blackout",
    "ambush",
    "slow_disk",
    "full_disk",
    "broken_sync",
    "skew",
    "jump",
    "starved",
]

FAULT_PROBABILITIES: Final[dict[Kind, tuple[float, float]]] = {
    "loss": (0.35, 0.3),
    "delay": (0.35, 0.3),
    "doubling": (0.4, 0.3),
    "reordering": (0.4, 0.3),
    "partition": (0.65, 0.0),
    "one_way": (0.35, 0.0),
    "crash": (0.4, 0.0),
    "power_cut": (0.5, 0.0),
    "blackout": (0.3, 0.0),
    "ambush": (0.6, 0.5),
    "slow_disk": (0.4, 0.3),
    "full_disk": (0.4, 0.0),
    "broken_sync": (0.3, 0.0),
    "skew": (0.35, 0.0),
    "jump": (0.35, 0.0),
    "starved": (0.35, 0.0),
}
"""The probabilities that each fault kind is enabled and, if enabled, is continuously active.

Continuous faults make rare coincidences, such as two candidates in one term, likely enough to test.
"""

_MAX_DURATION_S = 8.0
"""Maximum duration of an intermittent fault."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault active from `start` to `end` (virtual seconds), with `strength` from 0 to 1.

    It targets the current leader if `aim` is below 0.5, and a random node otherwise.
    """

    kind: Kind
    start: float
    end: float
    strength: float
    aim: float


def generate_fault_plan(rng: random.Random, length: float) -> list[Fault]:
    """Generate the faults for the first `length` seconds of a run, sorted by start time."""
    kinds: list[Kind] = [
        kind for kind, (probability, _) in FAULT_PROBABILITIES.items() if rng.random() < probability
    ]
    plan: list[Fault] = []
    for kind in kinds or [rng.choice(list(FAULT_PROBABILITIES))]:
        if rng.random() < FAULT_PROBABILITIES[kind][1]:
            plan.append(Fault(kind, 0.0, length, rng.random(), rng.random()))
            continue
        interval = rng.uniform(4.0, 20.0)
        start = rng.uniform(0.5, interval)
        while start < length:
            end = min(length, start + rng.uniform(0.2, _MAX_DURATION_S))
            plan.append(Fault(kind, start, end, rng.random(), rng.random()))
            start += rng.expovariate(1.0 / interval) + 0.2
    return sorted(plan, key=lambda fault: fault.start)


INJECTOR_ENDPOINT = "injector"
"""The endpoint that sends injected leadership transfers and discards the responses."""

TriggerEffect = Literal[
    "crash node",
    "stall and crash node",
    "crash leader",
    "crash all",
    "stall and transfer leadership",
]
"""The action taken when a trigger fires."""

_EFFECT_WEIGHTS: dict[TriggerEffect, float] = {
    "crash node": 0.25,
    "stall and crash node": 0.25,
    "crash leader": 0.1,
    "crash all": 0.15,
    "stall and transfer leadership": 0.25,
}
_STALLING_EFFECTS: tuple[TriggerEffect, ...] = (
    "stall and crash node",
    "stall and transfer leadership",
)


class TriggeredFault:
    """An `ambush` fault, which acts just after each occurrence of a protocol event until `end`.

    `slow` stalls a machine's disk for the rest of the fault. Crashed machines restart quickly. One
    random time scale sets both the delay after the trigger and the restart delay.
    """

    def __init__(
        self,
        trigger: Trigger,
        context: SimulationContext,
        rng: random.Random,
        slow: Callable[[Machine], None],
    ) -> None:
        self._trigger: Trigger = trigger
        self._context, self._machines = context, list(context.machines.values())
        self._rng, self._slow, self._ended = rng, slow, False
        self._effect: TriggerEffect = rng.choices(
            get_args(TriggerEffect), [_EFFECT_WEIGHTS[effect] for effect in get_args(TriggerEffect)]
        )[0]
        self._time_scale = 10.0 ** rng.uniform(-4.0, -1.0)
        context.network.register(INJECTOR_ENDPOINT, lambda _sender, _message: None)
        for machine in self._machines:
            machine.trigger_hooks[trigger] = partial(self._on_trigger, machine)

    def __str__(self) -> str:
        return f"{self._effect} after each {self._trigger}"

    def end(self) -> None:
        """Disarm the trigger on all machines."""
        self._ended = True
        for machine in self._machines:
            machine.trigger_hooks.pop(self._trigger, None)

    def _on_trigger(self, machine: Machine) -> None:
        if self._effect in _STALLING_EFFECTS:
            self._slow(machine)
        delay = self._time_scale * self._rng.uniform(0.1, 3.0)
        self._context.events.call_later(delay, self._inject, machine)

    def _inject(self, machine: Machine) -> None:
        if self._ended:
            return
        leaders = [machine for machine in self._machines if machine.is_leader]
        match self._effect:
            case "crash node" | "stall and crash node":
                self._crash_and_restart([machine])
            case "crash leader":
                self._crash_and_restart(leaders)
            case "crash all":
                self._crash_and_restart(self._machines)
            case "stall and transfer leadership":
                for leader in leaders:
                    leader.deliver(
                        INJECTOR_ENDPOINT, Request(0, TransferLeadership(self._rng.random()))
                    )

    def _crash_and_restart(self, machines: Sequence[Machine]) -> None:
        for machine in machines:
            machine.stop(power_cut=self._rng.random() < 0.8)
            restart_delay = self._time_scale * 10.0 ** self._rng.uniform(0.0, 2.0)
            self._context.events.call_later(restart_delay, machine.start)


MAX_HEALTHY_DELAY_S = 0.001
"""Maximum message delay when no delay fault is active."""


class FaultInjector:
    """The fault injector for one run. When faults of one kind overlap, the strongest applies.

    Partitions also divide the `clients` between the two sides.
    """

    def __init__(
        self, clients: Sequence[str], context: SimulationContext, rng: random.Random
    ) -> None:
        self._machines, self._clients = context.machines, clients
        self._context, self._rng = context, rng
        self._active: dict[Fault, Machine] = {}
        self._slow: dict[Fault, list[Machine]] = {}
        self._triggered: dict[Fault, TriggeredFault] = {}

    def schedule(self, faults: list[Fault]) -> None:
        """Schedule each fault at its start time."""
        for fault in faults:
            self._context.events.call_at(fault.start, self._inject, fault)

    def _inject(self, fault: Fault) -> None:
        victim = self._choose_victim(fault)
        self._active[fault] = victim
        target = _GLOBAL_TARGETS.get(fault.kind, victim.name)
        text = f"{fault.kind} starts on {target}, strength {fault.strength:.2f}"
        self._context.trace.add_event("fault", f"{text}, until {fault.end:.3f}")
        self._apply_fault(fault, victim)
        self._context.events.call_at(fault.end, self._expire, fault)

    def _expire(self, fault: Fault) -> None:
        victim = self._active.pop(fault)
        self._context.trace.add_event("fault", f"{fault.kind} ends")
        self._revert_fault(fault, victim)

    def _choose_victim(self, fault: Fault) -> Machine:
        leader = next((m for m in self._machines.values() if m.is_leader), None)
        if fault.aim < 0.5 and leader is not None:
            return leader
        return self._rng.choice(list(self._machines.values()))

    def _apply_fault(self, fault: Fault, victim: Machine) -> None:
        strength = fault.strength
        match fault.kind:
            case "loss" | "delay" | "doubling" | "reordering":
                self._update_network(fault.kind)
            case "slow_disk":
                self._slow_disks(fault, victim)
            case "skew":
                self._update_skew(victim)
            case "partition":
                self._cut_links(fault, links_between_sides(self._choose_partition_sides(victim)))
            case "one_way":
                self._cut_links(fault, self._choose_one_way_links(fault, victim))
            case "crash":
                victim.stop(power_cut=False)
            case "power_cut":
                self._cut_power(fault, [victim], victim)
            case "blackout":
                self._cut_power(fault, list(self._machines.values()), victim)
            case "ambush":
                self._arm_trigger(fault)
            case "full_disk":
                victim.disk.capacity = victim.disk.used + int(2_000 * strength)
            case "broken_sync":
                victim.disk.fsync_fails = True
            case "jump":
                victim.clock.jump(10.0 ** (3.0 * strength - 1.0), self._context.events.now)
            case "starved":
                victim.starved_until = max(victim.starved_until, fault.end)

    def _revert_fault(self, fault: Fault, victim: Machine) -> None:
        still_active = self._find_max_strength(fault.kind, victim) is not None
        match fault.kind:
            case "loss" | "delay" | "doubling" | "reordering":
                self._update_network(fault.kind)
            case "slow_disk":
                self._update_disk_slowdown(self._slow.pop(fault))
            case "skew":
                self._update_skew(victim)
            case "partition" | "one_way":
                self._context.network.heal(fault)
                self._context.monitor.set_partitioned(self._context.network.is_partitioned)
            case "crash" | "power_cut":
                victim.on_next_write = None
                victim.start()
            case "blackout":
                victim.on_next_write = None
                for machine in self._machines.values():
                    self._context.events.call_later(self._rng.uniform(0.0, 2.0), machine.start)
            case "ambush":
                self._triggered.pop(fault).end()
                self._update_disk_slowdown(self._slow.pop(fault, []))
            case "full_disk":
                if not still_active:
                    victim.disk.capacity = None
            case "broken_sync":
                victim.disk.fsync_fails = still_active
            case "jump" | "starved":
                pass

    def _find_max_strength(self, kind: Kind, victim: Machine | None = None) -> float | None:
        """Return the highest strength among active faults of a kind, optionally on one machine."""
        strengths = [
            fault.strength
            for fault, machine in self._active.items()
            if fault.kind == kind and victim in (None, machine)
        ]
        return max(strengths, default=None)

    def _update_network(self, kind: Kind) -> None:
        conditions, worst = self._context.network.conditions, self._find_max_strength(kind)
        strength = worst or 0.0
        healthy = worst is None
        match kind:
            case "loss":
                conditions.loss_rate = 0.0 if healthy else 0.02 + 0.3 * strength**2
            case "delay":
                conditions.max_delay = MAX_HEALTHY_DELAY_S if healthy else 0.01 + 0.5 * strength**2
            case "doubling":
                conditions.duplicate_rate = 0.0 if healthy else 0.05 + 0.4 * strength
            case _:
                conditions.reorder_rate = 0.0 if healthy else 0.05 + 0.5 * strength

    def _slow_disks(self, fault: Fault, victim: Machine) -> None:
        """Slow down one disk, or a majority of disks so that a fast minority can run ahead."""
        many = self._rng.random() < 0.3
        others = [machine for machine in self._machines.values() if machine is not victim]
        more = self._rng.sample(others, len(self._machines) // 2) if many else []
        for machine in [victim, *more]:
            self._slow_down(fault, machine)

    def _slow_down(self, fault: Fault, machine: Machine) -> None:
        self._slow.setdefault(fault, []).append(machine)
        self._update_disk_slowdown([machine])

    def _update_disk_slowdown(self, changed: list[Machine]) -> None:
        for machine in changed:
            slow = [fault.strength for fault, slowed in self._slow.items() if machine in slowed]
            machine.disk_slowdown = 10.0 ** (1.0 + 2.5 * max(slow)) if slow else 1.0

    def _update_skew(self, victim: Machine) -> None:
        worst = self._find_max_strength("skew", victim)
        rate = 1.0 if worst is None else 1.0 + (worst - 0.4) * 0.8
        victim.clock.skew(rate, self._context.events.now)

    def _cut_links(self, fault: Fault, links: list[Link]) -> None:
        self._context.network.cut(fault, links)
        self._context.monitor.set_partitioned(self._context.network.is_partitioned)

    def _choose_partition_sides(self, victim: Machine) -> dict[str, int]:
        """Choose a partition that isolates some clients and a node minority including `victim`."""
        names = list(self._machines)
        others = [name for name in names if name != victim.name]
        size = self._rng.randint(1, (len(names) - 1) // 2)
        minority = {victim.name, *self._rng.sample(others, size - 1)}
        self._context.trace.add_event("fault", f"partitioned: {'+'.join(sorted(minority))}")
        sides = {name: int(name in minority) for name in names}
        return sides | {client: int(self._rng.random() < 0.5) for client in self._clients}

    def _choose_one_way_links(self, fault: Fault, victim: Machine) -> list[Link]:
        """Choose about 60% of either the victim's outbound links or its inbound links."""
        others = [name for name in self._machines if self._rng.random() < 0.6]
        if fault.strength < 0.5:
            return [(victim.name, other) for other in others]
        return [(other, victim.name) for other in others]

    def _cut_power(self, fault: Fault, machines: list[Machine], first: Machine) -> None:
        """Cut power to `machines`, usually between the next write and fsync on `first`."""

        def cut() -> None:
            if fault in self._active:  # the fault may end before a slow disk writes
                for machine in machines:
                    machine.stop(power_cut=True)

        if fault.strength < 0.2:
            cut()
        else:
            first.on_next_write = cut

    def _arm_trigger(self, fault: Fault) -> None:
        trigger = WEIGHTED_TRIGGERS[int(fault.strength * len(WEIGHTED_TRIGGERS))]
        slow = partial(self._slow_down, fault)
        self._triggered[fault] = TriggeredFault(trigger, self._context, self._rng, slow)
        self._context.trace.add_event("fault", f"ambush: {self._triggered[fault]}")


_GLOBAL_TARGETS: dict[Kind, str] = {
    "loss": "the network",
    "delay": "the network",
    "doubling": "the network",
    "reordering": "the network",
    "ambush": "all nodes",
}
