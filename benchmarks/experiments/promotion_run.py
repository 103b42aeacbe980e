"""Model the promotions of a one-core `hex8_2p` run, with the real state machine and controllers.

    python -m benchmarks.experiments.promotion_run [--runs 10]

Takes several minutes. Only training and games are simulated. Strength grows by 80 Elo per
doubling of the time spent on self-play and training, and each model deviates from that curve by a
standard deviation of 10 Elo. Rating matches use all of their budget.

The first table covers runs of 5,100 CPU seconds. `lag` is how far the champion trails the newest
model, averaged over the second half of the run.

In the second table, learning stalls after 400,000 samples. Candidates equal the champion until the
n-th, from which they are stronger by a fixed gain. `false` counts the runs that promoted an equal
candidate, and `detected` the other runs that promoted a stronger one within 150 generations.
"""

import argparse
import math
import random
import statistics

from ringrift.node.pipeline.cluster.expiry import evict_finished_work
from ringrift.node.pipeline.evaluation.budget import can_afford_rating_match
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state import commands as c
from ringrift.node.state.formats import NEWEST
from ringrift.node.state.results import Claimed
from ringrift.node.state.work import RATING_PREFIX, EvaluationOutcome, EvaluationWork, Outcome
from ringrift.train.stats.promotion import HEURISTIC, RANDOM, expected_win_rate
from ringrift.train.stats.schedule import training_threshold
from ringrift.train.stats.scores import build_histogram
from tests.support.node.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.node.state.cluster import CONFIG, SELFPLAY, SELFPLAY_DONE, Ledger, sha

RUN_S = 5_100.0
ELO_PER_DOUBLING = 80.0
ELO_AT_RUN_END = 1_600.0
LUCK_ELO = 10.0
STALL_SAMPLES = 400_000
DETECTION_GENERATIONS = 150
SELFPLAY_JOB_S = 30.0
# CPU seconds, measured with `scout` models.
SAMPLE_S = 0.008
JOB_START_S = 1.0
SKIPPED_OPENING_S = 0.001
SIMULATION_S = 0.009
"""The cost per game of one model's search with one simulation per move."""


class Run:
    """One configuration on one core, which plays every match that the controllers queue."""

    def __init__(self, seed: int, settings: PipelineSettings, state_format: int = NEWEST) -> None:
        self.settings = settings
        self.ledger = Ledger.bootstrap(state_format)
        self.state = self.ledger.state
        self.elos = {RANDOM: 400.0, HEURISTIC: 1_200.0}
        self.samples = 0
        self.match_s = 0.0
        self.first_champion_s: float | None = None
        self._rng = random.Random(seed)

    @property
    def now_s(self) -> float:
        return self.ledger.clock_offset_ms / 1000

    @property
    def champion(self) -> str | None:
        return self.state.configs.rows[CONFIG].champion

    @property
    def generation(self) -> int:
        return self.state.configs.rows[CONFIG].generation

    def compute_trend_elo(self) -> float:
        """Return the expected strength of a model that is trained on all samples so far."""
        return ELO_AT_RUN_END + ELO_PER_DOUBLING * math.log2(self.samples * SAMPLE_S / RUN_S)

    def advance(self, elo: float | None = None) -> None:
        """Play one generation's games, then publish a model of strength `elo` or on the trend."""
        settings = self.settings
        samples = training_threshold(
            self.samples,
            share=settings.fit_rows_share,
            first=settings.fit_first_rows,
            most=settings.fit_most_rows,
        )
        jobs = math.ceil(samples * SAMPLE_S / SELFPLAY_JOB_S) if elo is None else 1
        for _ in range(jobs):
            self._play_matches()
            self.ledger.add(SELFPLAY)
            self._complete(self.ledger.claim(), SELFPLAY_DONE, samples * SAMPLE_S / jobs)
            self.ledger.register(10**6 + self.state.index)
        self.samples += samples
        model = self.ledger.publish(100 + self.generation, games=self.samples)
        luck = self._rng.gauss(0, LUCK_ELO)
        self.elos[model] = self.compute_trend_elo() + luck if elo is None else elo
        now_ms = self.ledger.entries[-1].at_ms
        self._apply(evict_finished_work(self.state, settings.terminal_retention_s, now_ms))

    def count_tests(self) -> int:
        models = self.state.models.for_config(CONFIG)
        return sum(any(name in self.state.models.rows for name in m.matches) for m in models)

    def _play_matches(self) -> None:
        while True:
            self._apply(decide_promotions(self.state, PromotionSettings()))
            if self.champion is not None and self.first_champion_s is None:
                self.first_champion_s = self.now_s
            self._apply(schedule_evaluations(self.state, self.settings))
            if not self.state.work.live_count and not self._queue_rating_match():
                return
            claimed = self.ledger.claim()
            work = self.state.work.rows[claimed.items[0]].payload
            assert isinstance(work, EvaluationWork)
            outcome = self._play(work)
            self.match_s += outcome.seconds
            self._complete(claimed, outcome, outcome.seconds)

    def _queue_rating_match(self) -> bool:
        if self.champion is None:
            return False
        simulations = self.settings.evaluation_simulations
        played = self.state.models.rows[self.champion].matches.get(RATING_PREFIX + HEURISTIC)
        first = 0 if played is None else sum(played.histogram)
        work = EvaluationWork(self.champion, HEURISTIC, 20, simulations, None, first, "automatic")
        if not can_afford_rating_match(self.state, CONFIG, estimate_cost_s(work), self.settings):
            return False
        self.ledger.add(work)
        return True

    def _play(self, work: EvaluationWork) -> EvaluationOutcome:
        rate = expected_win_rate(self.elos[work.candidate] - self.elos[work.opponent], 2)
        blocks = [sum(self._rng.random() < rate for _ in range(2)) for _ in range(work.openings)]
        histogram = build_histogram(blocks, 2)
        return EvaluationOutcome(histogram, len(blocks), 2 * len(blocks), estimate_cost_s(work))

    def _complete(self, claimed: Claimed, outcome: Outcome, seconds: float) -> None:
        self.ledger.clock_offset_ms += int(1000 * seconds)
        self.ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))

    def _apply(self, commands: list[c.Command]) -> None:
        for command in commands:
            self.ledger.do(command)


