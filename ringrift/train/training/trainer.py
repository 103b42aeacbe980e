"""Train the newest candidate on recent samples and publish the next candidate.

A job draws at most `max_reuse` samples for each new full-search sample (Wu, "Accelerating self-play
learning in Go", 2019). It resumes from the previous job's raw weights, averaged weights and
optimizer state, and publishes the averaged weights.
"""

import math
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256
from pathlib import Path

import msgspec
import numpy as np
import torch
from msgspec.structs import replace
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.train.base.artifacts import Artifact
from ringrift.train.base.context import derive_seed
from ringrift.train.base.cuda import is_out_of_memory
from ringrift.train.base.gpus import GpuOutOfMemoryError
from ringrift.train.data.batches import Batch, BatchBuilder, prepare_for_gpu
from ringrift.train.data.dataset import Dataset
from ringrift.train.data.exports import export_missing
from ringrift.train.data.loader import BatchLoader, BatchPlan
from ringrift.train.data.sample_cache import SampleKind, prune_exports
from ringrift.train.data.window import MappedWindow, open_window
from ringrift.train.inference.autotune import has_native_bfloat16
from ringrift.train.inference.conversion import upgrade_lookahead
from ringrift.train.network import Network
from ringrift.train.network.fused import is_small
from ringrift.train.network.fused_training import can_fuse_training
from ringrift.train.network.weights import (
    CheckpointError,
    CheckpointInfo,
    TrainingStateInfo,
    WeightsInfo,
    load_checkpoint,
    load_state,
    load_weights,
    save_checkpoint,
    save_state,
    save_weights,
)
from ringrift.train.stats.schedule import count_useful_threads
from ringrift.train.training import imitation
from ringrift.train.training.distributed import ProcessGroup, single_process_group
from ringrift.train.training.learner import (
    TERMS,
    Learner,
    LossMonitor,
    Precision,
    StepLosses,
    choose_average_half_life,
    sum_target_entropy,
)
from ringrift.train.training.new_networks import create_network
from ringrift.train.training.validation import ModelCheckError, check_model
from ringrift.train.training.value_targets import choose_value_recipe
from ringrift.wire.job import (
    EXPORT_UNIT,
    SAMPLES_UNIT,
    SHARDS_UNIT,
    Progress,
    TrainingDone,
    TrainingJob,
    Weights,
)

CHECKPOINT_INTERVAL_S = 20.0
_CHECKPOINT_PATTERN = f"{'[0-9a-f]' * 32}-*.checkpoint"
_MAX_VALIDATION_SAMPLES = 4096
_REPORT_INTERVAL_S = 1.0
# Reported training losses are averaged over this final fraction of the steps.
_REPORTED_SHARE = 0.25
_POLICY, _WINS = TERMS.index("policy"), TERMS.index("wins")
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
        team: The process group.
    """

    report: Callable[[Progress], None]
    stop: Callable[[], bool]
    note: Callable[[str], None] = lambda message: print(message, file=sys.stderr)
    clock: Callable[[], float] = time.monotonic
    team: ProcessGroup = field(default_factory=single_process_group)


def train_model(job: TrainingJob, around: TrainingContext) -> TrainingDone | None:
    """Train on the job's window and write `<sha256>.safetensors` and `.state` to `job.out_dir`.

    Nothing is published if the job fails or is stopped, and its samples still count as new. A
    stopped job resumes from `job.checkpoint_dir`, if set. With a learning rate of 0, the
    candidate's parameters are identical to its parent's.

    Args:
        job: The job spec.
        around: Callbacks and process group.

    Returns:
        The result, or None if the job was stopped or this process is not rank 0.

    Raises:
        TrainingError: The job is invalid, or training diverged.
        DatasetError, RecordError, WeightingError: The samples cannot be loaded or weighted.
        WeightsError, CheckpointError: The parent model or its optimizer state is invalid.
        GpuOutOfMemoryError: A rank of a multi-GPU job ran out of memory.
    """
    started = around.clock()
    budget = int(job.max_reuse * job.new_rows)
    if budget < 1:
        raise TrainingError(f"There are no new samples to train on (new_rows is {job.new_rows}).")
    config = Config.parse(job.config)
    learner, teacher = _create_learner(job, config, around.team)
    before = {name: tensor.clone() for name, tensor in learner.average.state_dict().items()}
    window = _load_window(job, config, around)
    if window is None:
        return None
    run = _TrainingLoop(job, learner, window, budget, around)
    with closing(run.loader):
        teacher = None if run.has_checkpoint else teacher
        if teacher is not None and not _imitate(job, learner, teacher, window, around):
            return None
        if not run.train() or not around.team.is_main:
            return None
    _check_divergence(learner, config)
    validation, rows = window.gather(
        np.array(window.validation_samples[-_MAX_VALIDATION_SAMPLES:], np.int64)
    )
    batch_size = max(1, job.batch_size // around.team.size // run.micro_batches)
    *holdout, entropy = _validate(learner, BatchBuilder(validation), rows, batch_size)
    candidate, state = _publish(job, learner, _format_search_budget(window.summarize_searches()))
    return TrainingDone(
        path=str(candidate.path),
        sha256=candidate.sha256,
        bytes=candidate.bytes,
        dataset_sha256=window.sha256,
        rows=window.rows,
        rows_drawn=len(run.drawn),
        steps=run.steps,
        reuse=len(run.drawn) / job.new_rows,
        policy_loss=run.loss(_POLICY),
        value_loss=run.loss(_WINS),
        holdout_policy_loss=holdout[_POLICY],
        holdout_value_loss=holdout[_WINS],
        parameters_changed=any(
            not torch.equal(tensor, before[name])
            for name, tensor in learner.average.state_dict().items()
        ),
        seconds=around.clock() - started,
        state_path=str(state.path),
        state_sha256=state.sha256,
        state_bytes=state.bytes,
        loss_spikes=run.loss_spikes,
        holdout_target_entropy=entropy,
    )


def _imitate(
    job: TrainingJob,
    learner: Learner,
    teacher: Network,
    window: MappedWindow,
    context: TrainingContext,
) -> bool:
    """Train on a teacher's outputs. Return False if stopped, which saves no checkpoint."""
    phase = replace(
        job,
        checkpoint_dir=None,
        max_seconds=job.max_seconds and imitation.MAX_TIME_FRACTION * job.max_seconds,
    )
    budget = min(imitation.MAX_SAMPLES, imitation.MAX_REUSE * window.counts[SampleKind.FULL])
    relabel = partial(imitation.relabel_batch, teacher.to(learner.team.device), window.config)
    run = _TrainingLoop(phase, learner, window, budget, context, relabel)
    with closing(run.loader):
        return run.train()


