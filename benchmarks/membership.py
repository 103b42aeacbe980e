"""Measure gossip detection latency and false positives in virtual time.

    python -m benchmarks.membership detection       [--trials 200]
    python -m benchmarks.membership false-positives [--hours 3000]
    python -m benchmarks.membership starved         [--trials 40]
    python -m benchmarks.membership all --json

Simulates 30 nodes, including five voters, with 5% message loss. In the "open" setup, all nodes
accept inbound connections. In "nat", 18 do not, and each uses three relays.

- detection: seconds until all nodes detect a join, a power loss and a killed process
  ("killed_all"). "killed" waits only for voters and nodes that accept connections. A new member's
  table row reaches each node within 0.5 s.
- false-positives: suspicions and declared deaths while all nodes are healthy.
- starved: the same counts from one node that alternately runs for up to 0.3 s and pauses for up to
  4 s over ten minutes, with and without local health and pause detection.
"""

import argparse
import json
import math
import multiprocessing
import statistics
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial

from ringrift.node.membership.member_state import Peer
from ringrift.node.membership.timing import GossipTiming, derive_gossip_timing
from ringrift.node.raft.timing import TIMINGS, Profile
from ringrift.node.sim.network import NetworkConditions
from tests.support.node.membership.fleet import Fleet

SIZE, VOTERS, LOSS_RATE = 30, 5, 0.05
INBOUND = {"open": SIZE, "nat": 12}
DELAYS: dict[Profile, tuple[float, float]] = {
    "local": (0.0001, 0.001),
    "lan": (0.0005, 0.01),
    "wan": (0.02, 0.15),
}
WARM_UP_S = 40.0
RUN_S = 1200.0
STARVED_S = 600.0


def build_member_table(setup: str) -> dict[str, Peer]:
    inbound = INBOUND[setup]
    return {
        f"n{i:02}": Peer(is_voter=i < VOTERS)
        if i < inbound
        else Peer(
            inbound=False,
            relays=frozenset({f"n{i % VOTERS:02}", f"n{(i + 1) % VOTERS:02}", f"n{5 + i % 7:02}"}),
        )
        for i in range(SIZE)
    }


def build_fleet(
    seed: int, setup: str, profile: Profile, timing: GossipTiming | None = None
) -> Fleet:
    fastest, slowest = DELAYS[profile]
    conditions = NetworkConditions(loss_rate=LOSS_RATE, min_delay=fastest, max_delay=slowest)
    timing = timing or derive_gossip_timing(TIMINGS[profile])
    return Fleet(seed, build_member_table(setup), timing, conditions)


def run_until(fleet: Fleet, condition: Callable[[], bool], limit: float = 120.0) -> float:
    """Advance the simulation in 10 ms steps until `condition` holds. Return the seconds elapsed."""
    started = fleet.events.now
    while not condition() and fleet.events.now < started + limit:
        fleet.events.run(fleet.events.now + 0.01)
    return fleet.events.now - started


def all_report_status(fleet: Fleet, nodes: Iterable[str], member: str, status: str) -> bool:
    now = fleet.events.now
    for name in nodes:
        entry = fleet.nodes[name].core.member_statuses(now).get(member)
        if entry is None or entry.status != status:
            return False
    return True


def run_detection_trial(profile: Profile, setup: str, seed: int) -> dict[str, float]:
    """Return detection times for a join, a power loss and a kill on three different nodes."""
    fleet = build_fleet(seed, setup, profile)
    full_table = dict(fleet.table)
    joiner, powered_off, killed = fleet.rng.sample(sorted(full_table), 3)
    if not full_table[joiner].inbound or all(joiner not in p.relays for p in full_table.values()):
        fleet.table = {name: peer for name, peer in full_table.items() if name != joiner}
    for name in fleet.table:
        fleet.start(name)
    fleet.events.run(WARM_UP_S)
    results: dict[str, float] = {}
    if joiner not in fleet.table:
        fleet.table = full_table
        fleet.start(joiner, lambda: 0.5 * fleet.rng.random())
        others = [name for name in fleet.nodes if name != joiner]
        results["join"] = run_until(
            fleet, lambda: all_report_status(fleet, others, joiner, "alive")
        )
    fleet.events.run(fleet.events.now + 10)
    fleet.cut_power(powered_off)
    results["power_loss"] = run_until(
        fleet, lambda: all_report_status(fleet, fleet.nodes, powered_off, "dead")
    )
    fleet.events.run(fleet.events.now + 10)
    fleet.kill(killed)
    witnesses = [name for name in fleet.nodes if full_table[name].is_witness]
    results["killed"] = run_until(
        fleet, lambda: all_report_status(fleet, witnesses, killed, "dead")
    )
    results["killed_all"] = results["killed"] + run_until(
        fleet, lambda: all_report_status(fleet, fleet.nodes, killed, "dead")
    )
    return results


