"""A fleet in virtual time: large networks are trained where cards are, and on, when those are gone.

Three voters, ten nodes without a card and four with one run the real pipeline and queue; how long
work takes and how matches end is made up.
"""

from collections import Counter
from collections.abc import Sequence

from cluster_support import (
    SELFPLAY_DONE,
    Ledger,
    make_abilities,
    make_boot,
    match,
    sha,
    shard,
    training_outcome,
)
from msgspec.structs import replace

from ringrift.node.health.problems import find_problems
from ringrift.node.pipeline import evaluation, training
from ringrift.node.pipeline.allocation import ShareAllocator
from ringrift.node.pipeline.devices import has_gpu_node
from ringrift.node.pipeline.expiry import LeaseTable, LeaseTimeouts
from ringrift.node.pipeline.selfplay import Populator, count_active_slots
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.sim.network import EventQueue
from ringrift.node.state import commands as c
from ringrift.node.state.formats import NEWEST
from ringrift.node.state.results import Claimed
from ringrift.node.state.work import EvaluationWork, Item, Kind, Outcome, SelfplayWork, TrainingWork
from ringrift.node.worker.admission import choose_kinds
from tests.node.health.test_problems import observed

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")
CONFIGS = ("hex8_2p", "square8_2p", "square19_2p")
VOTERS, PLAIN = ("n", "v", "w"), tuple(f"cpu-{number}" for number in range(10))
CARDED = tuple(f"gpu-{number}" for number in range(4))
PIPELINE = PipelineSettings(configs=CONFIGS, fit_first_rows=960, fit_most_rows=2_000)
PATIENCE = LeaseTimeouts(claim_s=30.0, session_s=1e9, overrun_s=60.0, unclaimed_s=300.0)
LOOK_S, DEAD_AFTER_S, HOUR_S = 10.0, 20.0, 3_600.0
LARGE, SMALL = 27_000_000, 700_000


