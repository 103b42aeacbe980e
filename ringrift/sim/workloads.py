"""Workloads for simulated clients: workers, readers, operators and the format upgrade."""

import math
import random
from collections.abc import Callable, Sequence
from hashlib import sha256

from ringrift.cluster.pipeline.cluster.expiry import ClaimKey
from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.members import Abilities, Boot
from ringrift.cluster.state.results import Claimed, Queued, SessionLost, SessionOpened
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import Kind, SelfplayOutcome, SelfplayWork
from ringrift.sim.checkers.history import Now
from ringrift.sim.clients import (
    Propose,
    Read,
    Reconfigure,
    RequestBody,
    Response,
    TransferLeadership,
)
from ringrift.sim.machine import SimulationContext
from ringrift.wire.raft import NO_SESSION, Entry, Voters

CONFIG = "hex8_2p"
WORK = SelfplayWork(8, 8, 8, 16, 8, 8, 4, 0.25)
MAX_QUEUED = 30
MIN_VOTERS = 3
PARTITIONED_INTERVAL_S = 1.2
UPGRADE_DURATION_S = 4.0
"""Total pause between the steps of an upgrade, so that faults can interrupt it."""


class Worker:
    """A workload that opens a session, joins with a token and exercises the work queue.

    It creates items with dependencies and target nodes, and claims, completes, fails, cancels and
    retries them. Occasionally it abandons a claim, idles until its session expires, or restarts.
    After a restart it sends one late command from the previous boot.
    """

    def __init__(self, name: str, rng: random.Random, interval: float) -> None:
        self.name = name
        self.held: list[ClaimKey] = []
        self._rng, self._interval = rng, interval
        self._boot = 1
        self._session: int | None = None
        self._seq = 0
        self._member = False
        self._games = 0
        self._todo: list[c.Command] = []
        self._queued = 0
        self._recent_items: list[int] = []
        self._stale_request: Propose | None = None
        self._sent_stale_request = False

    def next_delay(self) -> float:
        if self._rng.random() < 0.004:
            return self._rng.uniform(14.0, 25.0)
        return self._rng.expovariate(1.0 / self._interval)

    def next_request(self) -> RequestBody | None:
        rng, self._sent_stale_request = self._rng, False
        if self._session is None:
            opened = c.OpenSession(owner=self.name, boot=self._boot)
            return Propose(NO_SESSION, 0, c.encode_command(opened))
        if not self._member:
            self._todo = [
                *_make_admission(self.name),
                _make_join(self.name, self._boot, formats.NEWEST, ("selfplay",)),
                c.SetConfigMode(config=CONFIG, mode="active", by=self.name),
            ]
            self._member = True
        if self._stale_request is not None:
            stale, self._stale_request, self._sent_stale_request = self._stale_request, None, True
            return stale
        if not self._todo and rng.random() < 0.15:
            return Read()
        command = self._todo.pop(0) if self._todo else self._choose_command()
        if command is None:
            return None
        self._seq += 1
        return Propose(self._session, self._seq, c.encode_command(command))

    def on_response(self, response: Response) -> None:
        match response.result:
            case SessionOpened(session=session):
                self._session, self._seq = session, 0
            case SessionLost() if not self._sent_stale_request:
                self._session = None
            case Queued(item=item):
                self._queued += 1
                self._recent_items = [*self._recent_items[-7:], item]
            case Claimed(claim=claim, items=items):
                self.held += [(item, claim) for item in items]
                self._queued = max(0, self._queued - len(items))
            case _:
                pass

    def _choose_command(self) -> c.Command | None:
        rng = self._rng
        draw = rng.random()
        if draw < 0.005 and self._session is not None:
            stale = c.encode_command(_make_add_work(50))
            self._stale_request = Propose(self._session, self._seq + 1, stale)
            self._boot, self._session, self._member = self._boot + 1, None, False
            self.held.clear()
            return None
        if self.held and draw < 0.55:
            return self._finish_claim(*self.held.pop(rng.randrange(len(self.held))))
        if draw < 0.75 and self._queued < MAX_QUEUED:
            return self._choose_new_work()
        if draw < 0.78 and self._recent_items:
            item = rng.choice(self._recent_items)
            self._todo.append(c.RetryWork(item=item, by=self.name))
            return c.CancelWork(item=item, by=self.name)
        return c.ClaimWork(node=self.name, boot=self._boot, kinds=("selfplay",), slots=2)

    def _choose_new_work(self) -> c.AddWork:
        rng = self._rng
        depends = self._recent_items and rng.random() < 0.2
        return _make_add_work(
            rng.choice((50, 60)),
            depends_on=(rng.choice(self._recent_items),) if depends else (),
            target=self.name if rng.random() < 0.1 else None,
        )

    def _finish_claim(self, item: int, claim: int) -> c.Command | None:
        draw = self._rng.random()
        if draw < 0.15:
            return None  # abandon the claim, so that its lease expires
        if draw < 0.25:
            return c.FailWork(item=item, claim=claim, reason="job crashed")
        if draw < 0.35:
            return c.ReturnWork(item=item, claim=claim, reason="preempted")
        self._todo.append(
            c.CompleteWork(item=item, claim=claim, outcome=SelfplayOutcome(8, 100, 1.0))
        )
        return c.RegisterShard(item=item, claim=claim, shard=self._make_shard())

    def _make_shard(self) -> ShardFacts:
        number, self._games = self._games, self._games + 8
        return ShardFacts(
            sha256=f"{self._rng.getrandbits(256):064x}",
            bytes=5000,
            config=CONFIG,
            run_id=f"{self._rng.getrandbits(128):032x}",
            first_game=number,
            games=8,
            decisions=100,
            full_rows=25,
            steps=200,
            source="untrained",
        )


