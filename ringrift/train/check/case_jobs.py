"""Run the small jobs of one case of the stage `variants`, and collect their answers."""

import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import chdir
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from ringrift.builtin import ladder
from ringrift.engine.config import Config
from ringrift.train.base.context import JobContext
from ringrift.train.check.answers import Answer
from ringrift.train.check.fingerprints import fingerprint
from ringrift.train.check.workloads import ANCHOR, GAMES, RunJob
from ringrift.train.data.positions import generate_positions
from ringrift.train.data.shards import read_metrics, read_shard
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import Network
from ringrift.train.network.weights import WeightsInfo, load_state, load_weights, save_weights
from ringrift.wire.job import (
    GAMES_UNIT,
    SAMPLES_UNIT,
    EvaluationJob,
    JobLine,
    JobSpec,
    Progress,
    SelfplayJob,
    ShardWritten,
    TrainingDone,
    TrainingJob,
    TransferDone,
    TransferJob,
    Weights,
)

BATCH_SIZE: Final = 8
_SELFPLAY_RUN_ID: Final = f"{15:032x}"
"""Of this run's first four games, only the second is a validation game."""
_POSITIONS: Final = 8
_LINES_BEFORE_RELOAD: Final = 100
_TOLERANCE: Final = 0.005
_UPDATE_TOLERANCE: Final = 0.05
"""Rounding can switch a ReLU, and Adam scales tiny gradients up to full steps."""


