"""Train the newest candidate on recent samples and publish the next candidate.

A job draws at most `max_reuse` samples for each new full-search sample (Wu, "Accelerating self-play
learning in Go", 2019). It resumes from the previous job's raw weights, averaged weights and
optimizer state, and publishes the averaged weights.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.stats.schedule import count_useful_threads
from ringrift.train.base.artifacts import Artifact
from ringrift.train.cpu.fused import is_small
from ringrift.train.cpu.fused_training import can_fuse_training
from ringrift.train.data.batches import BatchBuilder
from ringrift.train.data.exports import export_missing
from ringrift.train.data.sample_cache import prune_exports
from ringrift.train.data.window import MappedWindow, open_window
from ringrift.train.inference.autotune import has_native_bfloat16
from ringrift.train.inference.conversion import upgrade_lookahead
from ringrift.train.network import Network
from ringrift.train.network.weights import (
    TrainingStateInfo,
    WeightsInfo,
    load_state,
    load_weights,
    save_state,
    save_weights,
)
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.imitation import imitate
from ringrift.train.training.learner import (
    TERMS,
    Learner,
    Precision,
    sum_target_entropy,
)
from ringrift.train.training.loop import (
    REPORT_INTERVAL_S,
    TrainingContext,
    TrainingError,
    TrainingLoop,
)
from ringrift.train.training.new_networks import create_network
from ringrift.train.training.validation import ModelCheckError, check_model
from ringrift.wire.job import (
    EXPORT_UNIT,
    SHARDS_UNIT,
    Progress,
    TrainingDone,
    TrainingJob,
    Weights,
)

_MAX_VALIDATION_SAMPLES = 4096
_POLICY, _WINS = TERMS.index("policy"), TERMS.index("wins")


def train_model(job: TrainingJob, context: TrainingContext) -> TrainingDone | None:
    """Train on the job's window and write `<sha256>.safetensors` and `.state` to `job.out_dir`.

    Nothing is published if the job fails or is stopped, and its samples still count as new. A
    stopped job resumes from `job.checkpoint_dir`, if set. With a learning rate of 0, the
    candidate's parameters are identical to its parent's.

    Args:
        job: The job spec.
        context: Callbacks and process group.

    Returns:
        The result, or None if the job was stopped or this process is not rank 0.

    Raises:
        TrainingError: The job is invalid, or training diverged.
        DatasetError, RecordError, WeightingError: The samples cannot be loaded or weighted.
        WeightsError, CheckpointError: The parent model or its optimizer state is invalid.
        GpuOutOfMemoryError: A rank of a multi-GPU job ran out of memory.
    """
    started = context.clock()
    budget = int(job.max_reuse * job.new_rows)
    if budget < 1:
        raise TrainingError(f"There are no new samples to train on (new_rows is {job.new_rows}).")
    config = Config.parse(job.config)
    learner, teacher = _create_learner(job, config, context.group)
    before = {name: tensor.clone() for name, tensor in learner.average.state_dict().items()}
    window = _load_window(job, config, context)
    if window is None:
        return None
    run = TrainingLoop(job, learner, window, budget, context)
    with closing(run.loader):
        teacher = None if run.has_checkpoint else teacher
        if teacher is not None and not imitate(job, learner, teacher, window, context):
            return None
        if not run.train() or not context.group.is_main:
            return None
    _check_divergence(learner, config)
    validation, rows = window.gather(
        np.array(window.validation_samples[-_MAX_VALIDATION_SAMPLES:], np.int64)
    )
    batch_size = max(1, job.batch_size // context.group.size // run.micro_batches)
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
        seconds=context.clock() - started,
        state_path=str(state.path),
        state_sha256=state.sha256,
        state_bytes=state.bytes,
        loss_spikes=run.loss_spikes,
        holdout_target_entropy=entropy,
    )


def _validate(
    learner: Learner, batches: BatchBuilder, rows: NDArray[np.int64], batch_size: int
) -> tuple[float | None, ...]:
    """Return each head's loss, followed by the entropy of the policy targets."""
    total = np.zeros((2, len(TERMS) + 1))
    for start in range(0, len(rows), batch_size):
        part = batches.build(rows[start : start + batch_size], root_share=0.0)
        total[:, :-1] += learner.validate(part.to(learner.group.device))
        total[:, -1] += sum_target_entropy(part), len(part.policy.rows)
    return tuple(losses / count if count else None for losses, count in total.T.tolist())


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
    directory, group = Path(job.export_dir or job.out_dir), context.group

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
            due = now + REPORT_INTERVAL_S
            report(done, total)

    return report_if_due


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
        recipe=job.recipe,
    )
    out = Path(job.out_dir)
    candidate = save_weights(out, learner.average, info)
    metadata = TrainingStateInfo(config=job.config, weights=candidate.sha256, rows=learner.rows)
    return candidate, save_state(out, learner.tensors(), metadata)
