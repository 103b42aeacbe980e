"""Golden traces of all controllers together, with a worker that always succeeds.

`golden/pipeline.txt` shows how games become models and champions. After an intended change,
regenerate the traces by running this file with `UPDATE_GOLDEN=1`.
"""

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec import UNSET

from ringrift.cluster.pipeline.cluster import expiry
from ringrift.cluster.pipeline.selfplay import selfplay_jobs
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training import training_jobs
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork, Outcome, SelfplayWork, TrainingWork
from ringrift.settings.schema import PipelineSettings, PromotionSettings
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY_DONE,
    Ledger,
    match,
    sha,
    shard,
    training_outcome_for,
)

GOLDEN = Path(__file__).with_name("golden")
PIPELINE = PipelineSettings(selfplay_games_per_item=64, min_new_samples=960, evaluation_share=1.0)
# Results of 20 openings of each generation against random, the heuristic and the champion.
STRENGTHS = {
    1: {"random-1": (2, 6, 12), "heuristic-2": (16, 4, 0)},
    2: {"random-1": (0, 2, 18), "heuristic-2": (6, 8, 6), "champion": (1, 5, 14)},
    3: {"random-1": (0, 0, 20), "heuristic-2": (5, 8, 7), "champion": (4, 11, 5)},
    4: {"random-1": (12, 6, 2), "heuristic-2": (20, 0, 0), "champion": (19, 1, 0)},
    5: {"random-1": (0, 0, 20), "heuristic-2": (0, 1, 19), "champion": (0, 3, 17)},
}


class StandaloneNode:
    """A two-slot node that alternates between running controllers and completing work."""

    def __init__(self) -> None:
        self.ledger = Ledger.bootstrap()
        self.populator = selfplay_jobs.SelfplayScheduler()
        self.shards = 0
        self.lines: list[str] = []

    def control(self) -> None:
        self.run_controller(
            lambda state: self.populator.decide(
                state, PIPELINE, 2, ShareAllocator().compute(state, PIPELINE, None, 0)
            )
        )
        self.run_controller(lambda state: training_jobs.schedule_training(state, PIPELINE))
        self.run_controller(lambda state: schedule_evaluations(state, PIPELINE))
        self.run_controller(lambda state: decide_promotions(state, PromotionSettings()))
        self.run_controller(choose_selfplay_models)
        self.run_controller(lambda state: expiry.evict_finished_work(state, 1e9, 0))

    def run_controller(self, decide: Callable[[ClusterState], Sequence[c.Command]]) -> None:
        for command in decide(self.ledger.state):
            self.lines.append("  leader: " + describe(command))
            self.ledger.do(command)

    def work(self) -> None:
        claimed = self.ledger.claim(slots=2)
        for number in claimed.items:
            item = self.ledger.state.work.rows[number]
            outcome: Outcome = SELFPLAY_DONE
            match item.payload:
                case SelfplayWork(weights=weights):
                    self.lines.append(f"  worker: 64 games by {format_player(weights)}")
                    for _ in range(2):
                        self.shards += 1
                        facts = shard(1000 + self.shards)
                        self.ledger.do(
                            c.RegisterShard(item=number, claim=claimed.claim, shard=facts)
                        )
                case TrainingWork():
                    generation = self.ledger.state.configs.rows[CONFIG].generation + 1
                    outcome = training_outcome_for(item.payload, sha(generation))
                    self.lines.append(f"  worker: generation {generation} trained")
                case EvaluationWork(candidate=candidate, opponent=opponent):
                    outcome = self.play_match(candidate, opponent)
            self.ledger.do(c.CompleteWork(item=number, claim=claimed.claim, outcome=outcome))

    def play_match(self, candidate: str, opponent: str) -> Outcome:
        generation = self.ledger.state.models.rows[candidate].generation
        strength = STRENGTHS[min(generation, max(STRENGTHS))]
        histogram = strength.get(opponent) or strength["champion"]
        wins = histogram[1] + 2 * histogram[2]
        self.lines.append(
            f"  worker: {format_player(candidate)} won {wins} of {2 * sum(histogram)} against "
            f"{format_player(opponent)}"
        )
        return match(*histogram)


def format_player(name: str | None) -> str:
    """Format a model as its generation, or a baseline as its name."""
    if name is None:
        return "untrained"
    return f"generation {int(name, 16)}" if len(name) == 64 else name


def describe(command: c.Command) -> str:
    match command:
        case c.AddWork(payload=TrainingWork(shards=shards, parent=parent, new_rows=rows)):
            return (
                f"train on {len(shards)} shards, {rows} new samples, from {format_player(parent)}"
            )
        case c.AddWork(payload=EvaluationWork(candidate=one, opponent=other, first_opening=first)):
            offset = "" if first is UNSET else f" from opening {first}"
            return f"match of {format_player(one)} against {format_player(other)}{offset}"
        case c.AddWork(payload=SelfplayWork(games=games)):
            return f"{games} self-play games"
        case c.StartTest(model=model, title=title):
            return f"test of {format_player(model)} for {title}"
        case c.SetGenerator(model=model, reason=reason):
            return f"self-play model {format_player(model)}: {reason}"
        case c.Promote(model=model, verdict=verdict) | c.Reject(model=model, verdict=verdict):
            return f"{verdict.decision} {format_player(model)}: {verdict.reason}"
        case _:
            return type(command).__name__


def test_pipeline_matches_the_golden_trace() -> None:
    node = StandaloneNode()
    for tick in range(1, 21):
        node.lines.append(f"tick {tick}")
        node.control()
        node.work()
        node.ledger.state.check()
    assert_matches_golden(node, "pipeline.txt")


def assert_matches_golden(node: StandaloneNode, name: str) -> None:
    trace = "\n".join(node.lines) + "\n"
    if os.environ.get("UPDATE_GOLDEN"):
        (GOLDEN / name).write_text(trace, encoding="utf-8")
    assert trace == (GOLDEN / name).read_text(encoding="utf-8")


def test_busy_node_finishes_each_test_and_then_tests_the_newest_model() -> None:
    """One model is trained per chunk. Each candidate starts badly and then wins."""
    node = StandaloneNode()
    ledger = node.ledger
    for generation in range(1, 17):
        ledger.publish(generation, games=100 * generation)
        node.lines.append(f"generation {generation} is trained")
        node.run_controller(lambda state: schedule_evaluations(state, PIPELINE))
        claimed = ledger.claim()
        (number,) = claimed.items
        work = ledger.state.work.rows[number].payload
        assert isinstance(work, EvaluationWork)
        outcome = match(5, 11, 4) if work.first_opening == 0 else match(0, 4, 16)
        ledger.do(c.CompleteWork(item=number, claim=claimed.claim, outcome=outcome))
        node.run_controller(lambda state: decide_promotions(state, PromotionSettings()))
    assert_matches_golden(node, "busy.txt")
