"""Every controller together, with a worker that always succeeds: the trace of decisions is pinned.

`golden/pipeline.txt` is meant to be read: it tells how games become networks and champions. After a
wanted change, `UPDATE_GOLDEN=1 pytest tests/node/pipeline/test_pipeline_trace.py` writes it anew.
"""

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from cluster_support import CONFIG, SELFPLAY_DONE, Ledger, match, sha, shard, training_outcome
from msgspec import UNSET

from ringrift.node.pipeline import evaluation, expiry, selfplay, training
from ringrift.node.pipeline import evaluation as promotion
from ringrift.node.pipeline.allocation import ShareAllocator
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state import commands as c
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork, Outcome, SelfplayWork, TrainingWork

GOLDEN = Path(__file__).with_name("golden")
PIPELINE = PipelineSettings(selfplay_games_per_item=64, fit_first_rows=960, evaluation_share=1.0)
# Results of 20 openings of each generation against random, the heuristic and the champion.
STRENGTHS = {
    1: {"random-1": (2, 6, 12), "heuristic-2": (16, 4, 0)},
    2: {"random-1": (0, 2, 18), "heuristic-2": (6, 8, 6), "champion": (1, 5, 14)},
    3: {"random-1": (0, 0, 20), "heuristic-2": (5, 8, 7), "champion": (4, 11, 5)},
    4: {"random-1": (12, 6, 2), "heuristic-2": (20, 0, 0), "champion": (19, 1, 0)},
    5: {"random-1": (0, 0, 20), "heuristic-2": (0, 1, 19), "champion": (0, 3, 17)},
}


class Laptop:
    """One node with two slots: controllers decide, then whatever was claimed is completed."""

    def __init__(self) -> None:
        self.ledger = Ledger.bootstrap(state_format=2)
        self.populator = selfplay.Populator()
        self.shards = 0
        self.lines: list[str] = []

    def control(self) -> None:
        self.lead(
            lambda state: self.populator.decide(
                state, PIPELINE, 2, ShareAllocator().compute(state, PIPELINE, None, 0)
            )
        )
        self.lead(lambda state: training.schedule_training(state, PIPELINE))
        self.lead(lambda state: evaluation.schedule_evaluations(state, PIPELINE))
        self.lead(lambda state: promotion.decide_promotions(state, PromotionSettings()))
        self.lead(promotion.choose_selfplay_models)
        self.lead(lambda state: expiry.evict_finished_work(state, 1e9, 0))

    def lead(self, decide: Callable[[ClusterState], Sequence[c.Command]]) -> None:
        for command in decide(self.ledger.state):
            self.lines.append("  leader: " + described(command))
            self.ledger.do(command)

    def work(self) -> None:
        claimed = self.ledger.claim(slots=2)
        for number in claimed.items:
            item = self.ledger.state.work.rows[number]
            outcome: Outcome = SELFPLAY_DONE
            match item.payload:
                case SelfplayWork(weights=weights):
                    self.lines.append(f"  worker: 64 games by {short(weights)}")
                    for _ in range(2):
                        self.shards += 1
                        facts = shard(1000 + self.shards)
                        self.ledger.do(
                            c.RegisterShard(item=number, claim=claimed.claim, shard=facts)
                        )
                case TrainingWork():
                    generation = self.ledger.state.configs.rows[CONFIG].generation + 1
                    outcome = training_outcome(sha(generation))
                    self.lines.append(f"  worker: generation {generation} trained")
                case EvaluationWork(candidate=candidate, opponent=opponent):
                    outcome = self.played(candidate, opponent)
            self.ledger.do(c.CompleteWork(item=number, claim=claimed.claim, outcome=outcome))

    def played(self, candidate: str, opponent: str) -> Outcome:
        generation = self.ledger.state.models.rows[candidate].generation
        strength = STRENGTHS[min(generation, max(STRENGTHS))]
        histogram = strength.get(opponent) or strength["champion"]
        wins = histogram[1] + 2 * histogram[2]
        self.lines.append(
            f"  worker: {short(candidate)} won {wins} of {2 * sum(histogram)} against "
            f"{short(opponent)}"
        )
        return match(*histogram)


def short(name: str | None) -> str:
    """A model of these tests by its generation, anything else by its name."""
    if name is None:
        return "untrained"
    return f"generation {int(name, 16)}" if len(name) == 64 else name


def described(command: c.Command) -> str:
    match command:
        case c.AddWork(payload=TrainingWork(shards=shards, parent=parent, new_rows=rows)):
            return f"fit on {len(shards)} shards, {rows} new rows, from {short(parent)}"
        case c.AddWork(payload=EvaluationWork(candidate=one, opponent=other, first_opening=first)):
            piece = "" if first is UNSET else f" from opening {first} on"
            return f"match of {short(one)} against {short(other)}{piece}"
        case c.AddWork(payload=SelfplayWork(games=games)):
            return f"selfplay of {games} games"
        case c.SetGenerator(model=model, reason=reason):
            return f"generator {short(model)}: {reason}"
        case c.Promote(model=model, verdict=verdict) | c.Reject(model=model, verdict=verdict):
            return f"{verdict.decision} {short(model)}: {verdict.reason}"
        case _:
            return type(command).__name__


def test_the_pipeline_decides_as_pinned() -> None:
    laptop = Laptop()
    for tick in range(1, 21):
        laptop.lines.append(f"tick {tick}")
        laptop.control()
        laptop.work()
        laptop.ledger.state.check()
    compare(laptop, "pipeline.txt")


def compare(laptop: Laptop, name: str) -> None:
    trace = "\n".join(laptop.lines) + "\n"
    if os.environ.get("UPDATE_GOLDEN"):
        (GOLDEN / name).write_text(trace, encoding="utf-8")
    assert trace == (GOLDEN / name).read_text(encoding="utf-8")


def test_on_a_busy_machine_every_third_candidate_is_measured_to_its_end() -> None:
    """A fit takes as long as a piece; everybody's first games go badly, and the later ones well."""
    laptop = Laptop()
    ledger = laptop.ledger
    for generation in range(1, 17):
        ledger.publish(generation)
        laptop.lines.append(f"generation {generation} is trained")
        laptop.lead(lambda state: evaluation.schedule_evaluations(state, PIPELINE))
        claimed = ledger.claim()
        (number,) = claimed.items
        work = ledger.state.work.rows[number].payload
        assert isinstance(work, EvaluationWork)
        outcome = match(5, 11, 4) if work.first_opening == 0 else match(0, 4, 16)
        ledger.do(c.CompleteWork(item=number, claim=claimed.claim, outcome=outcome))
        laptop.lead(lambda state: promotion.decide_promotions(state, PromotionSettings()))
    compare(laptop, "busy.txt")
