"""Before state format 13, large models train on GPU nodes and fall back to CPUs.

Three voters, ten CPU nodes and four GPU nodes run the real controllers and queue in virtual time.
Job durations and match results are simulated.
"""

from collections import Counter
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.devices import has_gpu_node
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training import training_jobs
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Claimed
from ringrift.cluster.state.titles import GPU_MODEL_BYTES
from ringrift.cluster.state.work import (
    EvaluationWork,
    Item,
    Kind,
    Outcome,
    SelfplayWork,
    TrainingWork,
)
from ringrift.node.health.problems import find_problems
from ringrift.node.health.scan import Scan
from ringrift.node.worker.admission import choose_kinds
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from ringrift.sim.network import EventQueue
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.state.cluster import (
    SELFPLAY_DONE,
    Ledger,
    make_abilities,
    make_boot,
    match,
    sha,
    shard,
    training_outcome_for,
)
from tests.support.node.health.observations import observed

pytestmark = pytest.mark.extended

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")
CONFIGS = ("hex8_2p", "square8_2p", "square19_2p")
VOTERS, CPU_NODES = ("n", "v", "w"), tuple(f"cpu-{number}" for number in range(10))
GPU_NODES = tuple(f"gpu-{number}" for number in range(4))
PIPELINE = PipelineSettings(
    configs=CONFIGS, network="v2", min_new_samples=960, max_new_samples=2_000
)
TIMEOUTS = LeaseTimeouts(claim_s=30.0, session_s=1e9, overrun_s=60.0, unclaimed_s=300.0)
POLL_INTERVAL_S, DEAD_AFTER_S, HOUR_S = 10.0, 20.0, 3_600.0
# A larger model would move to the GPU track, which never falls back; see test_tracks.py.
LARGE, SMALL = GPU_MODEL_BYTES - 1, 700_000


