"""Run a training job's steps, with progress reports, a time limit and checkpoints."""

import math
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256
from pathlib import Path

import msgspec
import torch

from ringrift.train.base.context import derive_seed
from ringrift.train.base.cuda import is_out_of_memory
from ringrift.train.base.gpus import GpuOutOfMemoryError
from ringrift.train.data.batches import Batch, prepare_for_gpu
from ringrift.train.data.loader import BatchLoader, BatchPlan
from ringrift.train.data.sample_cache import SampleKind
from ringrift.train.data.window import MappedWindow
from ringrift.train.network.weights import (
    CheckpointError,
    CheckpointInfo,
    load_checkpoint,
    save_checkpoint,
)
from ringrift.train.training.distributed import ProcessGroup, single_process_group
from ringrift.train.training.learner import (
    TERMS,
    Learner,
    LossMonitor,
    StepLosses,
    choose_average_half_life,
)
from ringrift.train.training.value_targets import choose_value_recipe
from ringrift.wire.job import (
    SAMPLES_UNIT,
    Progress,
    TrainingJob,
)

CHECKPOINT_INTERVAL_S = 20.0
_CHECKPOINT_PATTERN = f"{'[0-9a-f]' * 32}-*.checkpoint"
REPORT_INTERVAL_S = 1.0
# Reported training losses are averaged over this final fraction of the steps.
_REPORTED_SHARE = 0.25
_WINS = TERMS.index("wins")
_Checkpoint = tuple[dict[str, torch.Tensor], CheckpointInfo]


class TrainingError(ValueError):
    """Training cannot start or has failed. The message names the field or the step."""


@dataclass(frozen=True, slots=True)
class TrainingContext:
    """Callbacks and process group of a training job.

    Attributes:
        report: Receives progress updates.
        stop: Returns True once the job should stop.
        note: Logs a message.
        clock: Returns monotonic time in seconds.
        group: The process group.
    """

    report: Callable[[Progress], None]
    stop: Callable[[], bool]
    note: Callable[[str], None] = lambda message: print(message, file=sys.stderr)
    clock: Callable[[], float] = time.monotonic
    group: ProcessGroup = field(default_factory=single_process_group)


