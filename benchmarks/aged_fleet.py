"""The state and the traffic of a month-old fleet, for `aged_fleet_load.py`.

Fifty nodes with 256 slots each have filled the model, shard and work tables. The models are copies
of rows that real panels of seven produced, and none of their evidence has been archived yet.
"""

import itertools
import random
from collections import Counter, deque
from functools import partial

import trio
from msgspec.structs import replace

from benchmarks.state_size import fake_hash, make_item, make_shard
from ringrift.cluster.pipeline.evaluation.tournament import build_rating_match
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.members import Abilities, Member, Reach
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.results import Claimed, Refused, Result
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import (
    Claim,
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Kind,
    Outcome,
    SelfplayOutcome,
)
from ringrift.consensus import SigningKey
from ringrift.node.context import NodeContext
from ringrift.node.raft.proposer import Proposer
from ringrift.stats.promotion import HEURISTIC
from ringrift.wire.job import GameStats, ShardQuality
from ringrift.wire.work_kinds import WORK_KINDS
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CONFIG, make_boot, match, training_outcome

NODES = tuple(f"gpu-worker-{number:02}-{number:06x}" for number in range(50))
SLOTS = 256
MODELS = 3_600
SHARDS = 24_000
FINISHED_ITEMS = 5_000
GAMES = 128
MODEL_INTERVAL_MS = 720_000
MATCH_INTERVAL_S = 2.0
RENEWAL_INTERVAL_S = 10.0
_FIRST_SHARD = 1_000_000
"""Keeps the hashes of shards apart from those of models."""


def add_fleet(state: ClusterState, now_ms: int) -> None:
    """Add the fleet and a month of its history to the state of a new cluster."""
    rng = random.Random(1)
    abilities = Abilities(WORK_KINDS, SLOTS, SLOTS, 1 << 38, "H100")
    for node in NODES:
        boot = make_boot(supports=NEWEST, abilities=abilities, reach=Reach(inbound=True))
        boot = replace(boot, panel_key=SigningKey(node.encode()).public_key)
        key = fake_hash(rng.getrandbits(63))
        state.members.rows[node] = Member(
            id=node, name=node, role="node", key=key, boot_record=boot, joined_at_ms=now_ms
        )
    champion = _add_models(state, rng, now_ms)
    for number in range(SHARDS):
        copies = tuple(rng.sample(NODES, 4))
        shard = replace(
            make_shard(number),
            facts=make_facts(number, champion),
            at_ms=now_ms - 50 * (SHARDS - number),
            maker=copies[0],
            copies=copies,
        )
        state.shards.register(shard)
    for item in list(state.work.pending()):
        state.work.cancel(item.id, now_ms)
    state.index += SHARDS
    for number in range(FINISHED_ITEMS + len(NODES) * SLOTS):
        state.index += 1
        item = make_item(state.index, live=False)
        item = replace(
            item,
            config=CONFIG,
            payload=replace(item.payload, games=GAMES, games_per_shard=GAMES, weights=champion),
            attempts=1,
            claim=Claim(state.index, NODES[number % len(NODES)], 1, now_ms - 600_000),
            queued_at_ms=now_ms - 600_000,
            ended_at_ms=now_ms,
        )
        if number >= FINISHED_ITEMS:
            item = replace(item, state="claimed", ended_at_ms=None, outcome=None)
        state.work.rows[item.id] = item
        state.work.index_row(item)


def make_facts(number: int, source: str) -> ShardFacts:
    return replace(
        make_shard(_FIRST_SHARD + number).facts,
        config=CONFIG,
        run_id=fake_hash(number)[:32],
        first_game=0,
        games=GAMES,
        source=source,
        quality=ShardQuality(float(GAMES), 0.5, 9),
        stats=GameStats((60, 68), (90, 30, 8, 0, 0), 2_000),
    )


def _add_models(state: ClusterState, rng: random.Random, now_ms: int) -> str:
    """Add the models, of which every fourth was promoted, and return the champion."""
    rejected, promoted = _evaluate_templates()
    champion = None
    for generation in range(1, MODELS + 1):
        is_promoted = generation % 4 == 0
        row = promoted if is_promoted else rejected
        wins = rng.randint(20, 40) + 20 * is_promoted
        played = EvaluationOutcome((30, 60, wins), 90 + wins, 180 + 2 * wins, 60.0, early=True)
        matches = {name: it for name, it in row.matches.items() if len(name) < 64}
        sha256 = fake_hash(generation)
        model = replace(
            row,
            sha256=sha256,
            generation=generation,
            parent=fake_hash(generation - 1),
            matches=matches | {champion or HEURISTIC: played},
            training=replace(row.training, model=sha256, state=fake_hash(MODELS + generation)),
            at_ms=now_ms - MODEL_INTERVAL_MS * (MODELS - generation),
            maker=NODES[0],
            copies=NODES[:5],
            state_copies=NODES[:3],
            verdict=replace(row.verdict, against=champion),
        )
        state.models.publish(model)
        champion = sha256 if is_promoted else champion
    assert champion is not None
    state.configs.rows[CONFIG] = replace(
        state.configs.rows[CONFIG], generation=MODELS, champion=champion, generator=champion
    )
    return champion


