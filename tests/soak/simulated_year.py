"""Simulate a year of training and check that state size and disk usage stay bounded.

    python -m tests.soak.simulated_year [--days 365] [--games-per-s 100] [--nodes 50]

The replicated state, controllers and file replication and retention policies are real. Time, games
and nodes are simulated, for all twelve configurations. A tenth of the nodes are offline at night,
and five are permanently lost and replaced each day. Finally, a real node starts from the resulting
state. A simulated year takes about 30 minutes on one core.

Exits with status 1 if the state is too large or still growing, or a disk exceeds its limit.
The times of controller iterations and of startup depend on the machine, and are only printed.
"""

import argparse
import gc
import heapq
import itertools
import random
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from ringrift.client import Client, ClientError
from ringrift.cluster.pipeline.cluster import expiry
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts, evict_finished_work
from ringrift.cluster.pipeline.selfplay import fair_share
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training.retirement import retire
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.pipeline.training.training_jobs import schedule_training
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.members import Abilities, Boot, Reach
from ringrift.cluster.state.results import Claimed, Refused, Result, SessionOpened
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.state import MAX_STATE_BYTES, ClusterState
from ringrift.cluster.state.work import (
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Outcome,
    SelfplayOutcome,
    SelfplayWork,
    TrainingOutcome,
    TrainingWork,
)
from ringrift.node.data.placement import (
    ReplicaPlacement,
    RetentionPolicy,
    StoredFile,
    select_for_deletion,
)
from ringrift.node.lifecycle import backup
from ringrift.node.raft.autopilot import plan_format_upgrade
from ringrift.settings.schema import NodeSettings, PipelineSettings, PromotionSettings
from ringrift.wire.raft import NO_SESSION, Entry
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations

CONFIGS = tuple(
    f"{b}_{n}p" for b in ("hex8", "square8", "square19", "hexagonal") for n in (2, 3, 4)
)
# The default work item duration of ten minutes is shorter than one simulation step.
fair_share.TARGET_ITEM_S = 3_600.0
KINDS = ("selfplay", "training", "evaluation")
DAY_S, STEP_S = 86_400, 1_200
SLOTS, VOTERS = 1, 5
TRAINING_S, MATCH_S = 3_000.0, 1_200.0
SAMPLES_PER_GAME, BYTES_PER_GAME, MODEL_BYTES = 15, 1_900, 4_000_000
NODES_LOST_PER_DAY = 5
MAX_STATE_GROWTH = 1.05
"""Maximum growth factor of the state over the last quarter of the run."""
MAX_DISK_FACTOR = 1.5
"""Maximum disk usage, as a multiple of `node.max_unused_bytes`."""
START_MS = 1_800_000_000_000
CLUSTER_ID = "ab" * 16
PROFILE = """
[worker]
kinds = ["evaluation"]
[node]
disk_floor_bytes = 0
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
"""


@dataclass
class Machine:
    """A simulated node with its client session and stored files."""

    name: str
    boot: int = 0
    session: int = 0
    commands: int = 0
    sleeps: bool = False
    files: dict[str, StoredFile] = field(default_factory=dict[str, StoredFile])


