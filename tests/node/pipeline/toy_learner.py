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
from ringrift.node.pipeline.allocation import Allocation, Shares
from ringrift.node.pipeline.expiry import evict
from ringrift.node.pipeline.ratings import models_view, networks_of
from ringrift.node.pipeline.selfplay import Populator
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state import commands as c
from ringrift.node.state.formats import MEASURED_GAMES, OUTLOOKS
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
from tests.cluster_support import Ledger, able, life, match, sha, shard, trained

SLOTS: Final = 4
TARGET: Final = 1_300.0
MOST_H: Final = 200.0
LOOK_S: Final = 600.0
BASELINES: Final = {"random-1": 500.0, "heuristic-2": 1_200.0}


SPELL_H: Final = 4.0
"""How long games are alike, and then are not."""
REPEATED: Final = 0.7
FIT_S: Final = 120.0


class Truth(NamedTuple):
    """Seconds that a game takes, the games after which a line has gained 100 Elo, 200 after three
    times as many, and so on; and the full-search rows of a game."""

    game_s: float
    games: float
    rows: int = 5


TRUTHS: Final = {
    "hex8_2p": Truth(1.0, 60.0),
    "square8_2p": Truth(2.0, 150.0),
    "hex8_4p": Truth(4.0, 100.0),
}
PIPELINE: Final = PipelineSettings(
    configs=tuple(TRUTHS),
    selfplay_games_per_item=512,
    games_per_shard=512,
    fit_first_rows=5_000,
    fit_most_rows=20_000,
    evaluation_openings=40,
)


@dataclasses.dataclass(frozen=True, slots=True)
class Network:
    """What a network has seen, and what is broken in it."""

    games: float
    broken: float
    luck: float
    larger: bool = False


