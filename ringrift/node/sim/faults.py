"""What goes wrong in a run: a plan drawn from its seed, and how each fault strikes and ends.

A seed draws a *subset* of the kinds and an intensity for each, so that some runs see one fault
often and others all of them a little; a mixture of everything all the time would hide what needs
calm in between.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal, get_args

from ringrift.node.sim.clients import Request, TransferLeadership
from ringrift.node.sim.machine import WEIGHTED_TRIGGERS, Machine, SimulationContext, Trigger
from ringrift.node.sim.network import Link, links_between_sides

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
"""The share of seeds that see a kind at all, and the share of these in which it lasts: what needs
several rare things at once, two candidates of a term among them, needs one to be always there."""

_LONGEST_S = 8.0
"""How long a fault lasts at most."""


@dataclass(frozen=True, slots=True)
class Fault:
    """From `start` to `end` (virtual seconds), as bad as `strength` (0 to 1) says.

    `aim` says whom it hits: the leader of the moment when below 0.5, else any node.
    """

    kind: Kind
    start: float
    end: float
    strength: float
    aim: float


def generate_fault_plan(rng: random.Random, length: float) -> list[Fault]:
    """The faults of a run's first `length` seconds, by their start."""
    kinds: list[Kind] = [
        kind for kind, (share, _) in FAULT_PROBABILITIES.items() if rng.random() < share
    ]
    plan: list[Fault] = []
    for kind in kinds or [rng.choice(list(FAULT_PROBABILITIES))]:
        if rng.random() < FAULT_PROBABILITIES[kind][1]:
            plan.append(Fault(kind, 0.0, length, rng.random(), rng.random()))
            continue
        every = rng.uniform(4.0, 20.0)
        start = rng.uniform(0.5, every)
        while start < length:
            end = min(length, start + rng.uniform(0.2, _LONGEST_S))
            plan.append(Fault(kind, start, end, rng.random(), rng.random()))
            start += rng.expovariate(1.0 / every) + 0.2
    return sorted(plan, key=lambda fault: fault.start)


INJECTOR_ENDPOINT = "nobody"
"""Who tells leaders to hand over, and wants no answer."""

TriggerEffect = Literal[
    "it falls",
    "it stalls and falls",
    "the leader falls",
    "all fall",
    "it stalls and the leader changes",
]
"""What follows a moment."""

_ODDS: dict[TriggerEffect, float] = {
    "it falls": 0.25,
    "it stalls and falls": 0.25,
    "the leader falls": 0.1,
    "all fall": 0.15,
    "it stalls and the leader changes": 0.25,
}
_STALLS: tuple[TriggerEffect, ...] = ("it stalls and falls", "it stalls and the leader changes")


class TriggeredFault:
    """One ambush, until `end`. `slow` stalls a machine's disk until then.

    Whoever falls is back soon; how soon, and how soon after the moment, is drawn for all of it.
    """

    def __init__(
        self,
        moment: Trigger,
        world: SimulationContext,
        rng: random.Random,
        slow: Callable[[Machine], None],
    ) -> None:
        self._moment: Trigger = moment
        self._world, self._machines = world, list(world.machines.values())
        self._rng, self._slow, self._over = rng, slow, False
        self._blow: TriggerEffect = rng.choices(
            get_args(TriggerEffect), [_ODDS[blow] for blow in get_args(TriggerEffect)]
        )[0]
        self._pace = 10.0 ** rng.uniform(-4.0, -1.0)
        world.network.register(INJECTOR_ENDPOINT, lambda _sender, _message: None)
        for machine in self._machines:
            machine.trigger_hooks[moment] = partial(self._met, machine)

    def __str__(self) -> str:
        return f"at each {self._moment} {self._blow}"

    def end(self) -> None:
        """Let everybody pass."""
        self._over = True
        for machine in self._machines:
            machine.trigger_hooks.pop(self._moment, None)

    def _met(self, machine: Machine) -> None:
        if self._blow in _STALLS:
            self._slow(machine)
        soon = self._pace * self._rng.uniform(0.1, 3.0)
        self._world.events.call_later(soon, self._strike, machine)

    def _strike(self, machine: Machine) -> None:
        if self._over:
            return
        leaders = [machine for machine in self._machines if machine.is_leader]
        match self._blow:
            case "it falls" | "it stalls and falls":
                self._fell([machine])
            case "the leader falls":
                self._fell(leaders)
            case "all fall":
                self._fell(self._machines)
            case "it stalls and the leader changes":
                for leader in leaders:
                    leader.deliver(
                        INJECTOR_ENDPOINT, Request(0, TransferLeadership(self._rng.random()))
                    )

    def _fell(self, machines: Sequence[Machine]) -> None:
        for machine in machines:
            machine.stop(power_cut=self._rng.random() < 0.8)
            back = self._pace * 10.0 ** self._rng.uniform(0.0, 2.0)
            self._world.events.call_later(back, machine.start)