class Simulation:
    """A simulated cluster. `now` is the virtual time in seconds."""

    def __init__(self, games_per_s: float, nodes: int, seed: int) -> None:
        self.rng, self.state, self.now = random.Random(seed), ClusterState(), 0.0
        self.games_per_slot_s = games_per_s / (nodes * SLOTS)
        # Size work items to take about an hour at any throughput.
        games = max(32, int(3_600 * self.games_per_slot_s))
        self.settings = PipelineSettings(
            configs=CONFIGS, selfplay_games_per_item=games, games_per_shard=games
        )
        self.machines: dict[str, Machine] = {}
        self.numbers = itertools.count(1)
        self.completions: list[tuple[float, int, int, str]] = []
        self.strength: dict[str, float] = {}
        self.leases = LeaseTable(LeaseTimeouts(2.5 * STEP_S, 10 * DAY_S, 3_600, 3_600))
        self.populator, self.turns = SelfplayScheduler(), itertools.count()
        self.allocation = ShareAllocator()
        self.max_iteration_s: dict[str, float] = defaultdict(float)
        self.refused, self.lost = Counter[str](), 0
        for number in range(nodes):
            self.join(sleeps=number >= VOTERS and number % 10 == 0)
        leader = next(iter(self.machines))
        voters = tuple(sorted(self.machines)[:VOTERS])
        self.propose(leader, c.ChangeVoters(), voters=voters)

    # Raft log.

    def apply_entry(
        self, command: c.Command, session: int, seq: int, voters: tuple[str, ...] | None = None
    ) -> Result:
        at_ms = START_MS + int(self.now * 1000)
        data = c.encode_command(command)
        entry = Entry(self.state.index + 1, 1, at_ms, session, seq, data, voters)
        return self.state.apply(entry).result

    def propose(
        self, node: str, command: c.Command, voters: tuple[str, ...] | None = None
    ) -> Result:
        machine = self.machines[node]
        machine.commands += 1
        result = self.apply_entry(command, machine.session, machine.commands, voters)
        if isinstance(result, Refused):
            self.refused[f"{type(command).__name__}: {result.reason[:60]}"] += 1
        return result

    def random_hash(self) -> str:
        return f"{self.rng.getrandbits(256):064x}"

    # Membership.

    def join(self, *, sleeps: bool = False) -> None:
        machine = Machine(f"node-{next(self.numbers):05d}", sleeps=sleeps)
        self.machines[machine.name] = machine
        self.boot(machine)

    def boot(self, machine: Machine) -> None:
        machine.boot, machine.commands = machine.boot + 1, 0
        opened = self.apply_entry(
            c.OpenSession(owner=machine.name, boot=machine.boot), NO_SESSION, 0
        )
        assert isinstance(opened, SessionOpened), opened
        machine.session = opened.session
        boot = Boot(
            boot=machine.boot, nonce=f"{self.rng.getrandbits(128):032x}", version="0.1.0",
            supports=NEWEST, signs=True, ephemeral=False, reach=Reach(),
            abilities=Abilities(KINDS, SLOTS, SLOTS, 1 << 36),
        )  # fmt: skip
        self.propose(
            machine.name, c.JoinMember(node=machine.name, name=machine.name, boot_record=boot)
        )

    def offline_nodes(self) -> set[str]:
        """Return the offline nodes. Nodes that sleep are offline for a third of each day."""
        night = self.now % DAY_S < DAY_S / 3
        return {machine.name for machine in self.machines.values() if machine.sleeps and night}

    def churn(self) -> None:
        """Replace random non-voters with new nodes, losing their files."""
        leader = next(iter(self.machines))
        replaceable = [name for name in self.machines if name not in self.state.voters]
        for name in self.rng.sample(replaceable, NODES_LOST_PER_DAY):
            removed = self.machines.pop(name)
            self.propose(leader, c.RevokeMember(member=name, by="alice"))
            self.join(sleeps=removed.sleeps)
        self.repair_replicas(list(self.state.needed_files()))

    # Work.

    def claim(self) -> None:
        offline = self.offline_nodes()
        for name in sorted(self.machines.keys() - offline):
            free = SLOTS - sum(
                count_required_slots(item, SLOTS) for item in self.state.work.claimed_by(name)
            )
            if free > 0 and self.state.filter_claimable_kinds(name, KINDS):
                boot = self.machines[name].boot
                claimed = self.propose(
                    name, c.ClaimWork(node=name, boot=boot, kinds=KINDS, slots=free)
                )
                assert isinstance(claimed, Claimed), claimed
                for number in claimed.items:
                    finish_at = self.now + self.duration_s(self.state.work.rows[number])
                    heapq.heappush(self.completions, (finish_at, number, claimed.claim, name))

    def duration_s(self, item: Item) -> float:
        match item.payload:
            case SelfplayWork(games=games):
                mean_s = games / self.games_per_slot_s
            case TrainingWork():
                mean_s = TRAINING_S
            case EvaluationWork():
                mean_s = MATCH_S
        return mean_s * self.rng.uniform(0.8, 1.2)

    def submit_results(self) -> None:
        """Submit the results of finished work on reachable nodes."""
        new: list[tuple[str, str]] = []
        while self.completions and self.completions[0][0] <= self.now:
            _, number, claim, name = heapq.heappop(self.completions)
            item = self.state.work.rows.get(number)
            if name not in self.machines or item is None or name in self.offline_nodes():
                continue
            if item.claim is None or item.claim.index != claim or not item.live:
                continue
            outcome, files = self.simulate_work(name, item, claim)
            self.propose(name, c.CompleteWork(item=number, claim=claim, outcome=outcome))
            for sha256, size in files:
                self.machines[name].files[sha256] = StoredFile(sha256, size, self.now)
                new.append((sha256, name))
        placement = ReplicaPlacement.from_state(self.state, self.offline_nodes())
        self.replicate([(sha256, [name]) for sha256, name in new], placement)

    def simulate_work(
        self, name: str, item: Item, claim: int
    ) -> tuple[Outcome, list[tuple[str, int]]]:
        match item.payload:
            case SelfplayWork(games=games, weights=weights):
                shard = ShardFacts(
                    sha256=self.random_hash(), bytes=games * BYTES_PER_GAME, config=item.config,
                    run_id=f"{self.rng.getrandbits(128):032x}", first_game=0, games=games,
                    decisions=60 * games, full_rows=SAMPLES_PER_GAME * games, steps=70 * games,
                    source=weights or "untrained",
                )  # fmt: skip
                self.propose(name, c.RegisterShard(item=item.id, claim=claim, shard=shard))
                return SelfplayOutcome(games, 60 * games, 1.0), [(shard.sha256, shard.bytes)]
            case TrainingWork(parent=parent, max_reuse=reuse, new_rows=new_rows):
                drawn = int(reuse * new_rows)
                model, optimizer = self.random_hash(), self.random_hash()
                self.strength[model] = self.strength.get(parent or "", 0.0) + self.rng.gauss(2, 9)
                training = TrainingOutcome(
                    model=model, bytes=MODEL_BYTES, dataset=self.random_hash(), rows=200_000,
                    rows_drawn=drawn, steps=drawn // 64, reuse=reuse, policy_loss=2.1,
                    value_loss=0.6, holdout_policy_loss=2.2, holdout_value_loss=0.61,
                    parameters_changed=True, seconds=TRAINING_S, state=optimizer,
                )  # fmt: skip
                return training, [(model, MODEL_BYTES), (optimizer, 2 * MODEL_BYTES)]
            case EvaluationWork(candidate=candidate, opponent=opponent, openings=openings):
                return self.simulate_match(item.config, candidate, opponent, openings), []

    def simulate_match(
        self, config: str, candidate: str, opponent: str, openings: int
    ) -> EvaluationOutcome:
        seats = int(config[-2])
        against = self.strength.get(opponent, -800.0 if opponent.startswith("random") else -100.0)
        odds = 10 ** ((self.strength[candidate] - against) / 400)
        histogram = [0] * (seats + 1)
        for _ in range(openings):
            histogram[sum(self.rng.random() < odds / (odds + seats - 1) for _ in range(seats))] += 1
        return EvaluationOutcome(tuple(histogram), openings, openings * seats, MATCH_S)

    # Files. Replication is instantaneous, and unused files are deleted daily.

    def repair_replicas(self, files: Sequence[tuple[str, str, tuple[str, ...]]]) -> None:
        placement = ReplicaPlacement.from_state(self.state, self.offline_nodes())
        self.replicate(
            [
                (sha256, list(holders))
                for sha256, _, holders in files
                if placement.count_missing(holders)
            ],
            placement,
        )

    def replicate(self, files: list[tuple[str, list[str]]], placement: ReplicaPlacement) -> None:
        received: dict[str, list[str]] = defaultdict(list)
        for sha256, holders in files:
            original = next(
                (self.machines[h].files.get(sha256) for h in holders if h in self.machines), None
            )
            if original is None:
                self.lost += 1
                continue
            for target in placement.choose_targets(sha256, holders):
                self.machines[target].files[sha256] = original._replace(at_s=self.now)
                received[target].append(sha256)
        for target, names in received.items():
            for offset in range(0, len(names), 512):
                hashes = tuple(names[offset : offset + 512])
                self.propose(target, c.ReportFiles(node=target, has=hashes))

    def clean_up(self) -> int:
        """Apply the retention policy and return the bytes used on the fullest disk."""
        needed = {file.sha256 for file in self.state.needed_files()}
        policy = RetentionPolicy(
            needed=needed, obsolete=set(), spare_bytes=NodeSettings().max_unused_bytes
        )
        for machine in self.machines.values():
            for sha256 in select_for_deletion(machine.files.values(), policy, self.now):
                del machine.files[sha256]
        return max(sum(f.bytes for f in m.files.values()) for m in self.machines.values())

    # The leader.

    def controllers(self) -> list[tuple[str, Callable[[], Sequence[c.Command]]]]:
        state, settings, offline, now = self.state, self.settings, self.offline_nodes(), self.now
        leases, term = self.leases, self.state.term
        wall_ms = START_MS + int(now * 1000)
        return [
            ("format", lambda: plan_format_upgrade(state, offline)),
            (
                "populator",
                lambda: self.populate(state.members.count_active_slots(offline), wall_ms),
            ),
            ("training-trigger", lambda: schedule_training(state, settings, offline)),
            ("retirement", lambda: retire(state, settings, next(self.turns), wall_ms)),
            ("evaluation", lambda: schedule_evaluations(state, settings)),
            ("promotion", lambda: decide_promotions(state, PromotionSettings())),
            ("generator", lambda: choose_selfplay_models(state, offline)),
            ("lost-champions", lambda: leases.replace_lost_champions(term, state, offline, now)),
            ("claim-expiry", lambda: leases.expire_claims(term, state, now)),
            ("reaper", lambda: leases.reap_claims(term, state, now)),
            ("releaser", lambda: leases.relax_constraints(term, state, now)),
            ("session-expiry", lambda: leases.expire_sessions(term, state, now)),
            (expiry.NAME, lambda: expiry.expire_tokens(state, wall_ms)),
            (
                "eviction",
                lambda: evict_finished_work(state, settings.terminal_retention_s, wall_ms),
            ),
        ]

    def populate(self, slots: int, wall_ms: int) -> Sequence[c.Command]:
        shares = self.allocation.compute(self.state, self.settings, None, wall_ms)
        return self.populator.decide(self.state, self.settings, slots, shares)

    def run_controllers(self) -> None:
        """Run and time one iteration of every controller.

        Garbage collection is disabled while timing, since it would also scan simulator objects.
        """
        leader = self.state.voters[0]
        for name in sorted(self.machines.keys() - self.offline_nodes()):
            claims = [
                (item.id, item.claim.index)
                for item in self.state.work.claimed_by(name)
                if item.claim
            ]
            self.leases.renew(self.state.term, self.state, name, claims, self.now)
        for name, choose in self.controllers():
            gc.disable()
            started = time.thread_time()
            commands = choose()
            self.max_iteration_s[name] = max(
                self.max_iteration_s[name], time.thread_time() - started
            )
            gc.enable()
            for command in commands:
                self.propose(leader, command)

    def step(self) -> None:
        self.now += STEP_S
        self.submit_results()
        self.run_controllers()
        self.claim()

    def report(self, day: int, fullest: int) -> None:
        games = sum(self.state.shards.totals_for(config).games for config in CONFIGS)
        print(
            f"day {day:3}: {games:13,} games, {len(self.state.shards.rows):6,} shards and "
            f"{len(self.state.models.rows):5,} models, "
            f"state {self.state.size_bytes / 2**20:4.1f} MiB, "
            f"fullest disk {fullest / 2**30:4.1f} GiB",
            flush=True,
        )


