"""A cluster state in which tests plant feedback signals and run the leader's controllers."""

import hashlib
import json
import random

from msgspec.structs import replace

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator, Shares
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import LEARNING_CONTROLS, NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Queued, ShardKept
from ringrift.node.controllers import ControlContext, build_controllers, create_lease_table
from ringrift.settings.schema import PipelineSettings, Settings
from ringrift.wire.job import ShardQuality
from ringrift.wire.views import FeedbackView, ModelsView
from tests.support.cluster.state.cluster import CONFIG, SELFPLAY_DONE, Ledger, sha, shard, training

OTHER = "square8_3p"
"""A configuration that is unrelated to `CONFIG`, so that promotions do not affect it."""
GOOD = ShardQuality(32.0, 0.6, 20)
REPETITIVE = ShardQuality(32.0, 0.6, 1_200)
DUPLICATES = ShardQuality(32.0, 0.6, 1_800)
EVEN_MATCH, LOST_MATCH = (5, 10, 5), (18, 2, 0)


class FeedbackCluster:
    """A healthy cluster with a champion, which trains after every two shards of 128 games."""

    def __init__(self, *configs: str, state_format: int = NEWEST) -> None:
        self.ledger, self.files = Ledger.bootstrap(state_format), dict[str, bytes]()
        self.state = self.ledger.state
        pipeline = PipelineSettings(
            configs=(CONFIG, *configs), min_new_samples=1_280, max_new_samples=1_280, transfer=False
        )
        self.profile = Settings(profile="test", pipeline=pipeline)
        for config in configs:
            self.ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
            self.play(*[GOOD] * 6, config=config)
        self.newest: str | None = None
        self.champion = self.train(games=100)
        self.promote(self.champion)
        self.play(*[GOOD] * 6)

    def _create_file(self) -> int:
        """Create a file that passes the worker's verification and return its hash as a number."""
        content = f"file {len(self.files)}".encode()
        sha256 = hashlib.sha256(content).hexdigest()
        self.files[sha256] = content
        return int(sha256, 16)

    def configure(self, **values: object) -> None:
        """Change cluster settings in the pipeline section."""
        pairs = tuple((f"pipeline.{name}", json.dumps(value)) for name, value in values.items())
        self.ledger.do(c.ShareSettings(values=pairs, by="eve"))

    def play(
        self, *qualities: ShardQuality, config: str = CONFIG, source: str = "untrained"
    ) -> list[str]:
        """Register one shard for each quality and return their hashes."""
        hashes = []
        for quality in qualities:
            facts = shard(self._create_file(), games=128, run=100 + len(self.files))
            facts = replace(facts, config=config, quality=quality, source=source)
            kept = self.ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
            assert isinstance(kept, ShardKept), kept
            hashes.append(facts.sha256)
        return hashes

    def train(self, games: int = 100, loss: float = 2.5, spikes: int = 0) -> str:
        """Complete a training job with the given validation loss and return the model."""
        metrics = {"holdout_policy_loss": loss - 0.5, "holdout_value_loss": 0.5}
        if self.state.parameters.current.format >= LEARNING_CONTROLS:
            metrics |= {"architecture": None, "loss_spikes": spikes}
        self.newest = self.ledger.publish(self._create_file(), games, self.newest, **metrics)
        return self.newest

    def fail_training(self) -> None:
        """Let a training job fail permanently."""
        item = self.ledger.add(training((sha(1),), self.newest), priority=1000, attempts=1)
        self.ledger.do(c.FailWork(item=item, claim=self.ledger.claim().claim, reason="diverged"))

    def promote(self, model: str) -> None:
        self.ledger.do(c.SetChampion(config=CONFIG, model=model, reason="test", by="n"))
        self.champion = model

    def challenge(self, histogram: tuple[int, ...], games: int = 100) -> str:
        """Train a candidate that plays the champion and is rejected."""
        model = self.train(games)
        self.ledger.record(model, self.champion, *histogram)
        verdict = Verdict("rejected", self.champion, (), "not better")
        self.ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
        return model

    def measure_game_time(self, config: str) -> None:
        """Complete a self-play item at one second per game."""
        item, claimed = self.ledger.add(config=config), self.ledger.claim()
        self.ledger.finish_selfplay(item, claimed.claim, SELFPLAY_DONE.games)

    @property
    def now_ms(self) -> int:
        return self.ledger.clock_offset_ms + 10_000

    def rate_models(self) -> ModelsView:
        return build_models_view(snapshot_registry(self.state, {}), self.now_ms)

    def shares(self) -> Shares:
        models = self.rate_models()
        return ShareAllocator().compute(self.state, self.profile.pipeline, models, self.now_ms)

    def loop(self, name: str) -> FeedbackView:
        return next(row for row in self.shares().loops if (row.name, row.config) == (name, CONFIG))

    def run_controller(self, name: str) -> list[int]:
        """Run one of the leader's controllers, apply its commands and return the queued items."""
        controllers = build_controllers(
            self.profile, create_lease_table(self.profile), random.Random(0)
        )
        context = ControlContext(
            state=self.state,
            profile=self.profile,
            term=1,
            now=0.0,
            now_ms=self.now_ms,
            unreachable=frozenset,
            blocked_nodes=lambda kind: frozenset(),
            blocked_slots=dict,
            shares=self.shares,
            models=self.rate_models(),
            is_recovering_files=lambda: False,
        )
        decide = next(each.decide for each in controllers if each.name == name)
        results = [self.ledger.do(command) for command in decide(context)]
        assert all(isinstance(result, Queued) for result in results), results
        return [result.item for result in results]

    def cancel_live_work(self) -> None:
        for item in (*self.state.work.pending(), *self.state.work.claimed()):
            self.ledger.do(c.CancelWork(item=item.id, by="n"))