def estimate_cost_s(work: EvaluationWork) -> float:
    models = 1 if work.opponent in (RANDOM, HEURISTIC) else 2
    playing_s = 2 * work.openings * models * work.simulations * SIMULATION_S
    return JOB_START_S + SKIPPED_OPENING_S * (work.first_opening or 0) + playing_s


def measure_run(seed: int, settings: PipelineSettings, state_format: int) -> list[float]:
    """Return the columns of the first table for one run."""
    run = Run(seed, settings, state_format)
    lags: list[float] = []
    while run.now_s < RUN_S:
        run.advance()
        if run.now_s > RUN_S / 2:
            lags.append(run.compute_trend_elo() - run.elos[run.champion or RANDOM])
    return [
        100 * run.match_s / run.now_s,
        run.first_champion_s or math.inf,
        run.generation,
        run.count_tests(),
        len(run.state.models.with_verdict(CONFIG, "promoted")),
        statistics.mean(lags),
    ]


def measure_stall(seed: int, position: int, gain: float) -> int | None:
    """Return the generations until a gain is promoted, or None after a false promotion."""
    run = Run(seed, PipelineSettings())
    run.samples = STALL_SAMPLES
    run.advance(ELO_AT_RUN_END)
    champion = sha(100)
    run.ledger.do(c.SetChampion(config=CONFIG, model=champion, reason="stall", by="n"))
    while run.champion == champion and run.generation <= position + DETECTION_GENERATIONS:
        run.advance(ELO_AT_RUN_END + gain * (run.generation >= position))
    if run.champion != champion and run.elos[run.champion or ""] == ELO_AT_RUN_END:
        return None
    return run.generation - position


def report_runs(runs: int) -> None:
    print("| test | match share | first champion, s | candidates | tests | promotions | lag |")
    print("| --- " * 7 + "|")
    for name, settings, state_format in (
        ("default", PipelineSettings(), NEWEST),
        ("format 14", PipelineSettings(), 14),
        ("format 14, 20% share", PipelineSettings(evaluation_share=0.2), 14),
    ):
        results = [measure_run(seed, settings, state_format) for seed in range(runs)]
        columns = list(zip(*results, strict=True))
        share, *others = map(statistics.mean, columns)
        cells = " | ".join(f"{value:.0f}" for value in others)
        print(f"| {name} | {share:.1f}% (at most {max(columns[0]):.1f}%) | {cells} |", flush=True)


def report_stalls(runs: int) -> None:
    print("\n| n | gain | false | detected | median generations |")
    print("| --- " * 5 + "|")
    for position in (1, 20, 300):
        for gain in (20, 30):
            seeds = (1000 * (position + gain) + seed for seed in range(runs))
            results = [measure_stall(seed, position, gain) for seed in seeds]
            waits = [wait for wait in results if wait is not None]
            detected = sum(wait <= DETECTION_GENERATIONS for wait in waits)
            print(
                f"| {position} | +{gain} | {runs - len(waits)} of {runs} "
                f"| {detected} of {len(waits)} | {statistics.median(waits or [math.nan]):.0f} |",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=10, help="runs for each row")
    runs = parser.parse_args().runs
    if runs < 1:
        parser.error(f"expected --runs of at least 1, got {runs}")
    report_runs(runs)
    report_stalls(runs)


if __name__ == "__main__":
    main()