def measure_startup(state: ClusterState) -> float:
    """Return the seconds until a real node restored from `state` serves its first request."""
    with tempfile.TemporaryDirectory(prefix="year-") as directory:
        folder = Path(directory)
        chunks = state.snapshot(CLUSTER_ID)
        backup.save((len(chunk).to_bytes(4, "big") + chunk for chunk in chunks), folder / "state")
        ringrift = [sys.executable, "-c", "from ringrift.cli.main import main; main()"]
        profile = folder / "p.toml"
        profile.write_text(PROFILE)
        subprocess.run(
            [*ringrift, "operator", "snapshot", "restore", folder / "state", "--name", "after",
             "--confirm", CLUSTER_ID[:8], "--profile", profile, "--data", folder / "d"],
            check=True, stdout=subprocess.DEVNULL,
        )  # fmt: skip
        started = time.monotonic()
        node = subprocess.Popen(
            [sys.executable, "-m", "ringrift.node", "--profile", profile, "--data", folder / "d",
             "--port-offset", "800"]
        )  # fmt: skip
        try:
            while node.poll() is None:
                try:
                    Client(folder / "d" / "node.sock").status()
                    return time.monotonic() - started
                except ClientError:
                    time.sleep(0.05)
            raise SystemExit(f"The node exited with status {node.returncode}")
        finally:
            node.terminate()
            node.wait()


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--days", type=int, default=365)
    parser.add_argument("--games-per-s", type=float, default=100.0)
    parser.add_argument("--nodes", type=int, default=50)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    simulation = Simulation(options.games_per_s, options.nodes, options.seed)
    gc.collect()
    gc.freeze()
    sizes, disks = list[int](), list[int]()
    for day in range(1, options.days + 1):
        for _ in range(DAY_S // STEP_S):
            simulation.step()
        simulation.churn()
        sizes.append(simulation.state.size_bytes)
        disks.append(simulation.clean_up())
        if day % 30 == 0 or day == options.days:
            simulation.report(day, disks[-1])
    slowest, *others = sorted(
        simulation.max_iteration_s, key=simulation.max_iteration_s.__getitem__, reverse=True
    )
    longest = (
        f"{name}, {1e3 * simulation.max_iteration_s[name]:.0f} ms"
        for name in (slowest, *others[:3])
    )
    print("Slowest controller iterations:", "; ".join(longest))
    print(f"{simulation.lost} files lost their last replica")
    for reason, count in simulation.refused.most_common(5):
        print(f"rejected {count} times: {reason}")
    startup_s = measure_startup(simulation.state)
    print(f"{simulation.state.index:,} entries; node startup took {startup_s:.1f} s")
    failures = {
        "the state exceeded its size limit": max(sizes) > MAX_STATE_BYTES,
        "the state is still growing": sizes[-1] > MAX_STATE_GROWTH * sizes[-len(sizes) // 4],
        "a disk exceeded its size limit": max(disks)
        > MAX_DISK_FACTOR * NodeSettings().max_unused_bytes,
    }
    print(
        "; ".join(message for message, failed in failures.items() if failed) or "All checks passed."
    )
    return int(any(failures.values()))


if __name__ == "__main__":
    sys.exit(main())