def compute_validation_losses(
    learner: Learner, batches: BatchBuilder, rows: NDArray[np.int64], batch_size: int
) -> tuple[float | None, ...]:
    """Return the averaged model's loss per head on the samples indexed by `rows`.

    The loss is None for a head that has no targets. The value head is compared with the games'
    outcomes, because a model can predict its own search values without predicting the winner.
    """
    return _validate(learner, batches, rows, batch_size)[:-1]


def _validate(
    learner: Learner, batches: BatchBuilder, rows: NDArray[np.int64], batch_size: int
) -> tuple[float | None, ...]:
    """Return each head's loss, followed by the entropy of the policy targets."""
    total = np.zeros((2, len(TERMS) + 1))
    for start in range(0, len(rows), batch_size):
        part = batches.build(rows[start : start + batch_size], root_share=0.0)
        total[:, :-1] += learner.validate(part.to(learner.team.device))
        total[:, -1] += sum_target_entropy(part), len(part.policy.rows)
    return tuple(losses / count if count else None for losses, count in total.T.tolist())


class _TrainingLoop:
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
        self._seed, group = int(job.run_id, 16), context.team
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
        clock, group = self._context.clock, self._context.team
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
                now - reported >= _REPORT_INTERVAL_S or self._next_step == self.steps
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
            torch.manual_seed(derive_seed(self._seed, step, learner.team.rank) % 2**63)  # pyright: ignore[reportUnknownMemberType]
        while True:
            try:
                batches = self.loader.load(step, self.micro_batches)
                step_losses = learner.forward_backward(
                    [self._relabel(batch.to(learner.team.device)) for batch in batches], learning
                )
                break
            except RuntimeError as error:
                per_rank = rows // learner.team.size
                if not is_out_of_memory(error) or self.micro_batches >= per_rank:
                    raise
                if learner.team.size > 1:  # cannot retry: the other ranks are in a collective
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
        if self._checkpoint is None or not self._context.team.is_main:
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
        group = self._context.team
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


def _create_learner(
    job: TrainingJob, config: Config, group: ProcessGroup
) -> tuple[Learner, Network | None]:
    """Return the job's learner, and the model that it must first imitate, if any."""
    threads = min(job.threads, count_useful_threads(job.batch_size))
    if job.parent is not None:
        return _restore_learner(job, job.parent, config, group, threads), None
    network, teacher = create_network(job, config)
    precision = _choose_precision(job, network, group.device)
    # Random weights have no normalization statistics to keep.
    fine_tune = job.fine_tune and job.teacher is not None and teacher is None
    return Learner(network, group, precision, fine_tune=fine_tune, threads=threads), teacher