class TrainingLoop:
    """The training loop of one job, with checkpointing."""

    def __init__(
        self,
        job: TrainingJob,
        learner: Learner,
        window: MappedWindow,
        budget: int,
        context: TrainingContext,
        relabel: Callable[[Batch], Batch] = lambda batch: batch,
    ) -> None:
        self.job, self._learner, self._context = job, learner, context
        self._relabel = relabel
        self._seed, group = int(job.run_id, 16), context.group
        drawn = window.draw(budget, job.weighting, dict(job.source_elos), seed=self._seed)
        # Drop the last batch if it has fewer samples than there are ranks.
        rest = len(drawn) % job.batch_size
        self.drawn = drawn[: len(drawn) - (rest if rest < group.size else 0)]
        if not (self.drawn < window.counts[SampleKind.FULL]).any():
            raise TrainingError(f"No full-search samples were drawn (new_rows is {job.new_rows}).")
        # This precedes `_resume`, so that a resumed job uses the same recipe.
        recipe = choose_value_recipe(learner.average)
        learner.loss_weights[_WINS] = recipe.loss_weight
        self._plan = BatchPlan(
            self.drawn, job.batch_size, recipe.td_share, self._seed, group.rank, group.size
        )
        self.steps = self._plan.steps
        self._half_life = choose_average_half_life(budget, job.batch_size)
        if group.device.type == "cuda":
            a = learner.network.architecture
            prepare = partial(
                prepare_for_gpu, window.config, a.outlook, version=a.lookahead_version
            )
            threads = job.threads if group.folder is None else job.threads // group.size
            self.loader = BatchLoader(window, self._plan, max(1, threads - 1), prepare)
        else:  # Without a background thread, all training threads would wait for each batch.
            self.loader = BatchLoader(window, self._plan, learner.threads // 2)
        self._monitor, self.loss_spikes = LossMonitor(), 0
        self._sums: list[tuple[float, ...]] = []
        self._counts: list[tuple[float, ...]] = []
        self.micro_batches = max(group.parts, learner.threads)
        self._checkpoint, self._dataset = _checkpoint_path(job, window), window.sha256
        self.has_checkpoint = False
        self._next_step = self._resume()

    def train(self) -> bool:
        """Run the remaining steps, or as many as the time limit allows. Return False if stopped."""
        clock, group = self._context.clock, self._context.group
        started_at = reported = saved = clock()
        limit_s = self.job.max_seconds or math.inf
        self._learner.average_half_life = self._half_life
        first = self._next_step
        for step in range(first, self.steps):
            if group.any(self._context.stop()):
                self._save_checkpoint()
                return False
            step_losses = self._step(step)
            self._next_step = step + 1
            now = clock()
            time_used = (now - started_at) / limit_s
            is_out_of_time = self.job.max_seconds is not None and group.any(time_used >= 1)
            is_late = step >= self.steps - max(1, int(_REPORTED_SHARE * self.steps))
            if is_late or is_out_of_time or time_used >= 1 - _REPORTED_SHARE:
                self._sums.append(step_losses.sums)
                self._counts.append(step_losses.counts)
            if is_out_of_time:
                self.steps = self._next_step
                self.drawn = self.drawn[: self.steps * self.job.batch_size]
            if group.is_main and (
                now - reported >= REPORT_INTERVAL_S or self._next_step == self.steps
            ):
                reported = now
                self._context.report(self._build_progress(step_losses, first, now - started_at))
            if is_out_of_time:
                break
            if now - saved >= CHECKPOINT_INTERVAL_S:
                saved = now
                self._save_checkpoint()
        # Save a final checkpoint, because a crash before the candidate is recorded reruns the job.
        self._save_checkpoint()
        return True

    def loss(self, term: int) -> float:
        """Return a head's mean training loss over the last quarter of the steps."""
        total = sum(sums[term] for sums in self._sums)
        return total / max(1.0, sum(counts[term] for counts in self._counts))

    def _step(self, step: int) -> StepLosses:
        job, learner = self.job, self._learner
        rows, learning = self._plan.count_samples(step), job.learning_rate > 0
        if learner.network.architecture.dropout:  # A resumed job must draw the same masks.
            torch.manual_seed(derive_seed(self._seed, step, learner.group.rank) % 2**63)  # pyright: ignore[reportUnknownMemberType]
        while True:
            try:
                batches = self.loader.load(step, self.micro_batches)
                step_losses = learner.forward_backward(
                    [self._relabel(batch.to(learner.group.device)) for batch in batches], learning
                )
                break
            except RuntimeError as error:
                per_rank = rows // learner.group.size
                if not is_out_of_memory(error) or self.micro_batches >= per_rank:
                    raise
                if learner.group.size > 1:  # cannot retry: the other ranks are in a collective
                    raise GpuOutOfMemoryError(per_rank // self.micro_batches) from error
                self.micro_batches *= 2
                self._context.note(
                    "GPU out of memory; retrying with micro-batches of "
                    f"{rows // self.micro_batches}."
                )
            torch.cuda.empty_cache()  # Not in the handler, whose traceback holds the activations.
        anomaly = self._monitor.detect_anomaly(step_losses.loss)
        self.loss_spikes += self._monitor.spikes > 0
        if anomaly is None and learning:
            rate = learner.learning_rate(job.learning_rate, rows, job.batch_size)
            anomaly = None if learner.step(rate, rows) else "the gradient is not finite"
        if anomaly is not None:
            raise TrainingError(
                f"Training stopped at step {step}: {anomaly}. Lower learning_rate or choose "
                "another parent."
            )
        return step_losses

    def _build_progress(self, step_losses: StepLosses, first: int, seconds: float) -> Progress:
        job, drawn = self.job, len(self.drawn)
        done = min(self._next_step * job.batch_size, drawn)
        metrics = {"reuse": done / job.new_rows}
        for name, total, count in zip(TERMS, step_losses.sums, step_losses.counts, strict=True):
            if count:
                metrics["value_loss" if name == "wins" else f"{name}_loss"] = total / count
        rate = (done - first * job.batch_size) / seconds if seconds > 0 else None
        return Progress(done, drawn, SAMPLES_UNIT, rate, metrics)

    def _save_checkpoint(self) -> None:
        if self._checkpoint is None or not self._context.group.is_main:
            return
        monitor = self._monitor
        metadata = CheckpointInfo(
            step=self._next_step,
            rows=self._learner.rows,
            sums=self._sums,
            counts=self._counts,
            monitor=(monitor.mean, monitor.variance, monitor.steps, monitor.spikes),
            dataset=self._dataset,
            loss_spikes=self.loss_spikes,
        )
        save_checkpoint(self._checkpoint, self._learner.tensors(), metadata)

    def _resume(self) -> int:
        """Restore rank 0's checkpoint on every rank, if there is one, and return the next step."""
        group = self._context.group
        saved = group.broadcast(self._find_checkpoint() if group.is_main else None)
        if saved is None:
            return 0
        tensors, metadata = saved
        try:
            self._learner.restore(tensors, metadata.rows)
        except (RuntimeError, KeyError) as error:
            raise self._discard_checkpoint() from error
        self.has_checkpoint = True
        self._sums, self._counts = metadata.sums, metadata.counts
        self._monitor, self.loss_spikes = LossMonitor(*metadata.monitor), metadata.loss_spikes
        return metadata.step

    def _find_checkpoint(self) -> _Checkpoint | None:
        """Load this job's own checkpoint, or else a usable one from another node."""
        if self._checkpoint is None:
            return None
        for other in self._checkpoint.parent.glob(_CHECKPOINT_PATTERN):
            if other != self._checkpoint:
                other.unlink()  # left by an earlier job
        if not self._checkpoint.exists():
            return self._load_remote_checkpoint()
        try:
            return load_checkpoint(self._checkpoint)
        except CheckpointError as error:
            raise self._discard_checkpoint() from error

    def _load_remote_checkpoint(self) -> _Checkpoint | None:
        if self.job.checkpoint is None:
            return None
        try:
            tensors, metadata = load_checkpoint(Path(self.job.checkpoint.path))
        except CheckpointError as error:
            self._context.note(f"{error} Restarting training from step 0.")
            return None
        if metadata.dataset != self._dataset:
            self._context.note(
                "Restarting training from step 0: the checkpoint is for a different dataset."
            )
            return None
        return tensors, metadata

    def _discard_checkpoint(self) -> TrainingError:
        """Delete a damaged checkpoint. Restarting the job produces the same candidate."""
        assert self._checkpoint is not None
        self._checkpoint.unlink(missing_ok=True)  # another rank may have deleted it
        return TrainingError(
            f"{self._checkpoint} was damaged and has been deleted. Restart the job."
        )


def _checkpoint_path(job: TrainingJob, window: MappedWindow) -> Path | None:
    """Return the job's checkpoint path, or None if checkpointing is disabled.

    The file name includes a hash of all training inputs, so no other job can resume from the file.
    """
    if job.checkpoint_dir is None:
        return None
    parents = [part.sha256 for part in (job.parent, job.parent_state, job.teacher) if part]
    inputs = (
        job.run_id, window.sha256, parents, job.new_rows, job.max_reuse, job.batch_size,
        job.learning_rate, job.threads, job.precision, job.weighting, job.preset, job.heads,
        job.fine_tune, job.lookahead_version,
    )  # fmt: skip
    digest = sha256(msgspec.json.encode(inputs)).hexdigest()
    return Path(job.checkpoint_dir) / f"{job.run_id}-{digest[:32]}.checkpoint"