class Fleet:
    """A leader that always lives, and nodes that work while they do."""

    def __init__(self, size: int, *carded: str) -> None:
        """Networks have `size` bytes; these nodes have a card."""
        self.size, self.agenda, self.ledger = (
            size,
            EventQueue(),
            Ledger.bootstrap(state_format=NEWEST),
        )
        self.slots = {node: 4 if node in carded else 2 for node in (*VOTERS, *PLAIN, *CARDED)}
        self.gone: dict[str, float] = {}
        self.full = self.busy = frozenset[str]()  # nodes that say so, and that do not
        self.files = 1_000
        self.fits, self.matches = list[tuple[float, str]](), Counter[str]()
        self.told = list[tuple[float, str]]()
        self.populator, self.leases = Populator(), LeaseTable(PATIENCE)
        self.allocation = ShareAllocator()
        for node, slots in self.slots.items():
            can = replace(
                make_abilities(gpu="H100" if node in carded else None), slots=slots, cores=slots
            )
            said = replace(make_boot(supports=NEWEST), abilities=can)
            self.ledger.do(c.JoinMember(node=node, name=node, life=said))
            self.agenda.call_later(LOOK_S, self.look, node)
        self.ledger.state.voters = VOTERS
        for config in CONFIGS:
            self.ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
            self.ledger.do(
                c.ImportNetwork(
                    config=config, model=self.file(), bytes=size, parent=None, state=None,
                    source="elsewhere", by="n",
                )
            )  # fmt: skip
        self.agenda.call_later(LOOK_S, self.lead)

    def file(self) -> str:
        """Another file, of which the voters get copies."""
        self.files += 1
        return sha(self.files)

    def do(self, command: c.Command) -> object:
        self.ledger.clock_offset_ms = int(1000 * self.agenda.now)
        return self.ledger.do(command)

    def away(self) -> frozenset[str]:
        now = self.agenda.now
        return frozenset(node for node, at in self.gone.items() if now - at >= DEAD_AFTER_S)

    def lead(self) -> None:
        """What the leader's loops do."""
        state, away, now = self.ledger.state, self.away(), self.agenda.now
        for decide in (
            lambda: self.populator.decide(
                state,
                PIPELINE,
                count_active_slots(state, away),
                self.allocation.compute(state, PIPELINE, None, int(1000 * now)),
            ),
            lambda: training.schedule_training(state, PIPELINE, away, self.full),
            lambda: evaluation.schedule_evaluations(state, PIPELINE),
            lambda: evaluation.decide_promotions(state, PromotionSettings()),
            lambda: evaluation.choose_selfplay_models(state, away),
            lambda: self.leases.expire_claims(1, state, now),
            lambda: self.leases.relax_constraints(1, state, now, away | self.full),
        ):
            commands: Sequence[c.Command] = decide()
            for command in commands:
                self.do(command)
        self.tell(away)
        self.agenda.call_later(LOOK_S, self.lead)

    def tell(self, away: frozenset[str]) -> None:
        """What waits for a card that nobody has is told as a problem, with that reason."""
        state = self.ledger.state
        if not any(item.needs.gpu for item in state.work.pending()):
            return
        if has_gpu_node(state, "training", away):
            return
        here = observed(tuple(away), alive=tuple(self.slots.keys() - away), leader="n")
        found = [it.because for it in find_problems(state, here, {}) if it.kind == "nobody_can"]
        assert any("have no GPU" in because for because in found), found
        self.told.append((self.agenda.now, found[0]))

    def look(self, node: str) -> None:
        """What a worker does over and over: it renews its claims, then claims what it has slots
        for; selfplay makes room for other work."""
        self.agenda.call_later(LOOK_S, self.look, node)
        if node in self.gone or node in self.full or node in self.busy:
            return
        state = self.ledger.state
        mine = [item for item in state.work.claimed_by(node) if item.claim is not None]
        claims = [(item.id, item.claim.index) for item in mine if item.claim is not None]
        self.leases.renew(1, state, node, claims, self.agenda.now)
        waiting = state.claimable(node, KINDS)
        kinds, _ = choose_kinds(dict.fromkeys(waiting, "closed"), set())
        if not kinds:
            return
        free = self.slots[node] - sum(self.taken(node, item) for item in mine)
        playing = [item for item in mine if item.kind == "selfplay" and item.claim is not None]
        if free <= 0 and kinds != ("selfplay",) and playing and playing[0].claim is not None:
            back = c.ReturnWork(item=playing[0].id, claim=playing[0].claim.index, reason="a fit")
            self.do(back)
            free += 1
        if free > 0:
            slots = 1 if kinds == ("training",) else free
            result = self.do(c.ClaimWork(node=node, boot=1, kinds=kinds, slots=slots))
            assert isinstance(result, Claimed)
            for number in result.items:
                self.begin(node, state.work.rows[number], result.claim)

    def taken(self, node: str, item: Item) -> int:
        return training.slots_required(item.kind, self.slots[node])

    def begin(self, node: str, item: Item, claim: int) -> None:
        now, seconds = self.agenda.now, {"selfplay": 600.0, "evaluation": 120.0}.get(item.kind)
        if item.kind == "training":
            self.fits.append((now, node))
            seconds = 120.0 if node in CARDED else 900.0
        if item.kind == "evaluation":
            self.matches[node] += 1
        assert seconds is not None
        self.agenda.call_later(seconds, self.end, node, item, claim)

    def end(self, node: str, item: Item, claim: int) -> None:
        """Hand in what was made, unless the node is gone or its claim over."""
        if node in self.gone or self.ledger.state.work.validate_claim(item.id, claim) is not None:
            return
        outcome: Outcome = SELFPLAY_DONE
        made = self.file()
        match item.payload:
            case SelfplayWork():
                facts = replace(shard(int(made, 16)), config=item.config)
                self.do(c.RegisterShard(item=item.id, claim=claim, shard=facts))
            case TrainingWork():
                outcome = replace(training_outcome(made), bytes=self.size)
            case EvaluationWork(openings=openings):
                outcome = match(0, openings // 2, openings - openings // 2)
        self.do(c.CompleteWork(item=item.id, claim=claim, outcome=outcome))
        if item.kind != "evaluation":
            for voter in VOTERS:
                self.do(c.ReportFiles(node=voter, has=(made,)))

    def vanish(self, *nodes: str) -> None:
        self.gone |= dict.fromkeys(nodes, self.agenda.now)

    def trainers(self, begin: float) -> Counter[str]:
        """Who began how many fits since then."""
        return Counter(node for at, node in self.fits if at >= begin)


def test_large_fits_land_on_cards_and_go_on_when_all_of_them_vanish() -> None:
    fleet = Fleet(LARGE, *CARDED)
    fleet.agenda.run(HOUR_S)
    with_cards = fleet.trainers(0.0)
    assert set(with_cards) <= set(CARDED)
    assert with_cards.total() >= 5 and len(with_cards) > 1
    fits = [it for it in fleet.ledger.state.work.rows.values() if it.kind == "training"]
    steps = {4 * it.payload.new_rows / it.payload.batch_size for it in fits if it.needs.gpu}
    assert steps and min(steps) >= 64
    assert 64 < max(it.payload.batch_size for it in fits) <= 1024
    assert set(fleet.matches) & set(PLAIN) and set(fleet.matches) & set(VOTERS)
    assert fleet.told == []

    while not any(item.kind == "training" for item in fleet.ledger.state.work.claimed()):
        fleet.agenda.run(fleet.agenda.now + LOOK_S)
    gone_at = fleet.agenda.now
    fleet.vanish(*CARDED)
    fleet.agenda.run(gone_at + HOUR_S)
    without = fleet.trainers(gone_at + 1)
    assert without.total() >= 5 and set(without) <= {*PLAIN, *VOTERS}
    waited_s = min(at for at, _ in fleet.fits if at > gone_at) - gone_at
    assert waited_s <= PATIENCE.claim_s + PATIENCE.unclaimed_s + 3 * LOOK_S
    assert fleet.told  # the fits that waited meanwhile
    assert not any(item.needs.gpu for item in fleet.ledger.state.work.pending())
    fleet.ledger.state.check()

    fleet.gone.clear()
    fleet.agenda.run(gone_at + 2 * HOUR_S)
    back = fleet.trainers(gone_at + 1.5 * HOUR_S)
    assert back and set(back) <= set(CARDED)


def test_cards_whose_nodes_take_no_work_do_not_hold_up_fits() -> None:
    full, busy = Fleet(LARGE, CARDED[0]), Fleet(LARGE, CARDED[0])
    full.full = busy.busy = frozenset(CARDED)
    full.agenda.run(HOUR_S)
    assert full.trainers(0.0).total() >= 5
    busy.agenda.run(3 * HOUR_S)
    assert busy.trainers(0.0).total() >= 3


def test_small_fits_and_fleets_without_cards_are_as_ever() -> None:
    for fleet in (Fleet(SMALL, *CARDED), Fleet(LARGE)):
        fleet.agenda.run(HOUR_S)
        assert not any(item.needs.gpu for item in fleet.ledger.state.work.rows.values())
        assert set(fleet.trainers(0.0)) & {*PLAIN, *VOTERS}
        assert fleet.told == []
