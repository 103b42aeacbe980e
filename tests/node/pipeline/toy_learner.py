"""A toy learner whose true strength is known, driven by the real pipeline in virtual time.

``python -m tests.node.pipeline.toy_learner --seeds 24`` prints how long it takes until the last of
three configurations has a champion as strong as wanted, with each way to steer.

A network gains Elo with the games that its line has seen, each configuration at its own speed. A
fit comes out better or worse by chance, and now and then one breaks something that later fits
inherit and mend slowly. Matches are drawn from the true strengths.

Where games are `alike`, every configuration has spells in which most of them repeat others. A game
that is repeated teaches nothing, a fit lasts as long as the rows that it draws, and it learns less
of games that it goes through less often. That going through them too often harms is not assumed.

Where networks may grow, a larger one begins with the games of the window and gains as the small
one does, and its games take three times as long. No toy network flattens, so this tells what false
alarms cost.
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
from ringrift.node.pipeline.selfplay import Populator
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
"""How long games are alike, and then are not."""
REPEATED: Final = 0.7
TRAINING_S: Final = 120.0


class LearningCurve(NamedTuple):
    """Seconds that a game takes, the games after which a line has gained 100 Elo, 200 after three
    times as many, and so on; and the full-search rows of a game."""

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
    """What a network has seen, and what is broken in it."""

    games: float
    broken: float
    luck: float
    larger: bool = False


class ToyLearner:
    """One node with four slots; `equal` shares of time, or those of the pipeline."""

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
        agreed = (
            LOOKAHEAD_MODELS if settings.feedback_growth else SHARD_QUALITY if repetitive else 3
        )
        self.ledger, self.now, self.files = Ledger.bootstrap(state_format=agreed), 0.0, 1_000
        can = replace(make_abilities(), slots=SLOTS, cores=SLOTS)
        self.ledger.do(
            c.JoinMember(
                node="n", name="n", life=replace(make_boot(2, supports=agreed), abilities=can)
            )
        )
        for config in curves:
            self.ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
        self.models = dict[str, ToyModel]()
        self.completions: list[tuple[float, int, int]] = []
        self.populator, self.allocation = Populator(), ShareAllocator()
        self.rated: ModelsView | None = None
        self.last_refresh = -1
        self.wanted = dict[int, Mapping[str, float]]()

    def shares(self) -> Shares:
        """What is wanted now, as the pipeline has it but for this: for ten minutes ratings and
        shares stay as they are."""
        look = int(self.now // REFRESH_INTERVAL_S)
        if look != self.last_refresh:
            self.last_refresh, self.rated = (
                look,
                build_models_view(snapshot_registry(self.ledger.state, {}), 0),
            )
        now_ms = int(1000 * REFRESH_INTERVAL_S) * (look + 1)
        found = self.allocation.compute(self.ledger.state, self.settings, self.rated, now_ms)
        if self.equal:
            views = {name: replace(view, wanted=1 / 3) for name, view in found.views.items()}
            found = dataclasses.replace(found, views=views)
        self.wanted[look] = {name: view.wanted for name, view in found.views.items()}
        return found

    def share_volatility(self) -> float:
        """By how many hundredths a share changes in an hour, on average; those of the first five
        hours, when there is little to go by, do not count."""
        hourly = [shares for look, shares in sorted(self.wanted.items()) if look >= 30][::6]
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
            training.slots_required(it.kind, SLOTS) for it in self.ledger.state.work.claimed_by("n")
        )
        kinds = ("training", "evaluation", "selfplay")
        if free <= 0 or not self.ledger.state.claimable("n", kinds):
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
        """Hours until every champion is as strong as wanted, at most about so many."""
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
        a_game = self.curves[config].rows
        games = work.new_rows / a_game * (self.learned_fraction(work) if self.repetitive else 1.0)
        larger = before.larger or work.preset == "scout64"
        return ToyModel(before.games + games, broken, self.rng.gauss(0, 15), larger)

    def with_quality(self, facts: ShardFacts) -> ShardFacts:
        """A shard that says how many of its games repeat others, which is true."""
        place = list(CURVES).index(facts.config)  # spells come one configuration after the other
        repeats = int(self.now / 3600 / REPETITION_PERIOD_H + 2 * place / 3) % 2 == 1
        repeated = round(REPEATED * facts.decisions) if repeats else 0
        self.distinct[facts.sha256] = 1 - repeated / facts.decisions
        return replace(facts, quality=ShardQuality(32.0, 0.6, repeated))

    def learned_fraction(self, work: TrainingWork) -> float:
        """The part of the new games that a fit learns: those that repeat none, and the less of them
        the fewer times it goes through them."""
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


REPETITIVE, QUALITY = "games alike for hours", "and `quality` on"
STRATEGIES: Final[Mapping[str, tuple[PipelineSettings, bool]]] = {
    "equal shares of time": (PIPELINE, True),
    "shares by need": (PIPELINE, False),
    "and `velocity` on": (replace(PIPELINE, feedback_velocity=True), False),
    "and `promotion` on": (replace(PIPELINE, feedback_promotion=True), False),
    "and `regression` off": (replace(PIPELINE, feedback_regression=False), False),
    "and `growth` on": (replace(PIPELINE, feedback_growth=True), False),
    REPETITIVE: (PIPELINE, False),
    QUALITY: (replace(PIPELINE, feedback_quality=True), False),
}


CONTROLS: Final = {
    "equal shares of time": "equal shares of time",
    "shares by need": "equal shares of time",
    QUALITY: REPETITIVE,
}


def build_learner(way: str, seed: int) -> ToyLearner:
    """A learner that goes by one of these ways."""
    settings, equal = STRATEGIES[way]
    return ToyLearner(seed, settings, equal=equal, repetitive=way in (REPETITIVE, QUALITY))


def run_trial(way: str, seed: int) -> tuple[float, float]:
    """Hours until the last champion is strong enough, and how much shares swing."""
    toy = build_learner(way, seed)
    return toy.run(), toy.share_volatility()


def format_row(way: str, found: Mapping[str, Sequence[tuple[float, float]]]) -> str:
    """A line of the table in docs/learning.md, from `measured` of the same seeds in each way."""
    against = found[CONTROLS.get(way, "shares by need")]
    ratios = [math.log(a / b) for (a, _), (b, _) in zip(found[way], against, strict=True)]
    mean, error = statistics.fmean(ratios), statistics.stdev(ratios) / len(ratios) ** 0.5
    low, much, high = (100 * (math.exp(mean + z * error) - 1) for z in (-1.96, 0, 1.96))
    hours = statistics.median(hours for hours, _ in found[way])
    swing = statistics.fmean(swing for _, swing in found[way])
    return f"| {way} | {hours:.1f} h | {much:+.0f} % [{low:+.0f}, {high:+.0f}] | {swing:.1f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("--processes", type=int, default=2)
    options = parser.parse_args()
    found: dict[str, list[tuple[float, float]]] = {}
    with ProcessPoolExecutor(options.processes) as pool:
        for way in STRATEGIES:
            found[way] = list(pool.map(partial(run_trial, way), range(options.seeds)))
            print(format_row(way, found), flush=True)


if __name__ == "__main__":
    main()
