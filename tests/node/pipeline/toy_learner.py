"""A simulated learner with known strength, driven by the real controllers in virtual time.

``python -m tests.node.pipeline.toy_learner --seeds 24`` prints, for each strategy, the time until
all three configurations have a champion at the target Elo.

Elo grows with the games that a lineage has seen, at a different rate per configuration. Training
results are noisy, and an occasional job causes a regression that its descendants recover from
slowly. Match results are sampled from the true strengths.

With `repetitive`, each configuration has periods in which most games are duplicates, which teach
nothing. Training time is proportional to sample reuse, and low reuse learns less. Overfitting is
not modelled.

With growth enabled, a larger network starts from the training window, learns at the same rate and
plays three times slower. No simulated network plateaus, so this measures the cost of false alarms.
"""

import argparse
import dataclasses
import heapq
import math
import random
import statistics
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from ringrift.node.pipeline import evaluation, training
from ringrift.node.pipeline.allocation import ShareAllocator, Shares
from ringrift.node.pipeline.expiry import evict_finished_work
from ringrift.node.pipeline.ratings import build_models_view, snapshot_registry
from ringrift.node.pipeline.selfplay import SelfplayScheduler
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state import commands as c
from ringrift.node.state.formats import LOOKAHEAD_MODELS, SHARD_QUALITY
from ringrift.node.state.results import Claimed
from ringrift.node.state.shards import ShardFacts
from ringrift.node.state.work import (
    EvaluationWork,
    Item,
    Outcome,
    SelfplayOutcome,
    SelfplayWork,
    TrainingWork,
)
from ringrift.wire.job import ShardQuality
from ringrift.wire.presets import TRUNKS
from ringrift.wire.views import ModelsView
from tests.cluster_support import (
    Ledger,
    make_abilities,
    make_boot,
    match,
    sha,
    shard,
    training_outcome,
)

SLOTS: Final = 4
TARGET: Final = 1_300.0
MAX_HOURS: Final = 200.0
REFRESH_INTERVAL_S: Final = 600.0
BASELINES: Final = {"random-1": 500.0, "heuristic-2": 1_200.0}


REPETITION_PERIOD_H: Final = 4.0
"""Length of each alternating period of repetitive and normal games."""
REPEATED: Final = 0.7
TRAINING_S: Final = 120.0


class LearningCurve(NamedTuple):
    """The simulated properties of a configuration.

    Attributes:
        game_s: Seconds per game.
        games: Games needed to gain 100 Elo. Gaining 200 takes three times as many.
        rows: Full-search samples per game.
    """

    game_s: float
    games: float
    rows: int = 5


CURVES: Final = {
    "hex8_2p": LearningCurve(1.0, 60.0),
    "square8_2p": LearningCurve(2.0, 150.0),
    "hex8_4p": LearningCurve(4.0, 100.0),
}
PIPELINE: Final = PipelineSettings(
    configs=tuple(CURVES),
    selfplay_games_per_item=512,
    games_per_shard=512,
    fit_first_rows=5_000,
    fit_most_rows=20_000,
    evaluation_openings=40,
)


@dataclasses.dataclass(frozen=True, slots=True)
class ToyModel:
    """A model's effective game count, inherited Elo regression and Elo noise."""

    games: float
    broken: float
    luck: float
    larger: bool = False