def _restore_learner(
    job: TrainingJob, parent: Weights, config: Config, group: ProcessGroup, threads: int
) -> Learner:
    network = load_weights(Path(parent.path), config, parent.sha256)[1]
    network = upgrade_lookahead(network, job.lookahead_version)
    precision = _choose_precision(job, network, group.device)
    learner = Learner(network, group, precision, fine_tune=job.fine_tune, threads=threads)
    if job.parent_state is not None:
        path = job.parent_state.path
        tensors, metadata = load_state(Path(path), job.parent_state.sha256)
        if metadata.weights != parent.sha256:
            raise TrainingError(
                f"parent_state {path} belongs to weights {metadata.weights[:12]}, not to parent "
                f"{parent.sha256[:12]}."
            )
        try:
            learner.restore(tensors, metadata.rows)
        except (RuntimeError, KeyError) as error:
            raise TrainingError(
                f"parent_state {path} does not match the parent's architecture."
            ) from error
    return learner


def _choose_precision(job: TrainingJob, network: Network, device: torch.device) -> Precision:
    if job.precision != "auto":
        return job.precision
    if is_small(network) and can_fuse_training(network, device):
        return "float32"
    return "bfloat16" if has_native_bfloat16(device) else "float32"


def _load_window(job: TrainingJob, config: Config, context: TrainingContext) -> MappedWindow | None:
    """Open the window on every rank. Return None if any rank was stopped."""
    directory, group = Path(job.export_dir or job.out_dir), context.team

    def report(unit: str, done: int, total: int) -> None:
        if group.is_main:
            context.report(Progress(done, total, unit, None))

    open_local = partial(
        open_window,
        directory,
        config,
        job.shards,
        window_rows=job.window_rows,
        max_bytes=job.dataset_bytes,
        progress=_throttle(partial(report, EXPORT_UNIT), context.clock),
        stop=context.stop,
        note=context.note,
    )
    # Ranks on one machine share rank 0's exports, so they wait for it to build them.
    builds, window = group.is_main or group.folder is None, None
    if builds:
        on_export = partial(report, SHARDS_UNIT)
        export_missing(
            directory, config, job.shards, job.threads, on_export, context.stop, job.dataset_bytes
        )
        window = open_local()
        if window is not None:
            # The next older export shows the other ranks where a truncated window ends.
            oldest = job.shards.index(window.shards[0])
            prune_exports(directory, job.shards[max(0, oldest - 1) :])
    if group.any(builds and window is None):
        return None
    window = window or open_local()
    if group.any(window is None) or window is None:
        return None
    if group.any(window.sha256 != group.broadcast(window.sha256)):
        raise TrainingError(
            "The ranks have different training windows. Give every rank the same job file and "
            "ringrift version."
        )
    return window


def _throttle(
    report: Callable[[int, int], None], clock: Callable[[], float]
) -> Callable[[int, int], None]:
    """Return a function that forwards the first report, and then at most one per interval."""
    due = -math.inf

    def report_if_due(done: int, total: int) -> None:
        nonlocal due
        if (now := clock()) >= due:
            due = now + _REPORT_INTERVAL_S
            report(done, total)

    return report_if_due


def describe_search_budget(data: Dataset) -> str:
    """Summarize the dataset's mean search budgets for the model's metadata."""
    searched = {"full": data.simulations[data.full], "cheap": data.simulations[~data.full]}
    return _format_search_budget({name: (len(n), int(n.sum())) for name, n in searched.items()})


def _format_search_budget(searches: Mapping[str, tuple[int, int]]) -> str:
    """Format the number of samples and the total simulations of each kind of search."""
    total = sum(samples for samples, _ in searches.values())
    return ", ".join(
        f"{samples / total:.0%} {name} with {simulations / samples:.0f} simulations"
        for name, (samples, simulations) in searches.items()
        if samples
    )


def _check_divergence(learner: Learner, config: Config) -> None:
    # The training loss covers neither the last update nor the averaged weights that are published.
    try:
        check_model(learner.average, config)
    except ModelCheckError as error:
        raise TrainingError(
            f"the model diverged and was not published: {error}. Lower learning_rate or choose "
            "another parent."
        ) from error


def _publish(job: TrainingJob, learner: Learner, budget: str) -> tuple[Artifact, Artifact]:
    parent = job.parent or job.teacher
    info = WeightsInfo(
        config=job.config,
        architecture=learner.average.architecture,
        parent=None if parent is None else parent.sha256,
        run_id=job.run_id,
        budget=budget,
    )
    out = Path(job.out_dir)
    candidate = save_weights(out, learner.average, info)
    metadata = TrainingStateInfo(config=job.config, weights=candidate.sha256, rows=learner.rows)
    return candidate, save_state(out, learner.tensors(), metadata)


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