class Toy:
    """One node with four slots; `equal` shares of time, or those of the pipeline."""

    def __init__(
        self,
        seed: int,
        settings: PipelineSettings = PIPELINE,
        *,
        truths: Mapping[str, Truth] = TRUTHS,
        equal: bool = False,
        alike: bool = False,
    ):
        self.rng, self.settings, self.equal = random.Random(seed), settings, equal
        self.truths = truths
        self.alike, self.distinct = alike, dict[str, float]()
        agreed = OUTLOOKS if settings.feedback_growth else MEASURED_GAMES if alike else 3
        self.ledger, self.now, self.files = Ledger.founded(agreed=agreed), 0.0, 1_000
        can = replace(able(), slots=SLOTS, cores=SLOTS)
        self.ledger.do(
            c.JoinMember(node="n", name="n", life=replace(life(2, supports=agreed), abilities=can))
        )
        for config in truths:
            self.ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
        self.networks = dict[str, Network]()
        self.ends: list[tuple[float, int, int]] = []
        self.populator, self.allocation = Populator(), Allocation()
        self.rated: ModelsView | None = None
        self.looked = -1
        self.wanted = dict[int, Mapping[str, float]]()

    def shares(self) -> Shares:
        """What is wanted now, as the pipeline has it but for this: for ten minutes ratings and
        shares stay as they are."""
        look = int(self.now // LOOK_S)
        if look != self.looked:
            self.looked, self.rated = look, models_view(networks_of(self.ledger.state, {}), 0)
        now_ms = int(1000 * LOOK_S) * (look + 1)
        found = self.allocation.now(self.ledger.state, self.settings, self.rated, now_ms)
        if self.equal:
            views = {name: replace(view, wanted=1 / 3) for name, view in found.views.items()}
            found = dataclasses.replace(found, views=views)
        self.wanted[look] = {name: view.wanted for name, view in found.views.items()}
        return found

    def swing(self) -> float:
        """By how many hundredths a share changes in an hour, on average; those of the first five
        hours, when there is little to go by, do not count."""
        hourly = [shares for look, shares in sorted(self.wanted.items()) if look >= 30][::6]
        changes = [abs(b[name] - a[name]) for a, b in pairwise(hourly) for name in a]
        return 100 * statistics.fmean(changes) if changes else 0.0

    def do(self, command: c.Command) -> object:
        self.ledger.later_ms = int(1000 * self.now) - len(self.ledger.entries)
        return self.ledger.do(command)

    def lead(self) -> None:
        state = self.ledger.state
        rounds: Iterator[Sequence[c.Command]] = (
            decide()
            for decide in (
                lambda: self.populator.decide(state, self.settings, SLOTS, self.shares()),
                lambda: training.trigger(state, self.settings),
                lambda: evaluation.evaluate(state, self.settings),
                lambda: evaluation.decide(state, PromotionSettings()),
                lambda: evaluation.choose_generators(state),
                lambda: evict(state, 20_000, int(1000 * self.now)),
            )
        )
        for commands in rounds:
            for command in commands:
                self.do(command)

    def claim(self) -> None:
        free = SLOTS - sum(
            training.slots_taken(it.kind, SLOTS) for it in self.ledger.state.work.of("n")
        )
        kinds = ("training", "evaluation", "selfplay")
        if free <= 0 or not self.ledger.state.claimable("n", kinds):
            return
        claimed = self.do(c.ClaimWork(node="n", boot=2, kinds=kinds, slots=free))
        assert isinstance(claimed, Claimed), claimed
        for number in claimed.items:
            item = self.ledger.state.work.rows[number]
            heapq.heappush(self.ends, (self.now + self.length_s(item), number, claimed.claim))

    def length_s(self, item: Item) -> float:
        game_s = self.truths[item.config].game_s * self.rng.uniform(0.9, 1.1)
        player = self.networks.get(self.ledger.state.configs.rows[item.config].generator)
        game_s *= 3 if player and player.larger else 1
        match item.payload:
            case SelfplayWork(games=games):
                return games * game_s
            case EvaluationWork(openings=openings):
                return openings * int(item.config[-2]) * game_s
            case TrainingWork(max_reuse=reuse):
                return FIT_S * reuse / PIPELINE.max_reuse

    def run(self, most_h: float = MOST_H) -> float:
        """Hours until every champion is as strong as wanted, at most about so many."""
        while self.now < 3600 * most_h:
            self.lead()
            self.claim()
            self.now, number, claim = heapq.heappop(self.ends)
            self.end(self.ledger.state.work.rows[number], claim)
            if all(self.champion(config) >= TARGET for config in self.truths):
                break
        return self.now / 3600

    def champion(self, config: str) -> float:
        champion = self.ledger.state.configs.rows[config].champion
        return 0.0 if champion is None else self.elo(config, champion)

    def elo(self, config: str, player: str) -> float:
        if player in BASELINES:
            return BASELINES[player]
        known = self.networks[player]
        gained = 100 * math.log2(1 + known.games / self.truths[config].games)
        return BASELINES["random-1"] + gained - known.broken + known.luck

    def end(self, item: Item, claim: int) -> None:
        if self.ledger.state.work.refusal(item.id, claim) is not None:
            return
        self.files += 1
        match item.payload:
            case SelfplayWork(games=games):
                rows = games * self.truths[item.config].rows
                facts = replace(shard(self.files, games=games), config=item.config, full_rows=rows)
                if self.alike:
                    facts = self.measured(facts)
                self.do(c.RegisterShard(item=item.id, claim=claim, shard=facts))
                outcome: Outcome = SelfplayOutcome(games, 15 * games, 1.0)
            case TrainingWork() as work:
                self.networks[sha(self.files)] = self.fitted(item.config, work)
                outcome = trained(sha(self.files))
                if self.settings.feedback_growth:
                    preset = "scout64" if self.networks[sha(self.files)].larger else "scout"
                    outcome = replace(outcome, architecture=TRUNKS[preset])
            case EvaluationWork() as work:
                outcome = match(*self.played(item.config, work))
        self.do(c.CompleteWork(item=item.id, claim=claim, outcome=outcome))

    def fitted(self, config: str, work: TrainingWork) -> Network:
        before = Network(0, 0, 0) if work.parent is None else self.networks[work.parent]
        broken = 0.8 * before.broken + (250.0 if self.rng.random() < 0.04 else 0.0)
        a_game = self.truths[config].rows
        games = work.new_rows / a_game * (self.learned(work) if self.alike else 1.0)
        larger = before.larger or work.preset == "scout64"
        return Network(before.games + games, broken, self.rng.gauss(0, 15), larger)

    def measured(self, facts: ShardFacts) -> ShardFacts:
        """A shard that says how many of its games repeat others, which is true."""
        place = list(TRUTHS).index(facts.config)  # spells come one configuration after the other
        repeats = int(self.now / 3600 / SPELL_H + 2 * place / 3) % 2 == 1
        repeated = round(REPEATED * facts.decisions) if repeats else 0
        self.distinct[facts.sha256] = 1 - repeated / facts.decisions
        return replace(facts, quality=ShardQuality(32.0, 0.6, repeated))

    def learned(self, work: TrainingWork) -> float:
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

    def played(self, config: str, work: EvaluationWork) -> list[int]:
        seats = int(config[-2])
        ahead = self.elo(config, work.candidate) - self.elo(config, work.opponent)
        odds = 10 ** (ahead / 400)
        histogram = [0] * (seats + 1)
        for _ in range(work.openings):
            won = sum(self.rng.random() < odds / (odds + seats - 1) for _ in range(seats))
            histogram[won] += 1
        return histogram


ALIKE, QUALITY = "games alike for hours", "and `quality` on"
WAYS: Final[Mapping[str, tuple[PipelineSettings, bool]]] = {
    "equal shares of time": (PIPELINE, True),
    "shares by need": (PIPELINE, False),
    "and `velocity` on": (replace(PIPELINE, feedback_velocity=True), False),
    "and `promotion` on": (replace(PIPELINE, feedback_promotion=True), False),
    "and `regression` off": (replace(PIPELINE, feedback_regression=False), False),
    "and `growth` on": (replace(PIPELINE, feedback_growth=True), False),
    ALIKE: (PIPELINE, False),
    QUALITY: (replace(PIPELINE, feedback_quality=True), False),
}


AGAINST: Final = {
    "equal shares of time": "equal shares of time",
    "shares by need": "equal shares of time",
    QUALITY: ALIKE,
}


def steered(way: str, seed: int) -> Toy:
    """A learner that goes by one of these ways."""
    settings, equal = WAYS[way]
    return Toy(seed, settings, equal=equal, alike=way in (ALIKE, QUALITY))


def measured(way: str, seed: int) -> tuple[float, float]:
    """Hours until the last champion is strong enough, and how much shares swing."""
    toy = steered(way, seed)
    return toy.run(), toy.swing()


def row(way: str, found: Mapping[str, Sequence[tuple[float, float]]]) -> str:
    """A line of the table in docs/learning.md, from `measured` of the same seeds in each way."""
    against = found[AGAINST.get(way, "shares by need")]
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
        for way in WAYS:
            found[way] = list(pool.map(partial(measured, way), range(options.seeds)))
            print(row(way, found), flush=True)


if __name__ == "__main__":
    main()
