"""Training: produce a candidate model from a window of shards."""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import cast

from msgspec.structs import replace

from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import TrainingOutcome, TrainingWork
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import Config
from ringrift.node.data.blobs import BlobError
from ringrift.node.worker.kinds.base import (
    BuildContext,
    JobError,
    OutputFile,
    ResultContext,
    WorkHandler,
)
from ringrift.train.base.header import read_architecture
from ringrift.wire.job import LookaheadVersion, Preset, TrainingDone, TrainingJob
from ringrift.wire.presets import (
    LARGE_MODEL_BYTES,
    LOOKAHEAD_TRUNKS,
    PARAMETERS,
    TRAINING_FLOPS_FACTOR,
)

MIN_SAMPLES_PER_GPU = 128
MIN_FLOP_PER_GPU = 1e15
"""The work that justifies another GPU: about 20 s, which outweighs starting its process."""
MAX_TRAINING_S = 600.0
"""A longer job would hold back its model, and the games since its start would leave the window."""
MIN_SAMPLES_FOR_LOOKAHEAD_2 = 500_000
"""Weak models crowd a small board with stacks, where version 2 takes up to four times as long as
version 1. At that stage, more games per hour outweigh more accurate features."""


class TrainingHandler(WorkHandler[TrainingWork, TrainingJob, TrainingDone]):
    """Training jobs, which can run without the optimizer state and with only some shards.

    A job caches the samples that it extracts from shards.
    """

    result_type = TrainingDone
    multi_slot = True
    reserves_gpus = True

    def list_inputs(self, work: TrainingWork) -> Sequence[str | None]:
        return [work.parent, work.parent_state, *work.shards]

    def list_optional_inputs(self, work: TrainingWork) -> Collection[str | None]:
        return [work.parent_state, *work.shards]

    def list_input_shards(self, work: TrainingWork) -> Sequence[str]:
        return work.shards

    def drop_inputs(self, work: TrainingWork, failures: Mapping[str, BlobError]) -> TrainingWork:
        shards = tuple(shard for shard in work.shards if shard not in failures)
        if not shards:
            raise failures[work.shards[-1]]
        parent_state = None if work.parent_state in failures else work.parent_state
        return replace(work, shards=shards, parent_state=parent_state)

    def keep_shards(self, work: TrainingWork, shards: Sequence[ShardFacts]) -> TrainingWork:
        # The original sample budget would overfit the remaining shards.
        new_rows = min(work.new_rows, sum(shard.full_rows for shard in shards))
        return replace(work, shards=tuple(shard.sha256 for shard in shards), new_rows=new_rows)

    def build_job(self, work: TrainingWork, context: BuildContext) -> TrainingJob:
        checkpoint = None
        if context.checkpoint is not None and context.blobs.has(context.checkpoint):
            checkpoint = context.resolve(context.checkpoint)
        model = None if work.parent is None else context.resolve(work.parent)
        return TrainingJob(
            config=context.config,
            run_id=context.run_id,
            out_dir=str(context.out_dir),
            shards=tuple(map(context.resolve, work.shards)),
            new_rows=work.new_rows,
            parent=None if work.preset else model,
            teacher=model if work.preset else None,
            parent_state=None if work.parent_state is None else context.resolve(work.parent_state),
            checkpoint_dir=str(context.cache_dir / "fit" / (work.track or "")),
            export_dir=str(context.cache_dir),
            precision="auto" if context.bfloat16 else "float32",
            threads=context.threads,
            learning_rate=work.learning_rate,
            batch_size=work.batch_size,
            max_reuse=work.max_reuse,
            preset=work.preset or "tiny",
            lookahead=work.preset in LOOKAHEAD_TRUNKS,
            weighting=work.weighting or "uniform",
            source_elos=work.source_elos or (),
            window_rows=work.window_rows,
            dataset_bytes=context.window_bytes,
            checkpoint=checkpoint,
            fine_tune=work.fine_tune is True,
            max_seconds=MAX_TRAINING_S,
            recipe=context.recipe,
            lookahead_version=_choose_lookahead_version(work, context),
        )

    def build_outcome(
        self, job: TrainingJob, result: TrainingDone, context: ResultContext
    ) -> TrainingOutcome:
        if result.rows < 1:
            raise JobError("training used no samples")
        if not result.parameters_changed and job.learning_rate > 0:
            raise JobError("training changed no parameters despite a nonzero learning rate")
        outcome = TrainingOutcome.from_result(result)
        architecture = read_architecture(context.out_dir / f"{outcome.model}.safetensors")
        return replace(
            outcome,
            architecture=architecture,
            loss_spikes=result.loss_spikes,
            track=None,
            holdout_target_entropy=result.holdout_target_entropy,
        )

    def list_outputs(self, result: TrainingDone) -> Sequence[OutputFile]:
        files = [OutputFile(result.path, result.sha256, result.bytes)]
        if result.state_path is not None and result.state_sha256 is not None:
            size = result.state_bytes or 0
            files.append(OutputFile(result.state_path, result.state_sha256, size))
        return files

    def find_checkpoint(self, job: TrainingJob) -> OutputFile | None:
        directory = Path(job.checkpoint_dir or job.out_dir)
        for path in directory.glob(f"{job.run_id}-*.checkpoint"):
            content = path.read_bytes()
            return OutputFile(str(path), hashlib.sha256(content).hexdigest(), len(content))
        return None

    def count_useful_gpus(self, job: TrainingJob) -> int:
        parameters = PARAMETERS.get(cast(Preset, job.preset), 0)
        if job.parent is not None:
            parameters = Path(job.parent.path).stat().st_size // 4
        if 4 * parameters < LARGE_MODEL_BYTES:
            return 0  # The fused CPU kernels are faster than the GPU's kernel launches.
        cells = Config.parse(job.config).board_spec.cells
        flop = TRAINING_FLOPS_FACTOR * 2 * parameters * cells * job.max_reuse * job.new_rows
        # Each GPU has its own process, which needs a core.
        limits = job.threads, job.batch_size // MIN_SAMPLES_PER_GPU, int(flop / MIN_FLOP_PER_GPU)
        return max(1, min(limits))


def _choose_lookahead_version(work: TrainingWork, context: BuildContext) -> LookaheadVersion:
    """Return the lowest version for the new model. A parent with a higher version keeps it."""
    is_affordable = is_large_board(context.config) or work.rows_seen >= MIN_SAMPLES_FOR_LOOKAHEAD_2
    return 2 if is_affordable else 1