def run_healthy_trial(
    profile: Profile, setup: str, duration_s: float, seed: int
) -> tuple[int, int]:
    """Return the numbers of suspicions and declared deaths in a healthy cluster."""
    fleet = build_fleet(seed, setup, profile)
    for name in fleet.table:
        fleet.start(name)
    fleet.events.run(duration_s)
    counters = [node.core.counters for node in fleet.nodes.values()]
    return sum(c.accused for c in counters), sum(c.declared for c in counters)


def run_starved_trial(
    profile: Profile, setup: str, local_health: bool, seed: int
) -> tuple[int, int]:
    """Return how often a CPU-starved node suspects healthy peers and declares them dead."""
    timing = derive_gossip_timing(TIMINGS[profile])
    if not local_health:
        timing = replace(timing, max_health_score=0, pause_threshold=math.inf)
    fleet = build_fleet(seed, setup, profile, timing)
    for name in fleet.table:
        fleet.start(name)
    fleet.events.run(WARM_UP_S)
    fleet.starve("n03", 0.3, 4.0, WARM_UP_S + STARVED_S)
    fleet.events.run(WARM_UP_S + STARVED_S)
    counters = fleet.nodes["n03"].core.counters
    return counters.accused, counters.declared


def summarize(values: list[float]) -> dict[str, float]:
    values = sorted(values)
    p99 = values[min(len(values) - 1, math.ceil(0.99 * len(values)) - 1)]
    return {
        "trials": len(values),
        "p50": round(statistics.median(values), 2),
        "p99": round(p99, 2),
        "max": round(values[-1], 2),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenario", choices=["detection", "false-positives", "starved", "all"])
    parser.add_argument("--profile", choices=list(TIMINGS), default="lan")
    parser.add_argument("--setup", choices=[*INBOUND, "both"], default="both")
    parser.add_argument("--trials", type=int, default=200)
    parser.add_argument("--hours", type=float, default=3000.0, help="node-hours over all setups")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    setups = list(INBOUND) if options.setup == "both" else [options.setup]
    results: dict[str, object] = {"profile": options.profile, "nodes": SIZE, "loss_rate": LOSS_RATE}
    with multiprocessing.Pool(options.jobs) as pool:
        for setup in setups:
            if options.scenario in ("detection", "all"):
                run_trial = partial(run_detection_trial, options.profile, setup)
                trials = pool.map(run_trial, range(options.trials), chunksize=4)
                for kind in ("join", "power_loss", "killed", "killed_all"):
                    results[f"{setup} {kind} s"] = summarize([t[kind] for t in trials if kind in t])
            if options.scenario in ("starved", "all"):
                counts: dict[str, dict[str, int]] = {}
                for name, local_health in (("with local health", True), ("without", False)):
                    run_trial = partial(run_starved_trial, options.profile, setup, local_health)
                    pairs = pool.map(run_trial, range(options.trials // 5), chunksize=1)
                    counts[name] = {
                        "suspicions": sum(a for a, _ in pairs),
                        "deaths": sum(d for _, d in pairs),
                    }
                results[f"{setup} starved"] = counts
        if options.scenario in ("false-positives", "all"):
            runs = math.ceil(options.hours * 3600 / (SIZE * RUN_S) / len(setups))
            suspicions = deaths = 0
            for setup in setups:
                run_trial = partial(run_healthy_trial, options.profile, setup, RUN_S)
                for a, d in pool.imap_unordered(run_trial, range(runs), chunksize=2):
                    suspicions, deaths = suspicions + a, deaths + d
            hours = runs * len(setups) * SIZE * RUN_S / 3600
            # Rule of three: with no events in n hours, the 95% upper bound on the rate is 3 / n.
            bound = 3.0 / hours if deaths == 0 else (deaths + 2 * math.sqrt(deaths) + 2) / hours
            results["false-positives"] = {
                "node_hours": round(hours),
                "suspicions": suspicions,
                "deaths": deaths,
                "deaths_per_1000_node_hours_95_bound": round(1000 * bound, 2),
            }
    if options.json:
        print(json.dumps(results, indent=2))
    else:
        for name, value in results.items():
            print(f"{name}: {value}")


if __name__ == "__main__":
    main()
