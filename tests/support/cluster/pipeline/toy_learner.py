"""A simulated learner with known strength, driven by the real controllers in virtual time.

``python -m tests.support.cluster.pipeline.toy_learner --seeds 24`` prints, for each strategy, the
time until all three configurations have a champion at the target Elo.

Elo grows with the games that a lineage has seen, at a different rate per configuration. Training
results are noisy, and an occasional job causes a regression that its descendants recover from
slowly. Match results are sampled from the true strengths.

Every feedback response has a cost. A higher temperature, a lower sample reuse and a lower learning
rate all make a training job learn less. Overfitting is not modeled, so less training saves only
time. A few healthy jobs report loss spikes, as false alarms. These problems can be planted:

- `repetitive`: in alternating periods most games are duplicates, which teach nothing. A higher
  temperature reduces the duplicates.
- `unstable`: in alternating periods many training jobs have loss spikes and damage the model. A
  lower learning rate makes that less likely.
- `plateau`: the first configuration cannot improve beyond a fixed Elo, and nothing helps.

The sizes of these costs and remedies are assumptions, not measurements.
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
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.expiry import evict_finished_work
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator, Shares
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training import training_jobs
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Claimed
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import (
    EvaluationWork,
    Item,
    Outcome,
    SelfplayOptions,
    SelfplayOutcome,
    SelfplayWork,
    TrainingWork,
)
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from ringrift.wire.job import ShardQuality
from ringrift.wire.presets import TRUNKS
from ringrift.wire.views import ModelsView
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.state.cluster import (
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


Problem = Literal["none", "repetitive", "unstable", "plateau"]
PROBLEM_PERIOD_H: Final = 4.0
"""Length of each alternating period with and without the planted problem."""
REPEATED: Final = 0.7
UNSTABLE_CHANCE, UNSTABLE_DAMAGE = 0.6, 60.0
PLATEAU_ELO: Final = 1_000.0
REGRESSION_CHANCE, REGRESSION_DAMAGE = 0.04, 250.0
FALSE_ALARM_CHANCE: Final = 0.03
TEMPERATURE_COST: Final = 0.2
"""Fraction of a game's training value that is lost per unit of temperature above 1."""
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
    feedback_growth=False,
    selfplay_games_per_item=512,
    games_per_shard=512,
    min_new_samples=5_000,
    max_new_samples=20_000,
    evaluation_openings=40,
)


@dataclasses.dataclass(frozen=True, slots=True)
class ToyModel:
    """A model's effective game count, inherited Elo regression and Elo noise."""

    games: float
    broken: float
    luck: float
    loss_spikes: int = 0


class ShardValue(NamedTuple):
    """The fraction of a shard's games that are distinct, and the training value of each."""

    distinct: float
    value: float