MAX_HEALTHY_DELAY_S = 0.001
"""Longest delay of a message on a quiet network."""


class FaultInjector:
    """The faults of one run. Of those that overlap on one victim the worst counts.

    Partitions cut off clients too; of `clients` some are with each side.
    """

    def __init__(
        self, clients: Sequence[str], world: SimulationContext, rng: random.Random
    ) -> None:
        self._machines, self._clients = world.machines, clients
        self._world, self._rng = world, rng
        self._active: dict[Fault, Machine] = {}
        self._slow: dict[Fault, list[Machine]] = {}
        self._ambushes: dict[Fault, TriggeredFault] = {}

    def schedule(self, faults: list[Fault]) -> None:
        """Have these faults strike when their time comes."""
        for fault in faults:
            self._world.events.call_at(fault.start, self._strike, fault)

    def _strike(self, fault: Fault) -> None:
        victim = self._victim(fault)
        self._active[fault] = victim
        whom = _OF_ALL.get(fault.kind, victim.name)
        words = f"{fault.kind} strikes {whom}, strength {fault.strength:.2f}"
        self._world.trace.add_event("fault", f"{words}, until {fault.end:.3f}")
        self._begin(fault, victim)
        self._world.events.call_at(fault.end, self._relent, fault)

    def _relent(self, fault: Fault) -> None:
        victim = self._active.pop(fault)
        self._world.trace.add_event("fault", f"{fault.kind} ends")
        self._end(fault, victim)

    def _victim(self, fault: Fault) -> Machine:
        leader = next((m for m in self._machines.values() if m.is_leader), None)
        if fault.aim < 0.5 and leader is not None:
            return leader
        return self._rng.choice(list(self._machines.values()))

    def _begin(self, fault: Fault, victim: Machine) -> None:
        strength = fault.strength
        match fault.kind:
            case "loss" | "delay" | "doubling" | "reordering":
                self._set_weather(fault.kind)
            case "slow_disk":
                self._slow_disks(fault, victim)
            case "skew":
                self._skew(victim)
            case "partition":
                self._cut(fault, links_between_sides(self._sides(victim)))
            case "one_way":
                self._cut(fault, self._deaf_links(fault, victim))
            case "crash":
                victim.stop(power_cut=False)
            case "power_cut":
                self._cut_power(fault, [victim], victim)
            case "blackout":
                self._cut_power(fault, list(self._machines.values()), victim)
            case "ambush":
                self._lie_in_wait(fault)
            case "full_disk":
                victim.disk.capacity = victim.disk.used + int(2_000 * strength)
            case "broken_sync":
                victim.disk.fsync_fails = True
            case "jump":
                victim.clock.jump(10.0 ** (3.0 * strength - 1.0), self._world.events.now)
            case "starved":
                victim.starved_until = max(victim.starved_until, fault.end)

    def _end(self, fault: Fault, victim: Machine) -> None:
        again = self._worst(fault.kind, victim) is not None
        match fault.kind:
            case "loss" | "delay" | "doubling" | "reordering":
                self._set_weather(fault.kind)
            case "slow_disk":
                self._set_slowness(self._slow.pop(fault))
            case "skew":
                self._skew(victim)
            case "partition" | "one_way":
                self._world.network.heal(fault)
                self._world.monitor.set_partitioned(self._world.network.is_partitioned)
            case "crash" | "power_cut":
                victim.on_next_write = None
                victim.start()
            case "blackout":
                victim.on_next_write = None
                for machine in self._machines.values():
                    self._world.events.call_later(self._rng.uniform(0.0, 2.0), machine.start)
            case "ambush":
                self._ambushes.pop(fault).end()
                self._set_slowness(self._slow.pop(fault, []))
            case "full_disk":
                if not again:
                    victim.disk.capacity = None
            case "broken_sync":
                victim.disk.fsync_fails = again
            case "jump" | "starved":
                pass

    def _worst(self, kind: Kind, victim: Machine | None = None) -> float | None:
        """The greatest strength of the active faults of a kind, on one machine or at all."""
        strengths = [
            fault.strength
            for fault, machine in self._active.items()
            if fault.kind == kind and victim in (None, machine)
        ]
        return max(strengths, default=None)

    def _set_weather(self, kind: Kind) -> None:
        weather, worst = self._world.network.conditions, self._worst(kind)
        strength = worst or 0.0
        calm = worst is None
        match kind:
            case "loss":
                weather.loss_rate = 0.0 if calm else 0.02 + 0.3 * strength**2
            case "delay":
                weather.max_delay = MAX_HEALTHY_DELAY_S if calm else 0.01 + 0.5 * strength**2
            case "doubling":
                weather.duplicate_rate = 0.0 if calm else 0.05 + 0.4 * strength
            case _:
                weather.reorder_rate = 0.0 if calm else 0.05 + 0.5 * strength

    def _slow_disks(self, fault: Fault, victim: Machine) -> None:
        """Slow one disk, or those of a majority: then a few fast ones may outrun them."""
        many = self._rng.random() < 0.3
        others = [machine for machine in self._machines.values() if machine is not victim]
        more = self._rng.sample(others, len(self._machines) // 2) if many else []
        for machine in [victim, *more]:
            self._slow_down(fault, machine)

    def _slow_down(self, fault: Fault, machine: Machine) -> None:
        self._slow.setdefault(fault, []).append(machine)
        self._set_slowness([machine])

    def _set_slowness(self, changed: list[Machine]) -> None:
        for machine in changed:
            slow = [fault.strength for fault, slowed in self._slow.items() if machine in slowed]
            machine.disk_slowdown = 10.0 ** (1.0 + 2.5 * max(slow)) if slow else 1.0

    def _skew(self, victim: Machine) -> None:
        worst = self._worst("skew", victim)
        rate = 1.0 if worst is None else 1.0 + (worst - 0.4) * 0.8
        victim.clock.skew(rate, self._world.events.now)

    def _cut(self, fault: Fault, links: list[Link]) -> None:
        self._world.network.cut(fault, links)
        self._world.monitor.set_partitioned(self._world.network.is_partitioned)

    def _sides(self, victim: Machine) -> dict[str, int]:
        """A minority around the victim is cut off, with some of the clients."""
        names = list(self._machines)
        others = [name for name in names if name != victim.name]
        size = self._rng.randint(1, (len(names) - 1) // 2)
        minority = {victim.name, *self._rng.sample(others, size - 1)}
        self._world.trace.add_event("fault", f"cut off: {'+'.join(sorted(minority))}")
        sides = {name: int(name in minority) for name in names}
        return sides | {client: int(self._rng.random() < 0.5) for client in self._clients}

    def _deaf_links(self, fault: Fault, victim: Machine) -> list[Link]:
        """Links to most other machines, or from them."""
        others = [name for name in self._machines if self._rng.random() < 0.6]
        if fault.strength < 0.5:
            return [(victim.name, other) for other in others]
        return [(other, victim.name) for other in others]

    def _cut_power(self, fault: Fault, machines: list[Machine], first: Machine) -> None:
        """Cut the power of machines, mostly at the worst time: when `first` has just written."""

        def cut() -> None:
            if fault in self._active:  # a slow disk may take longer than the fault lasts
                for machine in machines:
                    machine.stop(power_cut=True)

        if fault.strength < 0.2:
            cut()
        else:
            first.on_next_write = cut

    def _lie_in_wait(self, fault: Fault) -> None:
        moment = WEIGHTED_TRIGGERS[int(fault.strength * len(WEIGHTED_TRIGGERS))]
        slow = partial(self._slow_down, fault)
        self._ambushes[fault] = TriggeredFault(moment, self._world, self._rng, slow)
        self._world.trace.add_event("fault", f"ambush: {self._ambushes[fault]}")


_OF_ALL: dict[Kind, str] = {
    "loss": "the network",
    "delay": "the network",
    "doubling": "the network",
    "reordering": "the network",
    "ambush": "whoever comes by",
}
