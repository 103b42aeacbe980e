"""A cluster with a small champion, to which a test can add a GPU."""

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.idle_gpus import explain_idle_gpu
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training.training_jobs import schedule_training
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import GPU_MODELS, NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.work import EvaluationWork
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.presets import LOOKAHEAD_TRUNKS, PARAMETERS, TRUNKS, find_preset
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    make_abilities,
    make_boot,
    match,
    sha,
    shard,
    training_outcome_for,
)


class Cluster:
    """A CPU node "n" with a `scout` champion, whose controllers are run by hand."""

    def __init__(self, state_format=NEWEST, core_gflops=100, **settings):
        self.ledger, self.files = Ledger.bootstrap(state_format), 10
        self.state, self.do = self.ledger.state, self.ledger.do
        self.settings = PipelineSettings(min_new_samples=900, max_new_samples=900, **settings)
        if state_format >= GPU_MODELS:
            self.join("n", core_gflops=core_gflops)
        self.promote(self.train()[""])

    @property
    def row(self):
        return self.state.configs.rows[CONFIG]

    def join(self, node, gpu=None, **measured):
        abilities = replace(make_abilities(gpu), **measured)
        boot = make_boot(abilities=abilities)
        self.do(c.JoinMember(node=node, name=node, boot_record=boot))

    def add_gpu(self, memory_bytes=24 << 30, gflops=50_000):
        self.join("gpu", "H100", gpu_gflops=gflops, gpu_memory_bytes=memory_bytes)

    def play(self, **facts):
        self.files += 1
        self.do(c.RegisterShard(item=1, claim=1, shard=replace(shard(self.files), **facts)))

    def plan(self, unreachable=frozenset()):
        """Add enough games for a job, and return the planned jobs by track."""
        self.play(full_rows=1_000, decisions=4_000)
        items = schedule_training(self.state, self.settings, unreachable)
        return {item.payload.track or "": item for item in items}

    def train(self, unreachable=frozenset()):
        """Run every due job on a node that can claim it, and return the models by track."""
        jobs = self.plan(unreachable)
        return {track: self.complete(self.do(command).item) for track, command in jobs.items()}

    def complete(self, item):
        """Run a queued training job, and return its model."""
        queued = self.state.work.rows[item]
        work = queued.payload
        parent = self.state.models.rows.get(work.parent)
        preset = work.preset or find_preset(parent.provenance.architecture)
        self.files += 2
        outcome = replace(
            training_outcome_for(work, sha(self.files)),
            bytes=4 * PARAMETERS[preset],
            state=sha(self.files - 1),
            architecture=(TRUNKS | LOOKAHEAD_TRUNKS)[preset],
        )
        node = queued.target or ("gpu" if queued.needs.gpu else "n")
        claim = self.ledger.claim(node=node, boot=self.state.members.rows[node].boot)
        self.do(c.CompleteWork(item=item, claim=claim.claim, outcome=outcome))
        self.do(c.ReportFiles(node="n", has=(outcome.model, outcome.state)))
        return outcome.model

    def promote(self, model):
        verdict = Verdict("promoted", self.row.champion, (), "")
        self.do(c.Promote(config=CONFIG, model=model, verdict=verdict))

    def reject(self, model, *histogram):
        item = self.ledger.add(EvaluationWork(model, self.row.champion, sum(histogram), 32))
        self.do(
            c.CompleteWork(item=item, claim=self.ledger.claim().claim, outcome=match(*histogram))
        )
        verdict = Verdict("rejected", self.row.champion, (), "")
        self.do(c.Reject(config=CONFIG, model=model, verdict=verdict))

    def claim_selfplay(self, node, unreachable=frozenset()):
        """Return the model that a node gets for self-play."""
        for command in choose_selfplay_models(self.state, unreachable):
            self.do(command)
        assert choose_selfplay_models(self.state, unreachable) == []
        item = self.ledger.add(priority=1000)
        assert self.ledger.claim(node=node).items == (item,)
        self.state.check()
        return self.state.work.rows[item].payload.weights

    def explain_idle_gpu(self):
        return explain_idle_gpu(self.state, self.settings, self.state.members.rows["gpu"])
