"""Build the release check's jobs that start as work items, so that it also covers the handlers."""

from pathlib import Path
from typing import Final

from ringrift.builtin import ladder
from ringrift.cluster.state.features import Features
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.work import (
    EqualTime,
    EvaluationWork,
    PanelTask,
    SelfplayOptions,
    SelfplayWork,
    TrainingWork,
    TransferWork,
)
from ringrift.node.data.blobs import BlobStore
from ringrift.node.worker.kinds.base import BuildContext
from ringrift.node.worker.kinds.evaluation import EvaluationHandler
from ringrift.node.worker.kinds.panel_task import PanelTaskHandler
from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.node.worker.kinds.training import TrainingHandler
from ringrift.node.worker.kinds.transfer import TransferHandler
from ringrift.wire.job import JobSpec

LONG_TRAINING_SAMPLES: Final = 8_448
"""Enough to pass the warm-up, and to reach the loader's third chunk."""
_MODEL: Final = ladder.MODEL_SHA256


class _PackagedBlobs(BlobStore):
    """The check's input files, which are read from the package."""

    def path(self, sha256: str) -> Path:
        return {_MODEL: ladder.MODEL_PATH, ladder.GAMES_SHA256: ladder.GAMES_PATH}[sha256]


def build_worker_jobs() -> dict[str, JobSpec]:
    """Return the jobs by subject. Their output paths are relative to each job's own directory."""
    blobs = _PackagedBlobs(ladder.MODEL_PATH.parent, shared=True)

    def build_context(config: str = ladder.MODEL_CONFIG, threads: int = 1) -> BuildContext:
        return BuildContext(
            config=config,
            run_id="0" * 32,
            blobs=blobs,
            out_dir=Path(),
            cache_root=Path("check-cache"),
            threads=threads,
            features=Features(NEWEST),
            bfloat16=False,
        )

    selfplay = SelfplayWork(
        games=2,
        parallel_games=2,
        games_per_shard=1,
        full_simulations=6,
        full_considered=4,
        cheap_simulations=3,
        cheap_considered=2,
        full_fraction=0.5,
        weights=_MODEL,
    ).with_options(SelfplayOptions(temperature=0.8, rule="best-first"))
    training = TrainingWork(
        shards=(ladder.GAMES_SHA256,),
        parent=_MODEL,
        new_rows=LONG_TRAINING_SAMPLES,
        games_seen=0,
        rows_seen=0,
        learning_rate=1e-5,  # At the usual rate, rounding errors would exceed the tolerance.
        batch_size=64,
        max_reuse=1.0,
        window_rows=LONG_TRAINING_SAMPLES,
    )
    budgets = EqualTime(candidate=2, opponent=4)
    match = EvaluationWork(_MODEL, _MODEL, openings=1, simulations=budgets, first_opening=3)
    task = PanelTask(stage=0, number=0, seed="1" * 32, games=(5,))
    panel_task = EvaluationWork(_MODEL, _MODEL, openings=1, simulations=budgets, task=task)
    transfer = TransferWork(_MODEL, ladder.MODEL_CONFIG, by="check")
    return {
        "self-play item": SelfplayHandler().build_job(selfplay, build_context()),
        "long training item": TrainingHandler().build_job(training, build_context(threads=2)),
        "equal-time match item": EvaluationHandler().build_job(match, build_context()),
        "panel task item": PanelTaskHandler().build_job(panel_task, build_context()),
        "transfer item": TransferHandler().build_job(transfer, build_context("hex8_3p")),
    }
