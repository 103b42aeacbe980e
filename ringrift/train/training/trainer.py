"""Training: continue from the newest candidate on the newest rows, and publish the next one.

Training is measured in rows: at most `max_reuse` rows are drawn for each full-search row that no
earlier fit has seen (Wu, "Accelerating self-play learning in Go", 2019). A fit goes on from the
bare weights, the average and the optimiser of the fit before; what it publishes is the average.
"""

import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path

import msgspec
import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.train.base.artifacts import Artifact
from ringrift.train.base.gpus import OUT_OF_MEMORY_MESSAGE, GpuError
from ringrift.train.data.batches import Batch, BatchBuilder
from ringrift.train.data.dataset import (
    FIELDS,
    Dataset,
    TrainingWindow,
    load_training_window,
    prune_exports,
)
from ringrift.train.data.exports import export_missing
from ringrift.train.data.sampling import draw_rows, extract_features, row_weights, strategy_weights
from ringrift.train.inference.evaluator import has_native_bfloat16, is_out_of_memory
from ringrift.train.network import initial_network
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
from ringrift.train.training.distributed import ProcessGroup, single_process_group
from ringrift.train.training.learner import TERMS, Learner, LossMonitor, StepLosses
from ringrift.train.training.validation import ModelCheckError, check_model
from ringrift.wire.job import Progress, TrainingDone, TrainingJob

# Share of search's later judgement in the value target; the rest is the game's outcome.
ROOT_VALUE_SHARE = 0.3
CHECKPOINT_INTERVAL_S = 20.0
_HOLDOUT_ROWS = 4096
_REPORT_EVERY_S = 1.0
# Training losses are reported as means over this last part of the steps.
_REPORTED_SHARE = 0.25
_POLICY, _WINS = TERMS.index("policy"), TERMS.index("wins")


class TrainingError(ValueError):
    """Training that cannot be done or went wrong: one sentence that names the field or the step."""


@dataclass(frozen=True, slots=True)
class TrainingContext:
    """What a fit needs of the world: `report` takes progress, `stop` asks it to end, `note` takes
    a sentence for the log; `clock` gives monotonic seconds.
    """

    report: Callable[[Progress], None]
    stop: Callable[[], bool]
    note: Callable[[str], None] = lambda sentence: print(sentence, file=sys.stderr)
    clock: Callable[[], float] = time.monotonic
    team: ProcessGroup = field(default_factory=single_process_group)


def train_model(job: TrainingJob, around: TrainingContext) -> TrainingDone | None:
    """Train on the job's window and write `<sha256>.safetensors` and `.state` to `job.out_dir`.

    None if `stop` said so before the end (half a fit is no candidate and its rows stay new; where
    there is a `checkpoint_dir` the next start goes on from here), and in every process of a team
    but the one that leads. With `learning_rate` 0 the candidate's parameters are bit for bit the
    parent's. Raises FitError, DatasetError, WeightingError, RecordError, WeightsError or
    CheckpointError, each one sentence, with nothing published; in a team also CardError.
    """
    started = around.clock()
    budget = int(job.max_reuse * job.new_rows)
    if budget < 1:
        raise TrainingError(f"new_rows is {job.new_rows}; there is nothing new to train on.")
    config = Config.parse(job.config)
    learner = _learner(job, config, around.team)
    before = {name: tensor.clone() for name, tensor in learner.average.state_dict().items()}
    window = _window(job, config, around)
    if window is None:
        return None
    run = _Run(job, learner, window, budget, around)
    if not run.train():
        return None
    if not around.team.is_main:
        return None
    _refuse_diverged(learner, config)
    held_out = np.flatnonzero(window.dataset.held_out)[-_HOLDOUT_ROWS:]
    holdout = compute_validation_losses(learner, run.batches, held_out, job.batch_size)
    candidate, state = _publish(job, learner, describe_search_budget(window.dataset))
    return TrainingDone(
        path=str(candidate.path),
        sha256=candidate.sha256,
        bytes=candidate.bytes,
        dataset_sha256=window.sha256,
        rows=window.dataset.rows,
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
    )


