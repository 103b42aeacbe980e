"""Compare `promotion.consensus=auto` with `off` while workers come and go, in virtual time.

    python -m benchmarks.experiments.promotion_churn [--trials 100] [--equal-trials 20] [--rows 1 2]

Each trial evaluates one candidate in the simulator's pipeline tier, with the real state machine,
controllers and statistics. Three voters run no jobs. The workers only evaluate, have mixed backends
and differ in speed by up to three times. A departed worker is replaced after a minute, and half of
the departures are orderly. The evaluation budget never delays a match.
"""

import argparse
import dataclasses
import random
import statistics
from typing import NamedTuple

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.settings.schema import PipelineSettings, PromotionSettings, Settings
from ringrift.sim.network import EventQueue
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.faulty import InflatingWorker
from ringrift.sim.pipeline.fleet import Fleet
from ringrift.sim.pipeline.jobs import HEURISTIC_ELO, Jobs
from ringrift.sim.pipeline.leader import Leader
from ringrift.sim.pipeline.log import Log
from ringrift.sim.pipeline.panels import PanelMembers
from ringrift.sim.pipeline.plan import CONFIG, VOTERS, generate_plan
from ringrift.sim.pipeline.worker import Worker
from ringrift.sim.pipeline_coverage import PipelineCounts
from ringrift.sim.trace import Trace

CHAMPION_ELO = HEURISTIC_ELO + 400
MAX_TRIAL_S = 86_400.0


class Row(NamedTuple):
    """The seconds per game, the workers' mean stay (None is permanent) and their number."""

    game_s: float
    stay_s: float | None
    workers: int

    def __str__(self) -> str:
        stay = "permanent" if self.stay_s is None else f"{self.stay_s / 60:.0f} min"
        return f"{self.game_s:g} | {stay} | {self.workers}"


ROWS = [
    Row(0.3, None, 4),
    Row(0.3, 600, 3),
    Row(0.3, 600, 8),
    Row(3, None, 8),
    Row(3, 3600, 3),
    Row(3, 3600, 8),
    Row(3, 600, 4),
    Row(3, 600, 8),
]


class Trial(NamedTuple):
    is_promoted: bool
    is_certified: bool
    seconds: float


class EvaluatorFleet(Fleet):
    """Workers that accept only evaluation work."""

    def add_worker(self, has_gpu: bool, kind: type[Worker] = Worker) -> Worker:
        worker = super().add_worker(has_gpu, kind)
        worker.abilities = replace(worker.abilities, kinds=("evaluation",))
        worker.announce()
        return worker


def build_cluster(seed: int, row: Row, mode: str, *, has_liar: bool) -> Cluster:
    events = EventQueue()
    trace = Trace(lambda: events.now, "none")
    counts = PipelineCounts()
    plan = dataclasses.replace(
        generate_plan(0, None, hours=24),
        scenario="churn",
        workers=row.workers - has_liar,
        gpu_workers=0,
        first_format=NEWEST,
        game_s=row.game_s,
        stay_s=row.stay_s,
        has_mixed_backends=True,
        step_s=2 * row.game_s,
    )
    settings = Settings(
        profile="simulated",
        # The test does not reduce 8 simulations, so every game takes `row.game_s`.
        pipeline=PipelineSettings(
            evaluation_share=1.0, rating_precision=0, evaluation_simulations=8
        ),
        promotion=PromotionSettings(consensus=mode),
    )
    log = Log(events, trace, counts)
    return Cluster(plan, settings, events, trace, counts, log, random.Random(f"{seed} {row}"))


def publish(cluster: Cluster, jobs: Jobs, elo: float) -> str:
    model = jobs.create_model(elo)
    by = cluster.leader.name
    cluster.leader.propose(
        c.ImportNetwork(
            config=CONFIG, model=model, bytes=1, parent=None, state=None, source="trial", by=by
        )
    )
    return model


def run_trial(seed: int, row: Row, mode: str, elo: float, *, has_liar: bool = False) -> Trial:
    """Evaluate a candidate that is `elo` stronger. A liar reports only wins, and never leaves."""
    cluster = build_cluster(seed, row, mode, has_liar=has_liar)
    jobs = Jobs(cluster)
    fleet = EvaluatorFleet(cluster, jobs)
    leader = Leader(cluster)
    members = PanelMembers(cluster)
    for number in range(VOTERS):
        fleet.add_voter(f"v{number}")
    leader.run_controllers()
    by = cluster.leader.name
    cluster.leader.propose(c.SetConfigMode(config=CONFIG, mode="active", by=by))
    for node in cluster.list_running():
        node.follow_state()
    fleet.start_workers()
    if has_liar:
        fleet.add_worker(False, InflatingWorker)
    champion = publish(cluster, jobs, CHAMPION_ELO)
    cluster.leader.propose(c.SetChampion(config=CONFIG, model=champion, reason="first", by=by))
    candidate = publish(cluster, jobs, CHAMPION_ELO + elo)
    while (verdict := cluster.state.models.rows[candidate].verdict) is None:
        if cluster.now >= MAX_TRIAL_S:
            return Trial(False, False, cluster.now)
        cluster.events.run(cluster.now + cluster.plan.step_s)
        for node in cluster.list_running():
            node.follow_state()
        members.step()
        leader.run_controllers()
        workers = fleet.list_workers()
        for worker in cluster.rng.sample(workers, len(workers)):
            worker.claim_work(len(workers), [])
    return Trial(verdict.decision == "promoted", verdict.certificate is not None, cluster.now)


def measure(trials: int, row: Row, mode: str, elo: float, *, has_liar: bool = False) -> list[Trial]:
    return [run_trial(seed, row, mode, elo, has_liar=has_liar) for seed in range(trials)]


def format_promoted(trials: list[Trial]) -> str:
    return f"{statistics.mean(trial.is_promoted for trial in trials):.0%}"


def compute_median_s(trials: list[Trial]) -> float:
    return statistics.median(trial.seconds for trial in trials)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    numbers = range(1, len(ROWS) + 1)
    parser.add_argument("--trials", type=int, default=100, help="trials of a stronger candidate")
    parser.add_argument("--equal-trials", type=int, default=20, help="these take ten times as long")
    parser.add_argument("--rows", type=int, nargs="+", choices=numbers, default=numbers)
    options = parser.parse_args()
    trials = options.trials
    print("| s/game | stay | workers | off | auto | certified | time | equal | with a liar |")
    print("| --- " * 9 + "|")
    for row in (ROWS[number - 1] for number in options.rows):
        off = measure(trials, row, "off", 100)
        auto = measure(trials, row, "auto", 100)
        cells = (
            row,
            format_promoted(off),
            format_promoted(auto),
            f"{statistics.mean(trial.is_certified for trial in auto):.0%}",
            f"{compute_median_s(auto) / compute_median_s(off):.2f}",
            format_promoted(measure(options.equal_trials, row, "auto", 0)),
            format_promoted(measure(options.equal_trials, row, "auto", 0, has_liar=True)),
        )
        print("|", " | ".join(map(str, cells)), "|", flush=True)


if __name__ == "__main__":
    main()
