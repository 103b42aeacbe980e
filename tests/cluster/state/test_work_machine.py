"""Stateful property test of the work queue against the independent model in `work_model`."""

import hypothesis.strategies as st
import pytest
from hypothesis import settings
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Claimed, Done, Queued, Refused, ShardKept
from ringrift.cluster.state.work import EvaluationWork, Kind, Needs, Outcome, Payload
from tests.support.cluster.state.cluster import (
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    make_abilities,
    make_boot,
    match,
    sha,
    shard,
)
from tests.support.cluster.state.work_model import CONFIGS, GPU, NODES, Model

pytestmark = pytest.mark.extended

ATTEMPTS = 3
ANY = st.integers(0, 10**6)
ENDS = st.sampled_from(["return", "fail", "fail", "expire", "reap"])
KINDS: tuple[Kind, ...] = ("selfplay", "evaluation")


class WorkMachine(RuleBasedStateMachine):
    """Each rule applies a command, often a stale one, and checks the predicted result."""

    def __init__(self) -> None:
        super().__init__()
        self.ledger = Ledger.bootstrap()
        self.model = Model(ATTEMPTS)
        self.shards, self.games, self.matches = 100, 0, 0
        self.grants: list[tuple[int, int]] = []
        self.candidates: dict[str, str] = {}
        for number, config in enumerate(CONFIGS):
            self.ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
            self.candidates[config] = self.ledger.publish(10 + number, config=config)
        self.before = set(self.ledger.state.work.rows)
        for node in NODES:
            self._join(node)

    def _join(self, node: str) -> None:
        boot = self.model.boots[node] = self.model.boots[node] + 1
        record = make_boot(boot, abilities=make_abilities(gpu="H100" if node == GPU else None))
        assert isinstance(
            self.ledger.do(c.JoinMember(node=node, name=node, boot_record=record)), Done
        )

    @rule(
        kind=st.sampled_from(KINDS),
        config=st.sampled_from(CONFIGS),
        priority=st.integers(0, 3),
        gpu=st.sampled_from([False, False, True]),
        depends_on=st.lists(ANY, max_size=2),
        target_node=st.sampled_from([None, None, None, *NODES]),
    )
    def add(
        self,
        kind: Kind,
        config: str,
        priority: int,
        gpu: bool,
        depends_on: list[int],
        target_node: str | None,
    ) -> None:
        depends_on = [item for item in map(self._pick_item, depends_on) if item is not None]
        command = c.AddWork(
            config=config,
            payload=self._payload(kind, config),
            priority=priority,
            max_attempts=ATTEMPTS,
            timeout_s=60,
            needs=Needs(gpu=gpu),
            depends_on=tuple(depends_on),
            target=target_node,
        )
        result = self.ledger.do(command)
        if not self.model.may_depend_on(depends_on):
            assert isinstance(result, Refused)
            return
        assert isinstance(result, Queued)
        self.model.add(
            result.item, (kind, config), priority, gpu=gpu, waits=depends_on, target=target_node
        )

    def _pick_item(self, pick: int) -> int | None:
        """Pick an existing item, or occasionally an unknown one."""
        known = sorted(self.model.items)
        return known[pick % len(known)] if known and pick % 20 else None if pick % 3 else 9_999

    def _pick_claim(self, pick: int) -> tuple[int, int] | None:
        """Pick a claim, usually a current one."""
        current = [grant for grant in self.grants if self.model.holds(*grant)]
        choices = current if current and pick % 5 else self.grants
        return choices[pick % len(choices)] if choices else None

    def _payload(self, kind: Kind, config: str) -> Payload:
        if kind == "selfplay":
            return SELFPLAY
        self.matches += 1
        opponent = sha(1_000 + self.matches)
        self.ledger.do(
            c.ImportNetwork(
                config=config, model=opponent, bytes=1, parent=None, state=None, source="x", by="n"
            )
        )
        return EvaluationWork(self.candidates[config], opponent, 20, 32)

    @rule(
        node=st.sampled_from(NODES),
        kinds=st.sampled_from([KINDS, KINDS, KINDS[:1], KINDS[1:]]),
        slots=st.integers(1, 3),
    )
    def claim(self, node: str, kinds: tuple[Kind, ...], slots: int) -> None:
        boot = self.model.boots[node]
        wanted = self.ledger.state.filter_claimable_kinds(node, kinds)
        result = self.ledger.do(c.ClaimWork(node=node, boot=boot, kinds=kinds, slots=slots))
        if node in self.model.draining:
            assert isinstance(result, Refused) and wanted == ()
            return
        assert isinstance(result, Claimed)
        granted, rejections, claimable = self.model.claim(node, kinds, slots, result.claim)
        assert (result.items, result.rejections) == (granted, rejections)
        assert set(wanted) == claimable
        self.grants += [(item, result.claim) for item in granted]

    @rule(node=st.sampled_from(NODES), ends=st.lists(ENDS, min_size=1, max_size=6))
    def run_attempts(self, node: str, ends: list[str]) -> None:
        """Claim items one at a time, and end each claim as given in `ends`."""
        for how in ends:
            before = len(self.grants)
            self.claim(node, KINDS, 1)
            if len(self.grants) == before:
                return
            self._end(self.grants[-1], how)

    @rule(pick=ANY, twice=st.booleans())
    def complete(self, pick: int, twice: bool) -> None:
        grant = self._pick_claim(pick)
        if grant is None:
            return
        row = self.model.items.get(grant[0])
        evaluation = row is not None and row.kind == "evaluation"
        outcome: Outcome = match(5, 5, 10) if evaluation else SELFPLAY_DONE
        command = c.CompleteWork(item=grant[0], claim=grant[1], outcome=outcome)
        for _ in range(1 + twice):
            assert isinstance(self.ledger.do(command), Done) == self.model.complete(*grant)

    @rule(pick=ANY, how=ENDS)
    def end_claim(self, pick: int, how: str) -> None:
        grant = self._pick_claim(pick)
        if grant is not None:
            self._end(grant, how)

    def _end(self, grant: tuple[int, int], how: str) -> None:
        item, claim = grant
        command: c.Command
        match how:
            case "return":
                command = c.ReturnWork(item=item, claim=claim, reason="draining")
            case "fail":
                command = c.FailWork(item=item, claim=claim, reason="crashed")
            case "expire":
                command = c.ExpireClaim(item=item, claim=claim)
            case _:
                command = c.ReapClaim(item=item, claim=claim)
        ended = self.model.end_claim(item, claim, counts=how != "return")
        assert isinstance(self.ledger.do(command), Done) == ended

    @rule(pick=ANY)
    def cancel(self, pick: int) -> None:
        item = self._pick_item(pick)
        if item is None:
            return
        cancelled = self.model.cancel(item)
        assert isinstance(self.ledger.do(c.CancelWork(item=item, by="n")), Done) == cancelled

    @rule(pick=ANY)
    def retry(self, pick: int) -> None:
        item = self._pick_item(pick)
        if item is None:
            return
        result = self.ledger.do(c.RetryWork(item=item, by="n"))
        assert isinstance(result, Queued) == self.model.retry(item, self.ledger.state.index)

    @rule(pick=ANY)
    def release(self, pick: int) -> None:
        item = self._pick_item(pick)
        if item is None:
            return
        released = self.model.release(item)
        assert isinstance(self.ledger.do(c.ReleaseWork(item=item)), Done) == released

    @rule(pick=ANY)
    def evict(self, pick: int) -> None:
        item = self._pick_item(pick)
        if item is None:
            return
        self.ledger.do(c.EvictWork(items=(item,)))
        self.model.evict(item)

    @rule(node=st.sampled_from(NODES), draining=st.sampled_from([False, False, True]))
    def drain(self, node: str, draining: bool) -> None:
        mode = "draining" if draining else "active"
        self.ledger.do(c.SetNodeMode(node=node, mode=mode, by="n"))
        (self.model.draining.add if draining else self.model.draining.discard)(node)

    @rule(config=st.sampled_from(CONFIGS), paused=st.sampled_from([False, False, True]))
    def pause(self, config: str, paused: bool) -> None:
        mode = "paused" if paused else "active"
        self.ledger.do(c.SetConfigMode(config=config, mode=mode, by="n"))
        (self.model.paused.add if paused else self.model.paused.discard)(config)

    @rule(node=st.sampled_from(NODES))
    def restart(self, node: str) -> None:
        self._join(node)
        self.model.restart(node)

    @rule(pick=ANY, games=st.integers(1, SELFPLAY.games_per_shard))
    def register(self, pick: int, games: int) -> None:
        grant = self._pick_claim(pick)
        row = self.model.items.get(grant[0]) if grant is not None else None
        if grant is None or row is None or (row.kind, row.config) != ("selfplay", CONFIGS[0]):
            return
        self.shards += 1
        facts = shard(self.shards, games=games)
        command = c.RegisterShard(item=grant[0], claim=grant[1], shard=facts)
        late = not self.model.holds(*grant)
        assert self.ledger.do(command) == ShardKept(sha(self.shards), late)
        assert self.ledger.do(command) == ShardKept(sha(self.shards), late)
        self.games += games

    @invariant()
    def state_is_as_expected(self) -> None:
        state = self.ledger.state
        state.check()
        assert state.shards.totals_for(CONFIGS[0]).games == self.games + 32
        assert set(state.work.rows) - self.before == set(self.model.items)
        for number, expected in self.model.items.items():
            row = state.work.rows[number]
            assert (row.state, row.attempts) == (expected.state, expected.attempts), number
            assert (row.target, row.excluded) == (expected.target, tuple(expected.excluded))
            assert expected.effective <= 1
            if row.state == "claimed":
                assert row.claim is not None
                assert (row.claim.index, row.claim.node) == (expected.claim, expected.owner)
            if row.state == "pending":
                assert set(row.waits_for) == self.model.waits_for(number)


TestWorkMachine = WorkMachine.TestCase
TestWorkMachine.settings = settings(
    max_examples=100, stateful_step_count=60, deadline=None, derandomize=True
)