class Reader:
    """A read-only workload.

    The client keeps using the same node as long as it responds, even if it is a stale leader.
    """

    def __init__(self, rng: random.Random, interval: float) -> None:
        self._rng, self._interval = rng, interval

    def next_delay(self) -> float:
        return self._rng.expovariate(1.0 / self._interval)

    def next_request(self) -> RequestBody:
        return Read()

    def on_response(self, response: Response) -> None:
        pass


class Operator:
    """A workload that changes voters and transfers leadership, more often during partitions.

    It sometimes requests two transfers back to back, so that two voters campaign.
    """

    def __init__(
        self,
        rng: random.Random,
        context: SimulationContext,
        voters: Callable[[], Voters],
        interval: float,
    ) -> None:
        self._rng, self._context, self._voters, self._interval = rng, context, voters, interval
        self._transferring, self._transfer_probability = False, rng.uniform(0.1, 0.7)

    def next_delay(self) -> float:
        if self._transferring and self._rng.random() < 0.6:
            return 0.0
        interval = (
            min(self._interval, PARTITIONED_INTERVAL_S)
            if self._context.network.is_partitioned
            else self._interval
        )
        return self._rng.expovariate(1.0 / interval)

    def next_request(self) -> RequestBody | None:
        rng, voters = self._rng, self._voters()
        self._transferring = rng.random() < self._transfer_probability
        if self._transferring:
            return TransferLeadership(rng.random())
        others = [node for node in self._context.machines if node not in voters]
        changed = set(voters)
        if others and (len(voters) <= MIN_VOTERS or rng.random() < 0.6):
            changed.add(rng.choice(others))
        elif len(voters) > MIN_VOTERS:
            changed.remove(rng.choice(voters))
        else:
            return None
        return Reconfigure(tuple(sorted(changed)), c.encode_command(c.ChangeVoters()))

    def on_response(self, response: Response) -> None:
        pass


class Upgrader:
    """A workload that upgrades a cluster from `first_format`, beginning at `upgrade_at`.

    Each machine announces a newer build, and the format then rises one step at a time.
    """

    name = "upgrader"

    def __init__(
        self, nodes: Sequence[str], first_format: int, upgrade_at: float, now: Now
    ) -> None:
        self._now = now
        self._session: int | None = None
        self._seq = 0
        targets = range(first_format + 1, formats.NEWEST + 1)
        upgrade: list[c.Command] = [_make_join(node, 2, formats.NEWEST) for node in nodes]
        upgrade += [c.RaiseFormat(format=target, by=self.name) for target in targets]
        self._schedule = [
            (upgrade_at + UPGRADE_DURATION_S * step / len(upgrade), command)
            for step, command in enumerate(upgrade)
        ]

    def next_delay(self) -> float:
        return max(0.0, self._schedule[0][0] - self._now()) if self._schedule else math.inf

    def next_request(self) -> RequestBody:
        if self._session is None:
            return Propose(NO_SESSION, 0, c.encode_command(c.OpenSession(owner=self.name, boot=1)))
        self._seq += 1
        return Propose(self._session, self._seq, c.encode_command(self._schedule[0][1]))

    def on_response(self, response: Response) -> None:
        match response.result:
            case SessionOpened(session=session):
                self._session = session
                self._seq = 0
            case SessionLost():
                self._session = None  # Every command is safe to repeat in the next session.
            case _:
                del self._schedule[0]


def build_setup_entries(nodes: Sequence[str], state_format: int, after: Entry) -> tuple[Entry, ...]:
    """Return the entries that register the machines as members that support `state_format`."""
    commands: list[c.Command] = [c.OpenSession(owner="setup", boot=1)]
    for node in nodes:
        commands += [*_make_admission(node), _make_join(node, 1, state_format)]
    session = after.index + 1
    return tuple(
        Entry(session + seq, after.term, 0, session if seq else NO_SESSION, seq, encoded)
        for seq, encoded in enumerate(map(c.encode_command, commands))
    )


def _derive_secret(label: str, node: str) -> str:
    return sha256(f"{label} of {node}".encode()).hexdigest()


def _make_admission(node: str) -> list[c.Command]:
    """Return the commands that admit a node. They have no effect on a member."""
    token = _derive_secret("token", node)
    return [
        c.CreateToken(token=token, role="node", lifetime_s=900, by=node),
        c.AdmitMember(
            token=token, member=node, name=node, key=_derive_secret("key", node), by=node
        ),
    ]


def _make_join(node: str, boot: int, supports: int, kinds: tuple[Kind, ...] = ()) -> c.JoinMember:
    record = Boot(
        boot=boot,
        nonce=f"{boot:032x}",
        version="1",
        supports=supports,
        abilities=Abilities(kinds=kinds, slots=2, cores=2, memory_bytes=0),
    )
    return c.JoinMember(node=node, name=node, boot_record=record, key=_derive_secret("key", node))


def _make_add_work(
    priority: int, depends_on: tuple[int, ...] = (), target: str | None = None
) -> c.AddWork:
    return c.AddWork(
        config=CONFIG,
        payload=WORK,
        priority=priority,
        max_attempts=3,
        timeout_s=60,
        depends_on=depends_on,
        target=target,
    )