class CaseJobs:
    """The jobs of one case. The `options` of each method replace fields of its job spec.

    Attributes:
        answers: The fingerprints of all results so far.
        stop_at: The number of games or samples after which jobs stop.
        next_model: The model that a reloadable job is asked to switch to.
        on_progress: Called with each report of a job's games or samples.
    """

    def __init__(self, run_job: RunJob, directory: Path, config: str, seed: int) -> None:
        self._run_job = run_job
        self._jobs = 0
        self._run_id = f"{seed:032x}"
        self.directory = directory
        self.config = Config.parse(config)
        self.seed = seed
        self.answers: list[Answer] = []
        self.stop_at = math.inf
        self.next_model: Weights | None = None
        self.on_progress: Callable[[Progress], None] = lambda _: None

    def keep_facts(self, facts: Mapping[str, bool]) -> None:
        """Replace the answers so far, which depend on rounding, by facts that must be true."""
        self.answers = [Answer(f"whether {fact}", str(holds)) for fact, holds in facts.items()]

    def transfer(self, source: Weights = ANCHOR, config: str = ladder.MODEL_CONFIG) -> Weights:
        """Convert a model for `config` to the case's configuration."""
        job = TransferJob(self.config.name, self._run_id, source, config, str(self.directory))
        done, _ = self._run(job)
        assert isinstance(done, TransferDone), done
        return Weights(done.sha256, done.path)

    def play(self, model: Weights | None = ANCHOR, **options: Any) -> tuple[Weights, ...]:
        """Run self-play with the options that workers use, and return its shards."""
        job = SelfplayJob(
            self.config.name,
            _SELFPLAY_RUN_ID,
            games=2,
            out_dir=str(self.directory),
            weights=model,
            seed=self._run_id,
            full_simulations=6,
            full_considered=3,
            cheap_simulations=2,
            cheap_considered=2,
            random_openings=0.9,
            balanced_openings=True,
            shorten_decided=True,
            greedy=True,
        )
        _, lines = self._run(replace(job, **options))
        return self._add_shards(lines)

    def match(self, candidate: Weights, opponent: Weights | str, **options: Any) -> object:
        """Play a match, and return its result."""
        job = EvaluationJob(
            self.config.name, self._run_id, candidate, opponent, openings=1, simulations=2
        )
        return self._run(replace(job, **options))[0]

    def train(self, parent: Weights | None = ANCHOR, **options: Any) -> TrainingDone | None:
        """Train for three steps. Return None if the job was stopped."""
        job = TrainingJob(
            self.config.name,
            self._run_id,
            out_dir=str(self.directory),
            shards=(GAMES,),
            new_rows=BATCH_SIZE,
            max_reuse=3,
            parent=parent,
            batch_size=BATCH_SIZE,
            learning_rate=0.02,  # The warm-up reduces it about a hundredfold.
        )
        done, _ = self._run(replace(job, **options))
        if not isinstance(done, TrainingDone):
            return None
        self._add_training(done, parent)
        return done

    def run_as_built(self, job: JobSpec) -> None:
        """Record a job spec that has relative paths, and run it with only its run ID replaced."""
        self._add("spec", job)
        with chdir(self.directory):
            if isinstance(job, SelfplayJob) and job.carry is not None:
                Path(job.carry).parent.mkdir(parents=True)
            # At a second per reading, a long job would reach its time limit.
            done, lines = self._run(replace(job, run_id=self._run_id), clock_step_s=0.01)
            self._add_shards(lines)
            if isinstance(job, TrainingJob) and isinstance(done, TrainingDone):
                self._add_training(done, job.parent)

    def evaluate(self, model: Weights) -> None:
        """Record a model's metadata, and its outputs on fixed positions."""
        info, network = load_weights(Path(model.path), self.config, model.sha256)
        planes = generate_positions(self.config, _POSITIONS).numpy()
        policy, value = Evaluator(network, "float32", "cpu").evaluate(planes)
        self._add("model", {"info": repr(info), "policy": policy, "value": value})

    def load(self, model: Weights) -> Network:
        return load_weights(Path(model.path), self.config, model.sha256)[1]

    def save(self, network: Network) -> Weights:
        info = WeightsInfo(
            config=self.config.name,
            architecture=network.architecture,
            parent=None,
            run_id=self._run_id,
            budget="",
        )
        file = save_weights(self.directory, network, info)
        return Weights(file.sha256, str(file.path))

    def _run(self, job: JobSpec, clock_step_s: float = 1.0) -> tuple[object, list[JobLine]]:
        lines: list[JobLine] = []
        progress: list[Progress] = []

        def emit(line: JobLine) -> None:
            if not isinstance(line, Progress):
                lines.append(line)
            elif line.unit in (GAMES_UNIT, SAMPLES_UNIT):
                progress.append(line)
                self.on_progress(line)

        # Each reading advances the clock, so jobs report the same steps on any machine.
        context = JobContext(
            itertools.count(0.0, clock_step_s).__next__,
            emit,
            lambda: bool(progress) and progress[-1].done >= self.stop_at,
            lambda: self.next_model if len(progress) >= _LINES_BEFORE_RELOAD else None,
        )
        finished = self._run_job(job, context)
        self._jobs += 1
        # The number of reports shows whether a job has resumed or started again.
        self._add("result", (finished, lines, len(progress), progress[-1:]))
        return finished.result, lines

    def _add_shards(self, lines: Sequence[JobLine]) -> tuple[Weights, ...]:
        shards = [Weights(it.sha256, it.path) for it in lines if isinstance(it, ShardWritten)]
        paths = [(Path(shard.path), shard.sha256) for shard in shards]
        self._add("shard", [(read_shard(path, sha), read_metrics(path)) for path, sha in paths])
        return tuple(shards)

    def _add_training(self, done: TrainingDone, parent: Weights | None) -> None:
        assert done.state_path is not None and done.state_sha256 is not None, done
        tensors, info = load_state(Path(done.state_path), done.state_sha256)
        before = {} if parent is None else dict(self.load(parent).named_parameters())
        parts: dict[str, list[object]] = {}
        for key, tensor in sorted(tensors.items()):
            part, name = key.split("/")
            # A few steps change the weights by far less than the tolerance.
            if part in ("network", "average") and name in before:
                change = tensor - before[name].detach()
                parts.setdefault(f"{part} change", []).append(change.numpy())
            else:
                parts.setdefault(part, []).append(tensor.numpy())
        self._add("training state", (info, parts), _UPDATE_TOLERANCE)
        self.evaluate(Weights(done.sha256, done.path))

    def _add(self, name: str, result: object, tolerance: float = _TOLERANCE) -> None:
        self.answers += fingerprint(f"job {self._jobs}'s {name}", result, tolerance)
