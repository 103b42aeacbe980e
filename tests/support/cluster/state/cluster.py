"""Build cluster states for tests from scripted or seeded random commands."""

import random

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST, REPLICA_TRACKING, SAFE_OPERATIONS
from ringrift.cluster.state.members import Abilities, Boot, Reach, Role
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Applied, Claimed, Queued, Result
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import (
    EvaluationOutcome,
    EvaluationWork,
    Kind,
    Needs,
    Payload,
    SelfplayOutcome,
    SelfplayWork,
    TrainingOutcome,
    TrainingWork,
)
from ringrift.settings.schema import PromotionSettings
from ringrift.wire.raft import Entry
from tests.support.cluster.pipeline.evaluation import decide_promotions, list_remaining_opponents

CONFIG = "hex8_2p"
CLUSTER_ID = "ab" * 16
SELFPLAY = SelfplayWork(64, 32, 32, 32, 8, 8, 4, 0.25)
SELFPLAY_DONE = SelfplayOutcome(games=64, decisions=900, seconds=12.5)


def sha(number: int) -> str:
    """Return a recognizable fake content hash."""
    return f"{number:064x}"


def training(shards: tuple[str, ...], parent: str | None = None, games: int = 0) -> TrainingWork:
    return TrainingWork(
        shards=shards,
        parent=parent,
        new_rows=10,
        games_seen=games,
        rows_seen=games,
        learning_rate=2e-3,
        batch_size=256,
        max_reuse=4.0,
        window_rows=1000,
    )


def training_outcome(model: str) -> TrainingOutcome:
    return TrainingOutcome(
        model=model,
        bytes=1000,
        dataset=sha(99),
        rows=800,
        rows_drawn=3200,
        steps=13,
        reuse=4.0,
        policy_loss=2.5,
        value_loss=0.6,
        holdout_policy_loss=None,
        holdout_value_loss=None,
        parameters_changed=True,
        seconds=3.0,
    )


def training_outcome_for(work: TrainingWork, model: str) -> TrainingOutcome:
    """Build an outcome that stays within a planned job's sample budget."""
    drawn = int(work.max_reuse * work.new_rows)
    return replace(training_outcome(model), rows_drawn=drawn, reuse=work.max_reuse)


def match(*histogram: int) -> EvaluationOutcome:
    openings = sum(histogram)
    return EvaluationOutcome(histogram, openings, openings * (len(histogram) - 1), 9.0)


def shard(number: int, *, games: int = 32, run: int | None = None, first: int = 0) -> ShardFacts:
    return ShardFacts(
        sha256=sha(number),
        bytes=5000,
        config=CONFIG,
        run_id=f"{number if run is None else run:032x}",
        first_game=first,
        games=games,
        decisions=games * 15,
        full_rows=games * 5,
        steps=games * 30,
        source="untrained",
    )


ALL_KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")


def make_abilities(
    gpu: str | None = None, memory_bytes: int = 8 << 30, kinds: tuple[Kind, ...] = ALL_KINDS
) -> Abilities:
    """Build node capabilities that support every kind of work by default."""
    return Abilities(kinds=kinds, slots=4, cores=4, memory_bytes=memory_bytes, gpu=gpu)


def make_boot(
    boot: int = 1,
    *,
    supports: int = NEWEST,
    nonce: int = 1,
    abilities: Abilities | None = None,
    reach: Reach | None = None,
) -> Boot:
    """Build a boot record. By default the node accepts all work and inbound connections."""
    return Boot(
        boot=boot,
        nonce=f"{nonce:032x}",
        version="1",
        supports=supports,
        abilities=abilities or make_abilities(),
        reach=reach or Reach(),
    )


def join_command(
    node: str, boot: int = 1, *, name: str | None = None, supports: int = NEWEST
) -> c.JoinMember:
    """Build the command with which a node announces its boot."""
    return c.JoinMember(
        node=node, name=name or node, boot_record=make_boot(boot, supports=supports)
    )