class ToyLearner:
    """A four-slot node that uses the pipeline's shares, or equal shares if `equal` is set."""

    def __init__(
        self,
        seed: int,
        settings: PipelineSettings = PIPELINE,
        *,
        curves: Mapping[str, LearningCurve] = CURVES,
        equal: bool = False,
        problem: Problem = "none",
    ):
        self.seed, self.rng, self.equal = seed, random.Random(seed), equal
        self.settings, self.curves = replace(settings, transfer=False), curves
        self.problem = problem
        self.shard_values = dict[str, ShardValue]()
        self.ledger, self.now, self.files = Ledger.bootstrap(state_format=NEWEST), 0.0, 1_000
        abilities = replace(make_abilities(), slots=SLOTS, cores=SLOTS)
        self.ledger.do(
            c.JoinMember(
                node="n",
                name="n",
                boot_record=replace(make_boot(2, supports=NEWEST), abilities=abilities),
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
            targets = {name: view.wanted for name, view in views.items()}
            found = dataclasses.replace(found, views=views, recent_targets=targets)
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
                lambda: training_jobs.schedule_training(state, self.settings),
                lambda: schedule_evaluations(state, self.settings),
                lambda: decide_promotions(state, PromotionSettings()),
                lambda: choose_selfplay_models(state),
                lambda: evict_finished_work(state, 20_000, int(1000 * self.now)),
            )
        )
        for commands in rounds:
            for command in commands:
                self.do(command)

    def claim(self) -> None:
        free = SLOTS - sum(
            count_required_slots(it, SLOTS) for it in self.ledger.state.work.claimed_by("n")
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
        strength = BASELINES["random-1"] + gained
        if self.problem == "plateau" and config == next(iter(self.curves)):
            strength = min(strength, PLATEAU_ELO)
        return strength - known.broken + known.luck

    def complete(self, item: Item, claim: int) -> None:
        if self.ledger.state.work.validate_claim(item.id, claim) is not None:
            return
        self.files += 1
        match item.payload:
            case SelfplayWork(games=games) as work:
                for first in range(0, games, work.games_per_shard):
                    self.register(item, claim, min(work.games_per_shard, games - first))
                outcome: Outcome = SelfplayOutcome(games, 15 * games, 1.0)
            case TrainingWork() as work:
                model = self.models[sha(self.files)] = self.train(item.config, work)
                outcome = replace(
                    training_outcome(sha(self.files)),
                    architecture=TRUNKS["scout"],
                    loss_spikes=model.loss_spikes,
                    rows_drawn=int(work.max_reuse * work.new_rows),
                    reuse=work.max_reuse,
                )
            case EvaluationWork() as work:
                outcome = match(*self.play_match(item.config, work))
        assert item.claim is not None
        outcome = replace(outcome, seconds=max(1.0, self.now + 1 - item.claim.at_ms / 1000))
        self.do(c.CompleteWork(item=item.id, claim=claim, outcome=outcome))

    def register(self, item: Item, claim: int, games: int) -> None:
        self.files += 1
        rows = games * self.curves[item.config].rows
        facts = replace(shard(self.files, games=games), config=item.config, full_rows=rows)
        facts = replace(facts, decisions=max(facts.decisions, rows))
        facts = self.with_quality(facts, (item.payload.options or SelfplayOptions()).temperature)
        self.do(c.RegisterShard(item=item.id, claim=claim, shard=facts))

    def train(self, config: str, work: TrainingWork) -> ToyModel:
        # Strategies are compared on equal luck: each generation has its own random numbers.
        generation = self.ledger.state.configs.rows[config].generation
        rng = random.Random(f"{self.seed} {config} {generation}")
        regression, instability, false_alarm = rng.random(), rng.random(), rng.random()
        unstable = (
            self.has_problem("unstable", config)
            and instability < UNSTABLE_CHANCE * self.relative_learning_rate(work) ** 2
        )
        before = ToyModel(0, 0, 0) if work.parent is None else self.models[work.parent]
        damage = REGRESSION_DAMAGE * (regression < REGRESSION_CHANCE) + UNSTABLE_DAMAGE * unstable
        games = work.new_rows / self.curves[config].rows * self.learned_fraction(work)
        return ToyModel(
            games=before.games + games,
            broken=0.8 * before.broken + damage,
            luck=rng.gauss(0, 15),
            loss_spikes=5 if unstable or false_alarm < FALSE_ALARM_CHANCE else 0,
        )

    def has_problem(self, problem: Problem, config: str) -> bool:
        """Return whether a periodic problem affects a configuration now."""
        offset = list(self.curves).index(config)  # Stagger the periods.
        period = int(self.now / 3600 / PROBLEM_PERIOD_H + 2 * offset / 3)
        return self.problem == problem and period % 2 == 1

    def with_quality(self, facts: ShardFacts, temperature: float) -> ShardFacts:
        """Add quality metrics that report the shard's true duplicate rate."""
        repeats = REPEATED / temperature if self.has_problem("repetitive", facts.config) else 0.0
        value = 1 - TEMPERATURE_COST * max(0.0, temperature - 1)
        self.shard_values[facts.sha256] = ShardValue(1 - repeats, value)
        return replace(facts, quality=ShardQuality(32.0, 0.6, round(repeats * facts.decisions)))

    def relative_learning_rate(self, work: TrainingWork) -> float:
        """Return a job's learning rate as a fraction of the best rate for its batch size."""
        best = PIPELINE.learning_rate * math.sqrt(work.batch_size / PIPELINE.batch_size)
        return work.learning_rate / best

    def learned_fraction(self, work: TrainingWork) -> float:
        """Return the fraction of new games learned, given their value and the job's intensity."""
        new, rows = list[ShardValue](), 0
        for sha256 in reversed(work.shards):
            if rows >= work.new_rows:
                break
            new.append(self.shard_values[sha256])
            rows += self.ledger.state.shards.rows[sha256].facts.full_rows
        distinct = statistics.fmean(each.distinct for each in new)
        value = statistics.fmean(each.distinct * each.value for each in new)
        passes = work.max_reuse / distinct / PIPELINE.max_reuse
        return value * math.sqrt(min(1.0, passes) * min(1.0, self.relative_learning_rate(work)))

    def play_match(self, config: str, work: EvaluationWork) -> list[int]:
        seats = int(config[-2])
        ahead = self.elo(config, work.candidate) - self.elo(config, work.opponent)
        odds = 10 ** (ahead / 400)
        histogram = [0] * (seats + 1)
        for _ in range(work.openings):
            won = sum(self.rng.random() < odds / (odds + seats - 1) for _ in range(seats))
            histogram[won] += 1
        return histogram


STRATEGIES: Final[Mapping[str, tuple[PipelineSettings, bool]]] = {
    "equal shares": (PIPELINE, True),
    "demand-based shares": (PIPELINE, False),
}
CONTROLS: Final = {
    "equal shares": "equal shares",
    "demand-based shares": "equal shares",
}


def build_learner(strategy: str, seed: int) -> ToyLearner:
    """Build a learner that uses the named strategy."""
    settings, equal = STRATEGIES[strategy]
    return ToyLearner(seed, settings, equal=equal)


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
