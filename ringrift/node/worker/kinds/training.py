"""Training: produce a candidate model from a window of shards."""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.node.data.blobs import BlobError
from ringrift.node.state.formats import ARCHITECTURE_NAMES, LEARNING_CONTROLS
from ringrift.node.state.work import TrainingOutcome, TrainingWork
from ringrift.node.worker.kinds.base import (
    BuildContext,
    JobError,
    OutputFile,
    ResultContext,
    WorkHandler,
)
from ringrift.train.base.header import read_architecture
from ringrift.wire.job import TrainingDone, TrainingJob


class TrainingHandler(WorkHandler[TrainingWork, TrainingJob, TrainingDone]):
    """Training jobs, which can run without the optimizer state and with only some shards.

    A job caches the samples that it extracts from shards, and its dataset may fill half of the
    free memory.
    """

    result_type = TrainingDone
    multi_slot = True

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

    def build_job(self, work: TrainingWork, context: BuildContext) -> TrainingJob:
        checkpoint = None
        if context.checkpoint is not None and context.blobs.has(context.checkpoint):
            checkpoint = context.resolve(context.checkpoint)
        return TrainingJob(
            config=context.config,
            run_id=context.run_id,
            out_dir=str(context.out_dir),
            shards=tuple(map(context.resolve, work.shards)),
            new_rows=work.new_rows,
            parent=None if work.parent is None else context.resolve(work.parent),
            parent_state=None if work.parent_state is None else context.resolve(work.parent_state),
            checkpoint_dir=str(context.cache_dir / "fit"),
            export_dir=str(context.cache_dir),
            precision="auto",
            threads=context.threads,
            learning_rate=work.learning_rate,
            batch_size=work.batch_size,
            max_reuse=work.max_reuse,
            preset=work.preset or "tiny",
            weighting=work.weighting or "uniform",
            source_elos=work.source_elos or (),
            window_rows=work.window_rows,
            dataset_bytes=max(1, context.memory_bytes // 2),
            checkpoint=checkpoint,
        )

    def build_outcome(
        self, job: TrainingJob, result: TrainingDone, context: ResultContext
    ) -> TrainingOutcome:
        if result.rows < 1:
            raise JobError("training used no samples")
        if not result.parameters_changed and job.learning_rate > 0:
            raise JobError("training changed no parameters despite a nonzero learning rate")
        outcome = TrainingOutcome.from_result(result)
        if context.state_format < ARCHITECTURE_NAMES:
            return outcome
        architecture = read_architecture(context.out_dir / f"{outcome.model}.safetensors")
        if context.state_format < LEARNING_CONTROLS:
            return replace(outcome, architecture=architecture or UNSET)
        return replace(outcome, architecture=architecture, loss_spikes=result.loss_spikes)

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

    def max_reserved_gpus(self, job: TrainingJob) -> int:
        # Each GPU has its own process, which needs a core and at least one sample of every batch.
        return min(job.threads, job.batch_size)