def _evaluate_templates() -> list[Model]:
    """Return a model that a panel rejected and a model that a panel promoted."""
    cluster = PanelCluster(1)
    for node in NODES[:9]:
        cluster.join(node)
    cluster.crown()
    templates: list[Model] = []
    for strength in (0.3, 0.8):
        model = cluster.publish(strength)
        cluster.evaluate(model)
        templates.append(cluster.state.models.rows[model])
    return templates


class FleetTraffic:
    """Proposes the commands of the fleet's nodes from inside the leader's process.

    Attributes:
        results: The number of accepted results, by work kind.
    """

    def __init__(self, leader: NodeContext, results_per_s: float) -> None:
        self.results = Counter[Kind]()
        self._leader = leader
        self._interval_s = 1 / results_per_s
        self._proposers = {node: Proposer(leader.replica, leader.clock, node, 1) for node in NODES}
        self._unreported = deque[str](maxlen=2)

    @property
    def _state(self) -> ClusterState:
        return self._leader.replica.state

    async def run(self) -> None:
        """Submit results until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._train_and_evaluate)
            started = trio.current_time()
            in_flight = trio.CapacityLimiter(len(NODES) // 2)
            for number in itertools.count():
                await trio.sleep_until(started + number * self._interval_s)
                await in_flight.acquire_on_behalf_of(number)
                release = partial(in_flight.release_on_behalf_of, number)
                nursery.start_soon(self._finish_selfplay, number, release)

    async def renew_leases(self) -> None:
        """Keep the claims alive until cancelled."""
        for node in itertools.cycle(NODES):
            claims = [(it.id, it.claim.index) for it in self._state.work.claimed_by(node)]
            self._leader.leases.renew(
                self._leader.replica.term, self._state, node, claims, trio.current_time()
            )
            await trio.sleep(RENEWAL_INTERVAL_S / len(NODES))

    async def _finish_selfplay(self, number: int, release: partial[None]) -> None:
        """Register a shard, complete its item, claim another and report two new replicas."""
        node = NODES[number % len(NODES)]
        item = next(it for it in self._state.work.claimed_by(node) if it.kind == "selfplay")
        facts = make_facts(SHARDS + number, item.payload.weights)
        await self._propose(
            node, c.RegisterShard(item=item.id, claim=item.claim.index, shard=facts)
        )
        await self._complete(node, item, SelfplayOutcome(GAMES, facts.decisions, 600.0))
        await self._claim(node, "selfplay")
        await self._propose(node, c.ReportFiles(node=node, has=tuple(self._unreported)))
        self._unreported.append(facts.sha256)
        release()

    async def _train_and_evaluate(self) -> None:
        """Finish a training job or a match at a fixed interval, so that ratings keep changing."""
        settings = self._leader.settings.pipeline
        node = NODES[0]
        for number in itertools.count():
            await trio.sleep(MATCH_INTERVAL_S)
            kind = "training" if number % 10 == 0 else "evaluation"
            if not self._state.work.count("pending", "evaluation"):
                model = self._state.models.rows[self._state.configs.rows[CONFIG].champion]
                rating = build_rating_match(self._state, model, HEURISTIC, 20, settings, "manual")
                await self._leader.propose(rating)
            for item in await self._claim(node, kind):
                if isinstance(item.payload, EvaluationWork):
                    won = item.payload.openings // 3
                    outcome = match(won, item.payload.openings - 2 * won, won)
                else:
                    outcome = training_outcome(fake_hash(2 * MODELS + 1 + number))
                    outcome = replace(outcome, reuse=item.payload.max_reuse)
                await self._complete(node, item, outcome)

    async def _claim(self, node: str, kind: Kind) -> list[Item]:
        claimed = await self._propose(node, c.ClaimWork(node=node, boot=1, kinds=(kind,), slots=1))
        assert isinstance(claimed, Claimed), claimed
        return [self._state.work.rows[item] for item in claimed.items]

    async def _complete(self, node: str, item: Item, outcome: Outcome) -> None:
        command = c.CompleteWork(item=item.id, claim=item.claim.index, outcome=outcome)
        result = (await self._proposers[node].propose(command)).result
        # The leader may have cancelled the item meanwhile.
        if not isinstance(result, Refused):
            assert self._state.work.rows[item.id].error is None, result
            self.results[item.kind] += 1

    async def _propose(self, node: str, command: c.Command) -> Result:
        result = (await self._proposers[node].propose(command)).result
        assert not isinstance(result, Refused), (command, result)
        return result
