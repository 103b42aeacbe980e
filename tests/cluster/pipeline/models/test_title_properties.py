"""The titles' rules hold after any sequence of results, operator actions and faults."""

import random
from contextlib import suppress

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.expiry import LOST_CHAMPION_TIMEOUT_S
from ringrift.cluster.pipeline.cluster.tracks import architectures_differ, can_serve_on_cpu
from ringrift.cluster.pipeline.models import growth
from ringrift.cluster.pipeline.models.cpu_champions import appoint_cpu_champions, find_cpu_champion
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.node.controllers import create_lease_table
from ringrift.settings.schema import PromotionSettings, Settings
from ringrift.stats.feedback.regression import ROLLBACK_WINDOW_S
from ringrift.wire.actions import SetChampion
from ringrift.wire.events import CandidateReopened
from ringrift.wire.http.requests import RequestError
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG, match, shard
from tests.support.node.api.operator_actions import perform

ACTIONS = 30
MAX_ROUNDS = 60
LOSER = -1.0


@pytest.fixture(autouse=True)
def early_growth(monkeypatch):
    """Growth trials then end after four, eight and sixteen rounds of training."""
    monkeypatch.setattr(growth, "MIN_BASE_GAMES", 2 * shard(1).games)


class History:
    """Draws events for the real controllers and state machine. The stronger model always wins."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.cluster = Cluster(evaluation_share=1.0, gpu_network=self.rng.choice(["v2", "v3"]))
        self.cluster.add_gpu()
        self.state = self.cluster.state
        self.strengths = {self.cluster.row.champion: 0.0}
        self.unreachable = frozenset()
        self.lost = set()
        self.trace = []
        for node in ("n", "gpu"):
            self.do(c.PassCheck(node=node, boot=1))

    @property
    def served(self):
        return find_cpu_champion(self.state, self.cluster.row)

    def do(self, *commands):
        for command in commands:
            result = self.cluster.do(command)
            assert not isinstance(result, Refused), (command, self.trace)

    def check(self, action):
        """Run an action, which returns the models that it may take out of service."""
        before = self.served
        self.trace.append(action.__name__)
        exempt = action() or ()
        self.do(*appoint_cpu_champions(self.state, self.unreachable))
        self.do(*choose_selfplay_models(self.state, self.unreachable))
        self.state.check()
        after = self.served
        assert after is None or not after.rolled_back, self.trace
        if before is not None and before.sha256 not in {*exempt, *self.lost}:
            assert after is not None, self.trace
            assert self.strengths[after.sha256] >= self.strengths[before.sha256], self.trace

    def publish(self, choose_strength):
        """Train every track that can, and return the models by track."""
        models = self.cluster.train(self.unreachable)
        for track, model in models.items():
            self.strengths[model] = choose_strength(track)
        return models

    def train(self):
        best = max(self.strengths.values())
        self.publish(lambda _: self.rng.choice([LOSER, self.rng.uniform(0, best + 1), best + 1]))

    def play(self):
        """Play the next matches, and record the verdicts."""
        self.do(*schedule_evaluations(self.state, self.cluster.settings, self.unreachable))
        node = "n" if self.unreachable else "gpu"
        boot = self.state.members.rows[node].boot
        while (claimed := self.cluster.ledger.claim(node=node, boot=boot)).items:
            item = self.state.work.rows[claimed.items[0]]
            work = item.payload
            wins = self.strengths[work.candidate] > self.strengths.get(work.opponent, 2 * LOSER)
            outcome = match(0, 0, work.openings) if wins else match(work.openings, 0, 0)
            self.do(c.CompleteWork(item=item.id, claim=claimed.claim, outcome=outcome))
        self.do(*decide_promotions(self.state, PromotionSettings()))

    def finish_tests(self):
        for _ in range(MAX_ROUNDS):
            if not self.state.models.with_verdict(CONFIG, None):
                return
            self.check(self.play)
        assert self.unreachable, self.trace

    def list_descendants(self, sha256):
        models = self.state.models
        return [
            model.sha256
            for model in models.for_config(CONFIG)
            if any(it.sha256 == sha256 for it in models.iter_lineage(model))
        ]

    def operate(self, model, title):
        with suppress(RequestError):
            request = SetChampion(config=CONFIG, model=model, title=title)
            missing = self.strengths.keys() - self.state.available_models(frozenset())
            perform(self.cluster.ledger, request, missing=missing)

    def roll_back_champion(self):
        champion = self.cluster.row.champion
        self.operate(None, UNSET)
        return self.list_descendants(champion)

    def roll_back_served(self):
        served = self.served
        self.operate(None, "cpu-champion")
        return served and [served.sha256]

    def promote(self):
        model = self.rng.choice(sorted(self.strengths))
        self.operate(model, self.rng.choice([UNSET, "cpu-champion"]))
        return self.strengths

    def quarantine(self):
        """Fail a node's check, and let it pass after a restart."""
        node = self.rng.choice(["n", "gpu"])
        member = self.state.members.rows[node]
        failure = c.FailCheck(node=node, boot=member.boot, started_at_index=0, error="noise")
        events = self.cluster.ledger.apply(failure).events
        reopened = [event.model for event in events if isinstance(event, CandidateReopened)]
        boot_record = replace(member.boot_record, boot=member.boot + 1)
        self.do(c.JoinMember(node=node, name=node, boot_record=boot_record))
        self.do(c.PassCheck(node=node, boot=member.boot + 1))
        return reopened + [
            it.sha256 for it in self.state.models.for_config(CONFIG) if it.rolled_back
        ]

    def lose_file(self):
        """Lose a title holder's file, and wait until the leader gives up on it."""
        holder = self.rng.choice([self.cluster.row.champion, self.served and self.served.sha256])
        if holder is None:
            return
        self.lost.add(holder)
        self.do(*(c.ReportFiles(node=node, lacks=(holder,)) for node in ("n", "gpu")))
        leases = create_lease_table(Settings(profile="test"))
        for now in (0.0, LOST_CHAMPION_TIMEOUT_S + 1):
            self.do(*leases.replace_lost_champions(1, self.state, frozenset(), now))

    def toggle_gpu(self):
        self.unreachable ^= {"gpu"}

    def change_preset(self):
        self.cluster.settings = replace(
            self.cluster.settings,
            gpu_network=self.rng.choice(["v2", "v3"]),
            extra_networks=self.rng.choice([(), ("scout64",)]),
        )

    def run(self):
        weights = {
            self.train: 6,
            self.play: 4,
            self.finish_tests: 5,
            self.roll_back_champion: 2,
            self.roll_back_served: 1,
            self.promote: 1,
            self.quarantine: 1,
            self.lose_file: 1,
            self.toggle_gpu: 1,
            self.change_preset: 1,
        }
        for action in self.rng.choices(list(weights), list(weights.values()), k=ACTIONS):
            self.check(action)
        self.unreachable = frozenset()
        self.finish_tests()

    def train_and_test(self, track, wins):
        """Test one model of each track, and return that of `track`. The others always lose."""
        strength = max(self.strengths.values()) + 1 if wins else LOSER
        model = self.publish(lambda it: strength if it == track else LOSER)[track]
        self.finish_tests()
        return self.state.models.rows[model]


def check_history(seed):
    history = History(seed)
    history.run()
    track = history.rng.choice(["", "gpu"])

    # A GPU track needs one model to become champion, and one more for the CPU title.
    winners = [history.train_and_test(track, wins=True) for _ in range(3)]
    assert history.cluster.row.champion == winners[-1].sha256
    if can_serve_on_cpu(history.state, winners[-1]):
        assert history.served.sha256 == winners[-1].sha256, history.trace

    history.cluster.ledger.clock_offset_ms += 1000 * ROLLBACK_WINDOW_S
    losers = [history.train_and_test(track, wins=False) for _ in range(8)]
    assert not architectures_differ(losers[0], winners[-1])
    assert winners[-1].sha256 in [model.parent for model in losers[1:]], history.trace


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(25))
def test_best_model_is_served(seed):
    check_history(seed)


@pytest.mark.slow
def test_best_model_is_served_in_many_more_histories():
    for seed in range(25, 1_000):
        check_history(seed)
