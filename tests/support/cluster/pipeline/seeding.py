"""Build clusters with imported, transferred and trained models."""

from msgspec.structs import replace

from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.work import TrainingWork, TransferOutcome
from ringrift.wire.presets import TRUNKS
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha, shard, training_outcome

SCOUT = TRUNKS["scout"]


class SeedLedger(Ledger):
    """A one-node cluster whose commands must all succeed."""

    def __init__(self, *configs: str, state_format: int = NEWEST) -> None:
        super().__init__()
        vars(self).update(vars(Ledger.bootstrap(state_format)))
        for config in configs:
            self.do(c.SetConfigMode(config=config, mode="active", by="n"))

    def do(self, command, session=1):
        result = super().do(command, session)
        assert not isinstance(result, Refused), result
        return result

    def import_model(self, config=CONFIG, **fields) -> str:
        if self.state.parameters.current.format == NEWEST:
            fields = {"architecture": SCOUT} | fields
        model = sha(self.state.index + 10_000)
        self.do(
            c.ImportNetwork(
                config=config, model=model, bytes=9, parent=None, state=None, source="S", by="n",
                **fields,
            )
        )  # fmt: skip
        return model

    def promote(self, model: str) -> str:
        config = self.state.models.rows[model].config
        verdict = Verdict("promoted", self.state.configs.rows[config].champion, (), "stronger")
        self.do(c.Promote(config=config, model=model, verdict=verdict))
        return model

    def reject(self, model: str, decision="rejected") -> str:
        config = self.state.models.rows[model].config
        verdict = Verdict(decision, self.state.configs.rows[config].champion, (), "weaker")
        self.do(c.Reject(config=config, model=model, verdict=verdict))
        return model

    def choose_player(self, config=CONFIG) -> str | None:
        """Run the controller that chooses the self-play model, and return its choice."""
        for command in choose_selfplay_models(self.state):
            self.do(command)
        return self.state.configs.rows[config].generator

    def play(self, games: int, samples_per_game=30, config=CONFIG, player=None) -> str:
        """Register a shard of `player`, which defaults to the self-play model."""
        samples = games * samples_per_game
        facts = replace(
            shard(self.state.index + 100, games=games),
            config=config,
            decisions=samples,
            full_rows=samples,
            source=player or self.choose_player(config) or "untrained",
        )
        self.do(c.RegisterShard(item=1, claim=1, shard=facts))
        return facts.sha256

    def run(self, work: c.AddWork) -> str:
        """Queue and complete a training or transfer item, and return its model."""
        self.do(work)
        claimed = self.claim()
        model = sha(self.state.index + 10_000)
        if isinstance(work.payload, TrainingWork):
            outcome = replace(training_outcome(model), architecture=SCOUT, reuse=1.0)
        else:
            outcome = TransferOutcome(model, 1_000, SCOUT)
        self.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))
        assert model in self.state.models.rows
        return model