class Fleet:
    """A stable leader and workers that can fail."""

    def __init__(self, size: int, *gpu_nodes: str) -> None:
        """Create a fleet whose models are `size` bytes."""
        self.size, self.events, self.ledger = (
            size,
            EventQueue(),
            Ledger.bootstrap(),
        )
        self.slots = {
            node: 4 if node in gpu_nodes else 2 for node in (*VOTERS, *CPU_NODES, *GPU_NODES)
        }
        self.gone: dict[str, float] = {}
        self.full = self.busy = frozenset[str]()  # Only `full` nodes report being blocked.
        self.files = 1_000
        self.training_starts, self.matches = list[tuple[float, str]](), Counter[str]()
        self.problems = list[tuple[float, str]]()
        self.populator, self.leases = SelfplayScheduler(), LeaseTable(TIMEOUTS)
        self.allocation = ShareAllocator()
        for node, slots in self.slots.items():
            abilities = replace(
                make_abilities(gpu="H100" if node in gpu_nodes else None), slots=slots, cores=slots
            )
            boot = replace(make_boot(), abilities=abilities)
            self.ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
            self.events.call_later(POLL_INTERVAL_S, self.poll, node)
        self.ledger.state.voters = VOTERS
        for config in CONFIGS:
            self.ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
            self.ledger.do(
                c.ImportNetwork(
                    config=config, model=self.file(), bytes=size, parent=None, state=None,
                    source="elsewhere", by="n",
                )
            )  # fmt: skip
        self.events.call_later(POLL_INTERVAL_S, self.run_controllers)

    def file(self) -> str:
        """Return a new file hash."""
        self.files += 1
        return sha(self.files)

    def do(self, command: c.Command) -> object:
        self.ledger.clock_offset_ms = int(1000 * self.events.now)
        return self.ledger.do(command)

    def unreachable(self) -> frozenset[str]:
        now = self.events.now
        return frozenset(node for node, at in self.gone.items() if now - at >= DEAD_AFTER_S)

    def run_controllers(self) -> None:
        """Run one round of the leader's controllers."""
        state, unreachable, now = self.ledger.state, self.unreachable(), self.events.now
        for decide in (
            lambda: self.populator.decide(
                state,
                PIPELINE,
                state.members.count_active_slots(unreachable),
                self.allocation.compute(state, PIPELINE, None, int(1000 * now)),
            ),
            lambda: training_jobs.schedule_training(state, PIPELINE, unreachable, self.full),
            lambda: schedule_evaluations(state, PIPELINE),
            lambda: decide_promotions(state, PromotionSettings()),
            lambda: choose_selfplay_models(state, unreachable),
            lambda: self.leases.expire_claims(1, state, now),
            lambda: self.leases.relax_constraints(1, state, now, unreachable | self.full),
        ):
            commands: Sequence[c.Command] = decide()
            for command in commands:
                self.do(command)
        self.check_problems(unreachable)
        self.events.call_later(POLL_INTERVAL_S, self.run_controllers)

    def check_problems(self, unreachable: frozenset[str]) -> None:
        """Assert that work blocked by the lack of a GPU is reported as a problem."""
        state = self.ledger.state
        if not any(item.needs.gpu for item in state.work.pending()):
            return
        if has_gpu_node(state, "training", unreachable):
            return
        observation = observed(
            tuple(unreachable), alive=tuple(self.slots.keys() - unreachable), leader="n"
        )
        found = [
            it.because for it in find_problems(Scan(state, observation)) if it.kind == "nobody_can"
        ]
        assert any("GPU" in because for because in found), found
        self.problems.append((self.events.now, found[0]))

    def poll(self, node: str) -> None:
        """Renew a worker's leases and claim work, preempting self-play for other kinds."""
        self.events.call_later(POLL_INTERVAL_S, self.poll, node)
        if node in self.gone or node in self.full or node in self.busy:
            return
        state = self.ledger.state
        held = [item for item in state.work.claimed_by(node) if item.claim is not None]
        claims = [(item.id, item.claim.index) for item in held if item.claim is not None]
        self.leases.renew(1, state, node, claims, self.events.now)
        waiting = state.filter_claimable_kinds(node, KINDS)
        kinds, _ = choose_kinds(dict.fromkeys(waiting, "closed"), set())
        if not kinds:
            return
        free = self.slots[node] - sum(self.slots_used(node, item) for item in held)
        playing = [item for item in held if item.kind == "selfplay" and item.claim is not None]
        if free <= 0 and kinds != ("selfplay",) and playing and playing[0].claim is not None:
            back = c.ReturnWork(
                item=playing[0].id, claim=playing[0].claim.index, reason="preempted"
            )
            self.do(back)
            free += 1
        if free > 0:
            slots = 1 if kinds == ("training",) else free
            result = self.do(c.ClaimWork(node=node, boot=1, kinds=kinds, slots=slots))
            assert isinstance(result, Claimed)
            for number in result.items:
                self.begin(node, state.work.rows[number], result.claim)

    def slots_used(self, node: str, item: Item) -> int:
        return count_required_slots(item, self.slots[node])

    def begin(self, node: str, item: Item, claim: int) -> None:
        now, seconds = self.events.now, {"selfplay": 600.0, "evaluation": 120.0}.get(item.kind)
        if item.kind == "training":
            self.training_starts.append((now, node))
            seconds = 120.0 if node in GPU_NODES else 900.0
        if item.kind == "evaluation":
            self.matches[node] += 1
        assert seconds is not None
        self.events.call_later(seconds, self.end, node, item, claim)

    def end(self, node: str, item: Item, claim: int) -> None:
        """Submit a result unless the node has failed or its claim is stale."""
        if node in self.gone or self.ledger.state.work.validate_claim(item.id, claim) is not None:
            return
        outcome: Outcome = SELFPLAY_DONE
        sha256 = self.file()
        match item.payload:
            case SelfplayWork(weights=weights, games_per_shard=max_games):
                source = weights or "untrained"
                facts = replace(shard(int(sha256, 16)), config=item.config, source=source)
                facts = replace(facts, games=min(facts.games, max_games))
                self.do(c.RegisterShard(item=item.id, claim=claim, shard=facts))
            case TrainingWork():
                outcome = replace(training_outcome_for(item.payload, sha256), bytes=self.size)
            case EvaluationWork(openings=openings):
                outcome = match(0, openings // 2, openings - openings // 2)
        self.do(c.CompleteWork(item=item.id, claim=claim, outcome=outcome))
        if item.kind != "evaluation":
            for voter in VOTERS:
                self.do(c.ReportFiles(node=voter, has=(sha256,)))

    def kill(self, *nodes: str) -> None:
        self.gone |= dict.fromkeys(nodes, self.events.now)

    def trainers(self, begin: float) -> Counter[str]:
        """Count the training jobs that each node has started since `begin`."""
        return Counter(node for at, node in self.training_starts if at >= begin)


def test_large_models_train_on_gpus_and_fall_back_to_cpus() -> None:
    fleet = Fleet(LARGE, *GPU_NODES)
    fleet.events.run(HOUR_S)
    with_gpus = fleet.trainers(0.0)
    assert set(with_gpus) <= set(GPU_NODES)
    assert with_gpus.total() >= 5 and len(with_gpus) > 1
    assert len(set(fleet.matches) & {*CPU_NODES, *VOTERS}) > 1
    assert fleet.problems == []

    while not any(item.kind == "training" for item in fleet.ledger.state.work.claimed()):
        fleet.events.run(fleet.events.now + POLL_INTERVAL_S)
    gone_at = fleet.events.now
    fleet.kill(*GPU_NODES)
    fleet.events.run(gone_at + HOUR_S)
    without = fleet.trainers(gone_at + 1)
    assert without.total() >= 5 and set(without) <= {*CPU_NODES, *VOTERS}
    waited_s = min(at for at, _ in fleet.training_starts if at > gone_at) - gone_at
    assert waited_s <= TIMEOUTS.claim_s + TIMEOUTS.unclaimed_s + 3 * POLL_INTERVAL_S
    assert fleet.problems  # The waiting jobs were reported.
    assert not any(item.needs.gpu for item in fleet.ledger.state.work.pending())
    fleet.ledger.state.check()

    fleet.gone.clear()
    fleet.events.run(gone_at + 2 * HOUR_S)
    back = fleet.trainers(gone_at + 1.5 * HOUR_S)
    assert back and set(back) <= set(GPU_NODES)


@pytest.mark.slow
def test_gpu_nodes_that_claim_nothing_do_not_block_training() -> None:
    full, busy = Fleet(LARGE, GPU_NODES[0]), Fleet(LARGE, GPU_NODES[0])
    full.full = busy.busy = frozenset(GPU_NODES)
    full.events.run(HOUR_S)
    assert full.trainers(0.0).total() >= 5
    busy.events.run(3 * HOUR_S)
    assert busy.trainers(0.0).total() >= 3


@pytest.mark.slow
def test_small_models_and_cpu_only_clusters_require_no_gpu() -> None:
    for fleet in (Fleet(SMALL, *GPU_NODES), Fleet(LARGE)):
        fleet.events.run(HOUR_S)
        assert not any(item.needs.gpu for item in fleet.ledger.state.work.rows.values())
        fleet.kill(*GPU_NODES)  # Training prefers them while they are reachable.
        fleet.events.run(2 * HOUR_S)
        assert set(fleet.trainers(HOUR_S)) & {*CPU_NODES, *VOTERS}
        assert fleet.problems == []