class ToyLearner:
    """A four-slot node that uses the pipeline's shares, or equal shares if `equal` is set."""

    def __init__(
        self,
        seed: int,
        settings: PipelineSettings = PIPELINE,
        *,
        curves: Mapping[str, LearningCurve] = CURVES,
        equal: bool = False,
        repetitive: bool = False,
    ):
        self.rng, self.settings, self.equal = random.Random(seed), settings, equal
        self.curves = curves
        self.repetitive, self.distinct = repetitive, dict[str, float]()
        state_format = (
            LOOKAHEAD_MODELS if settings.feedback_growth else SHARD_QUALITY if repetitive else 3
        )
        self.ledger, self.now, self.files = Ledger.bootstrap(state_format=state_format), 0.0, 1_000
        abilities = replace(make_abilities(), slots=SLOTS, cores=SLOTS)
        self.ledger.do(
            c.JoinMember(
                node="n",
                name="n",
                life=replace(make_boot(2, supports=state_format), abilities=abilities),
            )
        )
        for config in curves:
            self.ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
        self.models = dict[str, ToyModel]()
        self.completions: list[tuple[float, int, int]] = []
        self.populator, self.allocation = SelfplayScheduler(), ShareAllocator()
        self.rated: ModelsView | None = None
        self.last_refresh = -1
        self.wanted = dict[int, Mapping[str, float]]()

    def shares(self) -> Shares:
        """Return the current shares, refreshing ratings and shares only every ten minutes."""
        refresh = int(self.now // REFRESH_INTERVAL_S)
        if refresh != self.last_refresh:
            self.last_refresh, self.rated = (
                refresh,
                build_models_view(snapshot_registry(self.ledger.state, {}), 0),
            )
        now_ms = int(1000 * REFRESH_INTERVAL_S) * (refresh + 1)
        found = self.allocation.compute(self.ledger.state, self.settings, self.rated, now_ms)
        if self.equal:
            views = {name: replace(view, wanted=1 / 3) for name, view in found.views.items()}
            found = dataclasses.replace(found, views=views)
        self.wanted[refresh] = {name: view.wanted for name, view in found.views.items()}
        return found

    def share_volatility(self) -> float:
        """Return the mean hourly share change in percentage points, after a five-hour warm-up."""
        hourly = [shares for refresh, shares in sorted(self.wanted.items()) if refresh >= 30][::6]
        changes = [abs(b[name] - a[name]) for a, b in pairwise(hourly) for name in a]
        return 100 * statistics.fmean(changes) if changes else 0.0

    def do(self, command: c.Command) -> object:
        self.ledger.clock_offset_ms = int(1000 * self.now) - len(self.ledger.entries)
        return self.ledger.do(command)

    def run_controllers(self) -> None:
        state = self.ledger.state
        rounds: Iterator[Sequence[c.Command]] = (
            decide()
            for decide in (
                lambda: self.populator.decide(state, self.settings, SLOTS, self.shares()),
                lambda: training.schedule_training(state, self.settings),
                lambda: evaluation.schedule_evaluations(state, self.settings),
                lambda: evaluation.decide_promotions(state, PromotionSettings()),
                lambda: evaluation.choose_selfplay_models(state),
                lambda: evict_finished_work(state, 20_000, int(1000 * self.now)),
            )
        )
        for commands in rounds:
            for command in commands:
                self.do(command)

    def claim(self) -> None:
        free = SLOTS - sum(
            training.count_required_slots(it.kind, SLOTS)
            for it in self.ledger.state.work.claimed_by("n")
        )
        kinds = ("training", "evaluation", "selfplay")
        if free <= 0 or not self.ledger.state.filter_claimable_kinds("n", kinds):
            return
        claimed = self.do(c.ClaimWork(node="n", boot=2, kinds=kinds, slots=free))
        assert isinstance(claimed, Claimed), claimed
        for number in claimed.items:
            item = self.ledger.state.work.rows[number]
            heapq.heappush(
                self.completions, (self.now + self.duration_s(item), number, claimed.claim)
            )

    def duration_s(self, item: Item) -> float:
        game_s = self.curves[item.config].game_s * self.rng.uniform(0.9, 1.1)
        player = self.models.get(self.ledger.state.configs.rows[item.config].generator)
        game_s *= 3 if player and player.larger else 1
        match item.payload:
            case SelfplayWork(games=games):
                return games * game_s
            case EvaluationWork(openings=openings):
                return openings * int(item.config[-2]) * game_s
            case TrainingWork(max_reuse=reuse):
                return TRAINING_S * reuse / PIPELINE.max_reuse

    def run(self, max_hours: float = MAX_HOURS) -> float:
        """Return the hours until all champions reach the target, stopping near `max_hours`."""
        while self.now < 3600 * max_hours:
            self.run_controllers()
            self.claim()
            self.now, number, claim = heapq.heappop(self.completions)
            self.complete(self.ledger.state.work.rows[number], claim)
            if all(self.champion_elo(config) >= TARGET for config in self.curves):
                break
        return self.now / 3600

    def champion_elo(self, config: str) -> float:
        champion = self.ledger.state.configs.rows[config].champion
        return 0.0 if champion is None else self.elo(config, champion)

    def elo(self, config: str, player: str) -> float:
        if player in BASELINES:
            return BASELINES[player]
        known = self.models[player]
        gained = 100 * math.log2(1 + known.games / self.curves[config].games)
        return BASELINES["random-1"] + gained - known.broken + known.luck

    def complete(self, item: Item, claim: int) -> None:
        if self.ledger.state.work.validate_claim(item.id, claim) is not None:
            return
        self.files += 1
        match item.payload:
            case SelfplayWork(games=games):
                rows = games * self.curves[item.config].rows
                facts = replace(shard(self.files, games=games), config=item.config, full_rows=rows)
                if self.repetitive:
                    facts = self.with_quality(facts)
                self.do(c.RegisterShard(item=item.id, claim=claim, shard=facts))
                outcome: Outcome = SelfplayOutcome(games, 15 * games, 1.0)
            case TrainingWork() as work:
                self.models[sha(self.files)] = self.train(item.config, work)
                outcome = training_outcome(sha(self.files))
                if self.settings.feedback_growth:
                    preset = "scout64" if self.models[sha(self.files)].larger else "scout"
                    outcome = replace(outcome, architecture=TRUNKS[preset])
            case EvaluationWork() as work:
                outcome = match(*self.play_match(item.config, work))
        self.do(c.CompleteWork(item=item.id, claim=claim, outcome=outcome))

    def train(self, config: str, work: TrainingWork) -> ToyModel:
        before = ToyModel(0, 0, 0) if work.parent is None else self.models[work.parent]
        broken = 0.8 * before.broken + (250.0 if self.rng.random() < 0.04 else 0.0)
        samples_per_game = self.curves[config].rows
        games = (
            work.new_rows
            / samples_per_game
            * (self.learned_fraction(work) if self.repetitive else 1.0)
        )
        larger = before.larger or work.preset == "scout64"
        return ToyModel(before.games + games, broken, self.rng.gauss(0, 15), larger)

    def with_quality(self, facts: ShardFacts) -> ShardFacts:
        """Add quality metrics that report the shard's true duplicate rate."""
        offset = list(CURVES).index(facts.config)  # Stagger the periods.
        repeats = int(self.now / 3600 / REPETITION_PERIOD_H + 2 * offset / 3) % 2 == 1
        repeated = round(REPEATED * facts.decisions) if repeats else 0
        self.distinct[facts.sha256] = 1 - repeated / facts.decisions
        return replace(facts, quality=ShardQuality(32.0, 0.6, repeated))

    def learned_fraction(self, work: TrainingWork) -> float:
        """Return the fraction of new games learned, given duplicates and sample reuse."""
        new, rows = list[float](), 0
        for sha256 in reversed(work.shards):
            if rows >= work.new_rows:
                break
            new.append(self.distinct[sha256])
            rows += self.ledger.state.shards.rows[sha256].facts.full_rows
        distinct = statistics.fmean(new)
        passes = work.max_reuse / distinct / PIPELINE.max_reuse
        return distinct * min(1.0, passes**0.5)

    def play_match(self, config: str, work: EvaluationWork) -> list[int]:
        seats = int(config[-2])
        ahead = self.elo(config, work.candidate) - self.elo(config, work.opponent)
        odds = 10 ** (ahead / 400)
        histogram = [0] * (seats + 1)
        for _ in range(work.openings):
            won = sum(self.rng.random() < odds / (odds + seats - 1) for _ in range(seats))
            histogram[won] += 1
        return histogram


REPETITIVE, QUALITY = "repetitive games", "with `quality` on"
STRATEGIES: Final[Mapping[str, tuple[PipelineSettings, bool]]] = {
    "equal shares": (PIPELINE, True),
    "demand-based shares": (PIPELINE, False),
    "with `velocity` on": (replace(PIPELINE, feedback_velocity=True), False),
    "with `promotion` on": (replace(PIPELINE, feedback_promotion=True), False),
    "with `regression` off": (replace(PIPELINE, feedback_regression=False), False),
    "with `growth` on": (replace(PIPELINE, feedback_growth=True), False),
    REPETITIVE: (PIPELINE, False),
    QUALITY: (replace(PIPELINE, feedback_quality=True), False),
}


CONTROLS: Final = {
    "equal shares": "equal shares",
    "demand-based shares": "equal shares",
    QUALITY: REPETITIVE,
}


def build_learner(strategy: str, seed: int) -> ToyLearner:
    """Build a learner that uses the named strategy."""
    settings, equal = STRATEGIES[strategy]
    return ToyLearner(seed, settings, equal=equal, repetitive=strategy in (REPETITIVE, QUALITY))


def run_trial(strategy: str, seed: int) -> tuple[float, float]:
    """Return the hours to reach the target and the share volatility."""
    toy = build_learner(strategy, seed)
    return toy.run(), toy.share_volatility()


def format_row(strategy: str, found: Mapping[str, Sequence[tuple[float, float]]]) -> str:
    """Format a Markdown table row from trials that used the same seeds for every strategy."""
    against = found[CONTROLS.get(strategy, "demand-based shares")]
    ratios = [math.log(a / b) for (a, _), (b, _) in zip(found[strategy], against, strict=True)]
    mean, error = statistics.fmean(ratios), statistics.stdev(ratios) / len(ratios) ** 0.5
    low, change, high = (100 * (math.exp(mean + z * error) - 1) for z in (-1.96, 0, 1.96))
    hours = statistics.median(hours for hours, _ in found[strategy])
    volatility = statistics.fmean(volatility for _, volatility in found[strategy])
    difference = f"{change:+.0f} % [{low:+.0f}, {high:+.0f}]"
    return f"| {strategy} | {hours:.1f} h | {difference} | {volatility:.1f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("--processes", type=int, default=2)
    options = parser.parse_args()
    found: dict[str, list[tuple[float, float]]] = {}
    with ProcessPoolExecutor(options.processes) as pool:
        for strategy in STRATEGIES:
            found[strategy] = list(pool.map(partial(run_trial, strategy), range(options.seeds)))
            print(format_row(strategy, found), flush=True)


if __name__ == "__main__":
    main()