class Ledger:
    """A cluster state and its log. `do` applies a command in an open session.

    Entry timestamps are one millisecond apart, shifted by `clock_offset_ms`.
    """

    def __init__(self) -> None:
        self.clock_offset_ms = 0
        self.state = ClusterState()
        self.entries: list[Entry] = []
        self.seq = 0

    @staticmethod
    def bootstrap(state_format: int = NEWEST) -> Ledger:
        """Open session 1, join node "n" and activate hex8_2p, as entries 1 to 3.

        Entry 4 upgrades the state format if `state_format` is above 1.
        """
        ledger = Ledger()
        ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
        ledger.do(join_command("n", supports=state_format))
        ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
        if state_format > 1:
            ledger.do(c.RaiseFormat(format=state_format, by="n"))
        return ledger

    def submit(self, session: int, seq: int, command: c.Command) -> Result:
        return self._apply(session, seq, command).result

    def _apply(self, session: int, seq: int, command: c.Command) -> Applied:
        entry = Entry(
            self.state.index + 1, 1, 1000 + self.clock_offset_ms + len(self.entries), session, seq,
            c.encode_command(command),
        )  # fmt: skip
        self.entries.append(entry)
        return self.state.apply(entry)

    def do(self, command: c.Command, session: int = 1) -> Result:
        return self.apply(command, session).result

    def apply(self, command: c.Command, session: int = 1) -> Applied:
        self.seq += 1
        return self._apply(session, self.seq, command)

    def add(
        self,
        payload: Payload = SELFPLAY,
        priority: int = 50,
        attempts: int = 3,
        *,
        config: str = CONFIG,
        needs: Needs | None = None,
        after: tuple[int, ...] = (),
        target: str | None = None,
    ) -> int:
        command = c.AddWork(
            config=config,
            payload=payload,
            priority=priority,
            max_attempts=attempts,
            timeout_s=60,
            needs=needs or Needs(),
            depends_on=after,
            target=target,
        )
        queued = self.do(command)
        assert isinstance(queued, Queued), queued
        return queued.item

    def claim(self, slots: int = 1, node: str = "n", boot: int = 1) -> Claimed:
        kinds = ("selfplay", "training", "evaluation")
        claimed = self.do(c.ClaimWork(node=node, boot=boot, kinds=kinds, slots=slots))
        assert isinstance(claimed, Claimed), claimed
        return claimed

    def register(self, number: int, item: int = 1, claim: int = 1, games: int = 32) -> Result:
        return self.do(c.RegisterShard(item=item, claim=claim, shard=shard(number, games=games)))

    def publish(
        self,
        model: int,
        games: int = 0,
        parent: str | None = None,
        config: str = CONFIG,
        state: str | None = None,
        **overrides: str,
    ) -> str:
        """Complete a training job, registering a shard if needed, and return the model hash."""
        first = 1 if config == CONFIG else 1_000 + len(self.state.shards.rows)
        if sha(first) not in self.state.shards.rows:
            facts = replace(shard(first), config=config)
            self.do(c.RegisterShard(item=1, claim=1, shard=facts))
        item = self.add(training((sha(first),), parent, games), priority=1000, config=config)
        claimed = self.claim()
        assert claimed.items == (item,)
        outcome = replace(training_outcome(sha(model)), state=state, **overrides)
        self.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=outcome))
        return sha(model)

    def finish_selfplay(self, item: int, claim: int, seconds: float) -> None:
        """Complete a self-play item whose job ran for `seconds` from now."""
        self.clock_offset_ms += int(1000 * seconds)
        outcome = SelfplayOutcome(SELFPLAY_DONE.games, SELFPLAY_DONE.decisions, seconds)
        self.do(c.CompleteWork(item=item, claim=claim, outcome=outcome))

    def record(self, model: str, opponent: str, *histogram: int) -> None:
        """Queue, claim and complete a match."""
        item = self.add(EvaluationWork(model, opponent, max(20, sum(histogram)), 32), priority=1000)
        claimed = self.claim()
        assert claimed.items == (item,)
        self.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=match(*histogram)))


