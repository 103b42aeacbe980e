"""Have a cluster train for a simulated year: state flat, disks bounded, the leader quick?

    .venv/bin/python benchmarks/soak_sim.py [--days 365] [--games-per-s 100] [--nodes 50] [--seed 1]

Twelve configurations. Real are the replicated state, all that the leader decides, and the rules by
which files are copied and deleted; time, games and machines are made up. A tenth of the machines
sleep at night, and every day some vanish with their disks while others join.

Prints a line a month. At the end a real node starts on the state that is left. Exit status 1 when
the state outgrew its bound or still grows, a disk did, a round of a controller took over 50 ms of
the processor, or the start over 10 s. A year takes half an hour of a core.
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
from ringrift.node.data.placement import ReplicaPlacement, StoredFile, select_for_deletion
from ringrift.node.lifecycle import backup
from ringrift.node.pipeline import allocation, expiry
from ringrift.node.pipeline.allocation import ShareAllocator
from ringrift.node.pipeline.evaluation import (
    choose_selfplay_models,
    decide_promotions,
    schedule_evaluations,
)
from ringrift.node.pipeline.expiry import LeaseTable, LeaseTimeouts, evict_finished_work
from ringrift.node.pipeline.retirement import retire
from ringrift.node.pipeline.selfplay import Populator, count_active_slots
from ringrift.node.pipeline.training import schedule_training, slots_required
from ringrift.node.raft.autopilot import plan_format_upgrade
from ringrift.node.runtime.settings import NodeSettings, PipelineSettings, PromotionSettings
from ringrift.node.state import commands as c
from ringrift.node.state.formats import NEWEST
from ringrift.node.state.members import Abilities, Boot, Reach
from ringrift.node.state.results import Claimed, Refused, Result, SessionOpened
from ringrift.node.state.shards import ShardFacts
from ringrift.node.state.state import MAX_STATE_BYTES, ClusterState
from ringrift.node.state.work import (
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Outcome,
    SelfplayOutcome,
    SelfplayWork,
    TrainingOutcome,
    TrainingWork,
)
from ringrift.wire.raft import NO_SESSION, Entry

CONFIGS = tuple(
    f"{b}_{n}p" for b in ("hex8", "square8", "square19", "hexagonal") for n in (2, 3, 4)
)
allocation.TARGET_ITEM_S = (
    3_600.0  # time passes in steps that are longer than the usual ten minutes
)
KINDS = ("selfplay", "training", "evaluation")
DAY_S, STEP_S = 86_400, 1_200
SLOTS, VOTERS = 1, 5
FIT_S, MATCH_S = 3_000.0, 1_200.0
ROWS_A_GAME, BYTES_A_GAME, NETWORK_BYTES = 15, 1_900, 4_000_000
LOST_A_DAY = 5
ROUND_S, START_S = 0.05, 10.0
GROWTH = 1.05
"""The state may be so much larger than a quarter of the time ago."""
DISK = 1.5
"""A disk may hold so many times what nodes keep of files that nothing needs."""
START_MS = 1_800_000_000_000
INCARNATION = "ab" * 16


@dataclass
class Machine:
    """A node: its session, what it works on, and its files."""

    name: str
    boot: int = 0
    session: int = 0
    commands: int = 0
    sleeps: bool = False
    files: dict[str, StoredFile] = field(default_factory=dict[str, StoredFile])


class Year:
    """The cluster, at `now` seconds since its first day."""

    def __init__(self, games_per_s: float, nodes: int, seed: int) -> None:
        self.rng, self.state, self.now = random.Random(seed), ClusterState(), 0.0
        self.games_a_slot = games_per_s / (nodes * SLOTS)
        # An item is to take about an hour, whatever the speed.
        games = max(32, int(3_600 * self.games_a_slot))
        self.settings = PipelineSettings(
            configs=CONFIGS, selfplay_games_per_item=games, games_per_shard=games
        )
        self.machines: dict[str, Machine] = {}
        self.numbers = itertools.count(1)
        self.ends: list[tuple[float, int, int, str]] = []
        self.strength: dict[str, float] = {}
        self.leases = LeaseTable(LeaseTimeouts(2.5 * STEP_S, 10 * DAY_S, 3_600, 3_600))
        self.populator, self.turns = Populator(), itertools.count()
        self.allocation = ShareAllocator()
        self.rounds: dict[str, float] = defaultdict(float)
        self.refused, self.lost = Counter[str](), 0
        for number in range(nodes):
            self.join(sleeps=number >= VOTERS and number % 10 == 0)
        leader = next(iter(self.machines))
        voters = tuple(sorted(self.machines)[:VOTERS])
        self.do(leader, c.ChangeVoters(), voters=voters)

    # Entries of the log.

    def entry(
        self, command: c.Command, session: int, seq: int, voters: tuple[str, ...] | None = None
    ) -> Result:
        at_ms = START_MS + int(self.now * 1000)
        data = c.encode_command(command)
        entry = Entry(self.state.index + 1, 1, at_ms, session, seq, data, voters)
        return self.state.apply(entry).result

    def do(self, node: str, command: c.Command, voters: tuple[str, ...] | None = None) -> Result:
        machine = self.machines[node]
        machine.commands += 1
        result = self.entry(command, machine.session, machine.commands, voters)
        if isinstance(result, Refused):
            self.refused[f"{type(command).__name__}: {result.reason[:60]}"] += 1
        return result

    def sha(self) -> str:
        return f"{self.rng.getrandbits(256):064x}"

    # Machines that come and go.

    def join(self, *, sleeps: bool = False) -> None:
        machine = Machine(f"node-{next(self.numbers):05d}", sleeps=sleeps)
        self.machines[machine.name] = machine
        self.boot(machine)

    def boot(self, machine: Machine) -> None:
        machine.boot, machine.commands = machine.boot + 1, 0
        opened = self.entry(c.OpenSession(owner=machine.name, boot=machine.boot), NO_SESSION, 0)
        assert isinstance(opened, SessionOpened), opened
        machine.session = opened.session
        life = Boot(
            boot=machine.boot, nonce=f"{self.rng.getrandbits(128):032x}", version="0.1.0",
            supports=NEWEST, signs=True, ephemeral=False, reach=Reach(),
            abilities=Abilities(KINDS, SLOTS, SLOTS, 1 << 36),
        )  # fmt: skip
        self.do(machine.name, c.JoinMember(node=machine.name, name=machine.name, life=life))

    def away(self) -> set[str]:
        """Those that sleep now: for a third of each day."""
        night = self.now % DAY_S < DAY_S / 3
        return {machine.name for machine in self.machines.values() if machine.sleeps and night}

    def churn(self) -> None:
        """Some machines vanish with their disks, others take their places."""
        leader = next(iter(self.machines))
        replaceable = [name for name in self.machines if name not in self.state.voters]
        for name in self.rng.sample(replaceable, LOST_A_DAY):
            gone = self.machines.pop(name)
            self.do(leader, c.RevokeMember(member=name, by="alice"))
            self.join(sleeps=gone.sleeps)
        self.copy_files(list(self.state.needed_files()))

    # Work.

    def claim(self) -> None:
        away = self.away()
        for name in sorted(self.machines.keys() - away):
            free = SLOTS - sum(
                slots_required(it.kind, SLOTS) for it in self.state.work.claimed_by(name)
            )
            if free > 0 and self.state.claimable(name, KINDS):
                boot = self.machines[name].boot
                claimed = self.do(name, c.ClaimWork(node=name, boot=boot, kinds=KINDS, slots=free))
                assert isinstance(claimed, Claimed), claimed
                for number in claimed.items:
                    ends = self.now + self.length_s(self.state.work.rows[number])
                    heapq.heappush(self.ends, (ends, number, claimed.claim, name))

    def length_s(self, item: Item) -> float:
        match item.payload:
            case SelfplayWork(games=games):
                usual = games / self.games_a_slot
            case TrainingWork():
                usual = FIT_S
            case EvaluationWork():
                usual = MATCH_S
        return usual * self.rng.uniform(0.8, 1.2)

    def hand_in(self) -> None:
        """What is done by now, of machines that are still there."""
        new: list[tuple[str, str]] = []
        while self.ends and self.ends[0][0] <= self.now:
            _, number, claim, name = heapq.heappop(self.ends)
            item = self.state.work.rows.get(number)
            if name not in self.machines or item is None or name in self.away():
                continue
            if item.claim is None or item.claim.index != claim or not item.live:
                continue
            outcome, files = self.outcome(name, item, claim)
            self.do(name, c.CompleteWork(item=number, claim=claim, outcome=outcome))
            for sha256, size in files:
                self.machines[name].files[sha256] = StoredFile(sha256, size, self.now)
                new.append((sha256, name))
        keepers = ReplicaPlacement.from_state(self.state, self.away())
        self.copy([(sha256, [name]) for sha256, name in new], keepers)

    def outcome(self, name: str, item: Item, claim: int) -> tuple[Outcome, list[tuple[str, int]]]:
        match item.payload:
            case SelfplayWork(games=games, weights=weights):
                shard = ShardFacts(
                    sha256=self.sha(), bytes=games * BYTES_A_GAME, config=item.config,
                    run_id=f"{self.rng.getrandbits(128):032x}", first_game=0, games=games,
                    decisions=60 * games, full_rows=ROWS_A_GAME * games, steps=70 * games,
                    source=weights or "untrained",
                )  # fmt: skip
                self.do(name, c.RegisterShard(item=item.id, claim=claim, shard=shard))
                return SelfplayOutcome(games, 60 * games, 1.0), [(shard.sha256, shard.bytes)]
            case TrainingWork(parent=parent):
                network, optimiser = self.sha(), self.sha()
                self.strength[network] = self.strength.get(parent or "", 0.0) + self.rng.gauss(2, 9)
                fit = TrainingOutcome(
                    model=network, bytes=NETWORK_BYTES, dataset=self.sha(), rows=200_000,
                    rows_drawn=800_000, steps=12_500, reuse=4.0, policy_loss=2.1, value_loss=0.6,
                    holdout_policy_loss=2.2, holdout_value_loss=0.61, parameters_changed=True,
                    seconds=FIT_S, state=optimiser,
                )  # fmt: skip
                return fit, [(network, NETWORK_BYTES), (optimiser, 2 * NETWORK_BYTES)]
            case EvaluationWork(candidate=candidate, opponent=opponent, openings=openings):
                return self.match(item.config, candidate, opponent, openings), []

    def match(self, config: str, candidate: str, opponent: str, openings: int) -> EvaluationOutcome:
        seats = int(config[-2])
        against = self.strength.get(opponent, -800.0 if opponent.startswith("random") else -100.0)
        odds = 10 ** ((self.strength[candidate] - against) / 400)
        histogram = [0] * (seats + 1)
        for _ in range(openings):
            histogram[sum(self.rng.random() < odds / (odds + seats - 1) for _ in range(seats))] += 1
        return EvaluationOutcome(tuple(histogram), openings, openings * seats, MATCH_S)

    # Files: copies come at once, and what nothing needs goes once a day.

    def copy_files(self, files: Sequence[tuple[str, str, tuple[str, ...]]]) -> None:
        keepers = ReplicaPlacement.from_state(self.state, self.away())
        self.copy(
            [
                (sha256, list(holders))
                for sha256, _, holders in files
                if keepers.count_missing(holders)
            ],
            keepers,
        )

    def copy(self, files: list[tuple[str, list[str]]], keepers: ReplicaPlacement) -> None:
        told: dict[str, list[str]] = defaultdict(list)
        for sha256, holders in files:
            original = next(
                (self.machines[h].files.get(sha256) for h in holders if h in self.machines), None
            )
            if original is None:
                self.lost += 1
                continue
            for taker in keepers.choose_targets(sha256, holders):
                self.machines[taker].files[sha256] = original._replace(at_s=self.now)
                told[taker].append(sha256)
        for taker, names in told.items():
            for begin in range(0, len(names), 512):
                has = tuple(names[begin : begin + 512])
                self.do(taker, c.ReportFiles(node=taker, has=has))

    def clean_up(self) -> int:
        """Delete as nodes do; returns the bytes on the fullest disk."""
        needed = {file.sha256 for file in self.state.needed_files()}
        spare = NodeSettings().spare_file_bytes
        for machine in self.machines.values():
            for gone in select_for_deletion(machine.files.values(), needed, set(), spare, self.now):
                del machine.files[gone]
        return max(sum(f.bytes for f in m.files.values()) for m in self.machines.values())

    # The leader.

    def controllers(self) -> list[tuple[str, Callable[[], Sequence[c.Command]]]]:
        state, settings, away, now = self.state, self.settings, self.away(), self.now
        leases, term = self.leases, self.state.term
        wall_ms = START_MS + int(now * 1000)
        return [
            ("format", lambda: plan_format_upgrade(state, away)),
            ("populator", lambda: self.populate(count_active_slots(state, away), wall_ms)),
            ("training-trigger", lambda: schedule_training(state, settings, away)),
            ("retirement", lambda: retire(state, settings, next(self.turns), wall_ms)),
            ("evaluation", lambda: schedule_evaluations(state, settings)),
            ("promotion", lambda: decide_promotions(state, PromotionSettings())),
            ("generator", lambda: choose_selfplay_models(state, away)),
            ("lost-champions", lambda: leases.replace_lost_champions(term, state, away, now)),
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

    def lead(self) -> None:
        """One round of every controller, each timed without collections of garbage: they go through
        all that this simulation has beside the state."""
        leader = self.state.voters[0]
        for name in sorted(self.machines.keys() - self.away()):
            claims = [
                (it.id, it.claim.index) for it in self.state.work.claimed_by(name) if it.claim
            ]
            self.leases.renew(self.state.term, self.state, name, claims, self.now)
        for name, choose in self.controllers():
            gc.disable()
            begin = time.thread_time()
            commands = choose()
            self.rounds[name] = max(self.rounds[name], time.thread_time() - begin)
            gc.enable()
            for command in commands:
                self.do(leader, command)

    def step(self) -> None:
        self.now += STEP_S
        self.hand_in()
        self.lead()
        self.claim()

    def tell(self, day: int, fullest: int) -> None:
        games = sum(self.state.shards.totals_for(config).games for config in CONFIGS)
        print(
            f"day {day:3}: {games:13,} games, {len(self.state.shards.rows):6,} shards and "
            f"{len(self.state.models.rows):5,} networks known, "
            f"state {self.state.size_bytes / 2**20:4.1f} MiB, "
            f"fullest disk {fullest / 2**30:4.1f} GiB",
            flush=True,
        )


def start_s(state: ClusterState) -> float:
    """How long a real node takes from its start to its first answer, with this state."""
    with tempfile.TemporaryDirectory(prefix="year-") as directory:
        folder = Path(directory)
        chunks = state.snapshot(INCARNATION)
        backup.save((len(it).to_bytes(4, "big") + it for it in chunks), folder / "state")
        ringrift = [sys.executable, "-c", "from ringrift.cli.main import main; main()"]
        profile = folder / "p.toml"
        profile.write_text("[worker]\nkinds = ['evaluation']\n[node]\ndisk_floor_bytes = 0\n")
        subprocess.run(
            [*ringrift, "operator", "snapshot", "restore", folder / "state", "--name", "after",
             "--confirm", INCARNATION[:8], "--profile", profile, "--data", folder / "d"],
            check=True, stdout=subprocess.DEVNULL,
        )  # fmt: skip
        begin = time.monotonic()
        node = subprocess.Popen(
            [sys.executable, "-m", "ringrift.node", "--profile", profile, "--data", folder / "d",
             "--port-offset", "800"]
        )  # fmt: skip
        try:
            while node.poll() is None:
                try:
                    Client(folder / "d" / "node.sock").status()
                    return time.monotonic() - begin
                except ClientError:
                    time.sleep(0.05)
            raise SystemExit(f"the node ended with {node.returncode}")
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
    year = Year(options.games_per_s, options.nodes, options.seed)
    gc.collect()
    gc.freeze()
    sizes, disks = list[int](), list[int]()
    for day in range(1, options.days + 1):
        for _ in range(DAY_S // STEP_S):
            year.step()
        year.churn()
        sizes.append(year.state.size_bytes)
        disks.append(year.clean_up())
        if day % 30 == 0 or day == options.days:
            year.tell(day, disks[-1])
    slowest, *others = sorted(year.rounds, key=year.rounds.__getitem__, reverse=True)
    longest = (f"{name}, {1e3 * year.rounds[name]:.0f} ms" for name in (slowest, *others[:3]))
    print("longest rounds of controllers:", "; ".join(longest))
    print(f"{year.lost} files were lost with the last machine that had them")
    for reason, count in year.refused.most_common(5):
        print(f"refused {count} times: {reason}")
    took_s = start_s(year.state)
    print(f"{year.state.index:,} entries; a node starts on this state in {took_s:.1f} s")
    faults = {
        "the state outgrew its bound": max(sizes) > MAX_STATE_BYTES,
        "the state still grows": sizes[-1] > GROWTH * sizes[-len(sizes) // 4],
        "a disk outgrew its bound": max(disks) > DISK * NodeSettings().spare_file_bytes,
        "a controller took too long": year.rounds[slowest] > ROUND_S,
        "the start took too long": took_s > START_S,
    }
    print("; ".join(fault for fault, is_so in faults.items() if is_so) or "all bounds held")
    return int(any(faults.values()))


if __name__ == "__main__":
    sys.exit(main())