def compute_validation_losses(
    learner: Learner, batches: BatchBuilder, rows: NDArray[np.int64], batch_size: int
) -> tuple[float | None, ...]:
    """Per head the loss of `rows` with the average, against the targets that training has; None
    without rows.
    """
    total = np.zeros((2, len(TERMS)))
    for start in range(0, len(rows), batch_size):
        part = batches.build(rows[start : start + batch_size], ROOT_VALUE_SHARE)
        total += learner.validate(part.to(learner.team.device))
    return tuple(losses / count if count else None for losses, count in total.T.tolist())


class _Run:
    """The steps of one fit, from its start or its checkpoint."""

    def __init__(
        self,
        job: TrainingJob,
        learner: Learner,
        window: TrainingWindow,
        budget: int,
        around: TrainingContext,
    ) -> None:
        self.job, self._learner, self._around = job, learner, around
        self.batches = BatchBuilder(window.dataset)
        self._seed = int(job.run_id, 16)
        strategy = strategy_weights(job.weighting, extract_features(window.dataset))
        drawn = draw_rows(row_weights(window.dataset, strategy), budget, seed=self._seed)
        # Every process of a team needs a row of the last step, too.
        rest = len(drawn) % job.batch_size
        self.drawn = drawn[: len(drawn) - (rest if rest < around.team.size else 0)]
        if not window.dataset.full[self.drawn].any():
            raise TrainingError(
                f"new_rows is {job.new_rows}; the rows drawn for it hold no full search."
            )
        self.steps = -(-len(self.drawn) // job.batch_size)
        self._monitor = LossMonitor()
        self._sums: list[tuple[float, ...]] = []
        self._counts: list[tuple[float, ...]] = []
        self._parts = around.team.parts
        self._checkpoint, self._dataset = _checkpoint_path(job, window), window.sha256
        self._next = self._resume()

    def train(self) -> bool:
        """Take all steps that are left; False when stopped."""
        clock, team = self._around.clock, self._around.team
        begun = reported = saved = clock()
        first = self._next
        for step in range(first, self.steps):
            if team.any(self._around.stop()):
                self._save()
                return False
            seen = self._step(step)
            self._next = step + 1
            if step >= self.steps - max(1, int(_REPORTED_SHARE * self.steps)):
                self._sums.append(seen.sums)
                self._counts.append(seen.counts)
            now = clock()
            if team.is_main and (now - reported >= _REPORT_EVERY_S or self._next == self.steps):
                reported = now
                self._around.report(self._progress(seen, first, now - begun))
            if now - saved >= CHECKPOINT_INTERVAL_S:
                saved = now
                self._save()
        # The parent may be killed before it knows of the candidate, and ask again.
        self._save()
        return True

    def loss(self, term: int) -> float:
        """Mean training loss of a head over the last quarter of the steps."""
        total = sum(sums[term] for sums in self._sums)
        return total / max(1.0, sum(counts[term] for counts in self._counts))

    def _step(self, step: int) -> StepLosses:
        job, learner = self.job, self._learner
        rows = self.drawn[step * job.batch_size : (step + 1) * job.batch_size]
        learning = job.learning_rate > 0
        while True:
            try:
                seen = learner.forward_backward(self._batch(step, rows), learning)
                break
            except RuntimeError as error:
                each = len(rows) // learner.team.size
                if not is_out_of_memory(error) or self._parts >= each:
                    raise
                if learner.team.size > 1:  # the others wait in the midst of this step
                    raise GpuError(
                        f"{OUT_OF_MEMORY_MESSAGE} for {each // self._parts} rows"
                    ) from error
                self._parts *= 2
                self._around.note(
                    f"The GPU's memory is too small: {len(rows) // self._parts} rows at a time."
                )
        trouble = self._monitor.detect_anomaly(seen.loss)
        if trouble is None and learning:
            rate = learner.learning_rate(job.learning_rate, len(rows), job.batch_size)
            trouble = None if learner.step(rate, len(rows)) else "the gradient is not finite"
        if trouble is not None:
            raise TrainingError(
                f"training stopped at step {step}: {trouble}; lower learning_rate or choose "
                "another parent."
            )
        return seen

    def _batch(self, step: int, rows: NDArray[np.int64]) -> list[Batch]:
        """This process's share of a step's rows, each under a random symmetry."""
        team = self._around.team
        rng = np.random.default_rng((self._seed, step))
        symmetry = rng.integers(self.batches.symmetries, size=len(rows))
        mine = np.arange(team.rank, len(rows), team.size)
        # As many as the others make: all wait for each other in each of them.
        parts = max(1, min(self._parts, len(rows) // team.size))
        return [
            self.batches.build(rows[part], ROOT_VALUE_SHARE, symmetry[part]).to(team.device)
            for part in np.array_split(mine, parts)
        ]

    def _progress(self, seen: StepLosses, first: int, seconds: float) -> Progress:
        job, drawn = self.job, len(self.drawn)
        done = min(self._next * job.batch_size, drawn)
        figures = {"reuse": done / job.new_rows}
        for name, total, count in zip(TERMS, seen.sums, seen.counts, strict=True):
            if count:
                figures["value_loss" if name == "wins" else f"{name}_loss"] = total / count
        rate = (done - first * job.batch_size) / seconds if seconds > 0 else None
        return Progress(done, drawn, "rows", rate, figures)

    def _save(self) -> None:
        if self._checkpoint is None or not self._around.team.is_main:
            return
        monitor = self._monitor
        facts = CheckpointInfo(
            step=self._next,
            rows=self._learner.rows,
            sums=self._sums,
            counts=self._counts,
            monitor=(monitor.mean, monitor.variance, monitor.steps, monitor.spikes),
            dataset=self._dataset,
        )
        save_checkpoint(self._checkpoint, self._learner.tensors(), facts)

    def _resume(self) -> int:
        """The next step: what this very fit left in its checkpoint is taken up."""
        if self._checkpoint is None:
            return 0
        if self._around.team.is_main:
            for other in self._checkpoint.parent.glob("*.checkpoint"):
                if other != self._checkpoint:
                    other.unlink()  # its fit has ended: this one follows it
        if not self._checkpoint.exists():
            return self._taken_over()
        try:
            tensors, facts = load_checkpoint(self._checkpoint)
            self._learner.restore(tensors, facts.rows)
        except (CheckpointError, RuntimeError, KeyError) as error:
            # Half restored, this learner is of no use; from the start the same candidate comes out.
            self._checkpoint.unlink(missing_ok=True)  # another of the team may have been faster
            raise TrainingError(
                f"{self._checkpoint} is damaged and was deleted; start again."
            ) from error
        return self._went_on(facts)

    def _taken_over(self) -> int:
        """The next step after what this fit left on another machine; 0 if that is of no use."""
        left = self.job.checkpoint
        if left is None:
            return 0
        try:
            tensors, facts = load_checkpoint(Path(left.path))
        except CheckpointError as error:
            self._around.note(f"{error} The fit begins anew.")
            return 0
        if facts.dataset != self._dataset:
            self._around.note(
                "The fit begins anew: its checkpoint belongs to another set of games."
            )
            return 0
        self._learner.restore(tensors, facts.rows)
        return self._went_on(facts)

    def _went_on(self, facts: CheckpointInfo) -> int:
        self._sums, self._counts = facts.sums, facts.counts
        self._monitor = LossMonitor(*facts.monitor)
        return facts.step


def _learner(job: TrainingJob, config: Config, team: ProcessGroup) -> Learner:
    precision = job.precision
    if precision == "auto":
        precision = "bfloat16" if has_native_bfloat16(team.device) else "float32"
    if job.parent is None:
        seed, heads = int(job.run_id, 16), dict.fromkeys(job.heads, True)
        # Search has no scalars to give, and refuses networks that need them.
        network = initial_network(config, seed, job.preset, scalars=0, **heads)
        return Learner(network, team, precision)
    network = load_weights(Path(job.parent.path), config, job.parent.sha256)[1]
    learner = Learner(network, team, precision)
    if job.parent_state is not None:
        path = job.parent_state.path
        tensors, facts = load_state(Path(path), job.parent_state.sha256)
        if facts.weights != job.parent.sha256:
            raise TrainingError(
                f"parent_state {path} belongs to weights {facts.weights[:12]}, not to parent "
                f"{job.parent.sha256[:12]}."
            )
        try:
            learner.restore(tensors, facts.rows)
        except (RuntimeError, KeyError) as error:
            raise TrainingError(
                f"parent_state {path} is of another network than parent."
            ) from error
    return learner


def _window(job: TrainingJob, config: Config, around: TrainingContext) -> TrainingWindow | None:
    directory = Path(job.export_dir or job.out_dir)

    def progress(rows: int, window: int) -> None:
        around.report(Progress(rows, window, "rows replayed", None))

    def exported(done: int, missing: int) -> None:
        around.report(Progress(done, missing, "shards replayed", None))

    if around.team.is_main:
        export_missing(directory, config, job.shards, job.threads, exported, around.stop)
    around.team.barrier()
    window, reads = None, around.team.is_main or around.team.folder is None
    if reads:
        window = load_training_window(
            directory,
            config,
            job.shards,
            window_rows=job.window_rows,
            most_bytes=job.dataset_bytes,
            progress=progress if around.team.is_main else lambda rows, window: None,
            stop=around.stop,
            note=around.note,
        )
    if around.team.any(reads and window is None):
        return None
    if around.team.is_main:
        prune_exports(directory, job.shards)
    return window if around.team.folder is None else _shared(window, config, around.team)


def _shared(window: TrainingWindow | None, config: Config, team: ProcessGroup) -> TrainingWindow:
    """The window that the leader of a team on one machine has read, for each of them."""
    given = None
    if window is not None:
        given = {name: getattr(window.dataset, name) for name in FIELDS}
        given["sha256"] = np.array([window.sha256])
    arrays = team.share_arrays(given)
    sha256 = str(arrays.pop("sha256")[0])
    return TrainingWindow(Dataset(config=config.name, **arrays), sha256)


def describe_search_budget(data: Dataset) -> str:
    """How decisions were searched, in the mean: what weights say of what they learned from."""
    searched = {"full": data.simulations[data.full], "cheap": data.simulations[~data.full]}
    return ", ".join(
        f"{len(each) / data.rows:.0%} {name} with {each.mean():.0f} simulations"
        for name, each in searched.items()
        if len(each)
    )


def _refuse_diverged(learner: Learner, config: Config) -> None:
    # The training loss covers neither the last update nor the averaged weights that are published.
    try:
        check_model(learner.average, config)
    except ModelCheckError as error:
        raise TrainingError(
            f"the model diverged and was not published: {error}. Lower learning_rate or choose "
            "another parent."
        ) from error


def _publish(job: TrainingJob, learner: Learner, budget: str) -> tuple[Artifact, Artifact]:
    info = WeightsInfo(
        config=job.config,
        architecture=learner.average.architecture,
        parent=job.parent.sha256 if job.parent else None,
        run_id=job.run_id,
        budget=budget,
    )
    out = Path(job.out_dir)
    candidate = save_weights(out, learner.average, info)
    facts = TrainingStateInfo(config=job.config, weights=candidate.sha256, rows=learner.rows)
    return candidate, save_state(out, learner.tensors(), facts)


def _checkpoint_path(job: TrainingJob, window: TrainingWindow) -> Path | None:
    """Named by everything that the candidate depends on, so that no other fit takes it up."""
    if job.checkpoint_dir is None:
        return None
    parents = [part.sha256 for part in (job.parent, job.parent_state) if part is not None]
    inputs = (
        job.run_id, window.sha256, parents, job.new_rows, job.max_reuse, job.batch_size,
        job.learning_rate, job.threads, job.precision, job.weighting, job.preset, job.heads,
    )  # fmt: skip
    digest = sha256(msgspec.json.encode(inputs)).hexdigest()
    return Path(job.checkpoint_dir) / f"{job.run_id}-{digest[:32]}.checkpoint"