def apply_random_commands(ledger: Ledger, rng: random.Random, steps: int) -> None:
    """Apply `steps` random commands, valid and invalid, based on the current state."""
    for _ in range(steps):
        ledger.do(draw_random_command(ledger, rng))


def draw_random_command(ledger: Ledger, rng: random.Random) -> c.Command:
    """Return a valid or invalid command, based on the current state."""
    state = ledger.state
    items = sorted(state.work.rows)
    claimed = [item.id for item in state.work.claimed()]
    item = rng.choice(items) if items and rng.random() < 0.95 else rng.randint(1, 10_000)
    if claimed and rng.random() < 0.7:
        item = rng.choice(claimed)
    row = state.work.rows.get(item)
    claim = row.claim.index if row is not None and row.claim is not None else rng.randint(1, 500)
    models = [m.sha256 for m in state.models.for_config(CONFIG)] or [sha(7)]
    number = rng.randint(1, 60)
    shards = sorted(state.shards.rows) or [sha(number)]
    node = f"node-{rng.randint(1, 3)}"
    member = state.members.rows.get(node)
    boot = member.boot if member is not None else 1
    verdict = Verdict(
        decision=rng.choice(["promoted", "rejected", "undecided"]),
        against=state.configs.rows[CONFIG].champion,
        checks=(),
        reason="drawn",
    )
    outcome = (
        training_outcome(sha(rng.randint(1, 40)))
        if row is not None and row.kind == "training"
        else match(*(rng.randint(1, 9) for _ in range(3)))
        if row is not None and row.kind == "evaluation"
        else SELFPLAY_DONE
    )
    payload: Payload = rng.choice(
        [
            SELFPLAY,
            training((rng.choice(shards),), None, state.shards.totals_for(CONFIG).games),
            EvaluationWork(rng.choice(models), rng.choice(["random-1", *models]), 20, 32),
        ]
    )
    games = rng.randint(1, 40)
    newcomer = f"newcomer-{number % 5}"
    role: Role = rng.choice(["node", "voter", "operator", "viewer"])
    options: list[c.Command] = [
        join_command(node, boot + rng.randint(0, 1), supports=state.parameters.current.format),
        c.SetNodeMode(node=node, mode=rng.choice(["active", "active", "draining"]), by="n"),
        c.SetConfigMode(config=CONFIG, mode=rng.choice(["active", "active", "paused"]), by="n"),
        c.RestartNode(node=node, by="n"),
        c.AddWork(
            config=CONFIG,
            payload=payload,
            priority=number,
            max_attempts=2,
            timeout_s=9,
            depends_on=(item,) if rng.random() < 0.2 else (),
            target=node if rng.random() < 0.1 else None,
        ),
        c.ClaimWork(node=node, boot=boot, kinds=("selfplay", "training"), slots=2),
        c.ClaimWork(node=node, boot=boot, kinds=("evaluation",), slots=1),
        c.CompleteWork(item=item, claim=claim, outcome=outcome),
        c.CompleteWork(item=item, claim=claim, outcome=outcome),
        c.ReturnWork(item=item, claim=claim, reason="draining"),
        c.FailWork(item=item, claim=claim, reason="crashed"),
        c.ExpireClaim(item=item, claim=claim),
        c.CancelWork(item=item, by="n"),
        c.RetryWork(item=item, by="n"),
        c.ReleaseWork(item=item),
        c.ReapClaim(item=item, claim=claim),
        c.CreateToken(by="n", token=sha(number), role=role, lifetime_s=9, member=newcomer),
        c.AdmitMember(by="n", token=sha(number), member=newcomer, name="x", key=sha(number + 1)),
        c.ExpireToken(by="n", token=sha(rng.randint(1, 60))),
        c.RevokeMember(by="n", member=rng.choice(["node-3", *[newcomer] * 9])),
        c.ChangeRole(by="n", member=rng.choice([node, newcomer]), role=role),
        c.SetTiming(by="n", timing=rng.choice(["local", "lan", "wan"])),
        c.ResetCircuits(by="n", node=node),
        c.EvictWork(items=(item,)),
        c.RegisterShard(
            item=item, claim=claim, shard=shard(number, games=games, run=number // 2, first=number)
        ),
        c.SetGenerator(config=CONFIG, model=rng.choice(models), reason="drawn"),
        c.Promote(config=CONFIG, model=rng.choice(models), verdict=verdict),
        c.Reject(config=CONFIG, model=rng.choice(models), verdict=verdict),
        c.ExpireSession(session=rng.randint(1, 500), last_index=rng.randint(1, 500)),
    ]
    if state.parameters.current.format >= REPLICA_TRACKING:
        files = (rng.choice([*shards, *models]), rng.choice(shards))
        options += [
            c.ReportFiles(node=node, has=files),
            c.ReportFiles(node=node, lacks=files),
            c.SetChampion(config=CONFIG, model=rng.choice(models), reason="drawn", by="n"),
            c.ShareSettings(values=(("pipeline.batch_size", str(number)),), by="n"),
        ]
        if len(state.shards.rows) > 12:  # Retired shards cannot be registered again.
            options.append(c.RetireShards(config=CONFIG, shards=files[1:]))
        if len(models) > 6:
            options.append(c.RetireModels(models=(rng.choice(models),)))
    if state.parameters.current.format >= SAFE_OPERATIONS:
        champion = state.configs.rows[CONFIG].champion or sha(7)
        chosen = (rng.choice(shards), rng.choice(shards))
        ephemeral = replace(
            make_boot(boot, supports=state.parameters.current.format), ephemeral=True
        )
        options += [
            c.RollBack(config=CONFIG, champion=champion, reason="drawn", by="n"),
            c.SetChampion(
                config=CONFIG, model=rng.choice(models), reason="", restart_lineage=True, by="n"
            ),
            c.DropGames(config=CONFIG, selection="drawn", shards=chosen, by="n"),
            c.UndropGames(config=CONFIG, selection="drawn", shards=chosen, by="n"),
            c.ForgetShards(shards=chosen, only_dropped=True),
            c.ScheduleRetirement(config=CONFIG, through=number),
            c.JoinMember(node=node, name=node, boot_record=ephemeral),
            c.LeaveCluster(node=node, boot=boot, by=node),
        ]
    if state.features.stored_titles:
        holder = state.configs.rows[CONFIG].champion
        options.append(
            c.StartTest(config=CONFIG, model=models[-1], title="champion", holder=holder)
        )
    frequent = (c.AddWork, c.ClaimWork, c.CompleteWork, c.RegisterShard)
    rare = (c.RevokeMember, c.AdmitMember)
    weights = [8 if isinstance(w, frequent) else 1 if isinstance(w, rare) else 2 for w in options]
    return rng.choices(options, weights)[0]


def ledger_with_nodes(*nodes: str) -> Ledger:
    """Create a ledger with node "n" and the given nodes."""
    ledger = Ledger.bootstrap()
    for node in nodes:
        ledger.do(join_command(node))
    return ledger


def win_promotion(ledger: Ledger, model: str) -> None:
    """Cancel all open work, record wins against every opponent, and promote the model."""
    for item in list(ledger.state.work.rows.values()):
        if item.live:
            ledger.do(c.CancelWork(item=item.id, by="n"))
    while due := list_remaining_opponents(ledger.state, model):
        ledger.record(model, due[0], 0, 0, 20)
    (command,) = decide_promotions(ledger.state, PromotionSettings())
    assert isinstance(command, c.Promote), command
    ledger.do(command)
