"""Run the stages of a recipe as transfer, self-play and training jobs, and publish the models."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import msgspec
from msgspec.structs import asdict, replace

from ringrift.base.writing import atomic_write
from ringrift.engine.config import Config
from ringrift.train.base.boards import is_large_board
from ringrift.train.base.model_export import TrainingStage, inspect_model_file
from ringrift.train.network.weights import load_weights, save_weights
from ringrift.wire.job import (
    ENDLESS_GAMES,
    SelfplayJob,
    TrainingDone,
    TrainingJob,
    TransferDone,
    TransferJob,
    Weights,
)
from tools.builtin_models.jobs import JobCache, JobResult, derive_run_id
from tools.builtin_models.stages import RecordedInfo, Stage, Training

# An interrupted self-play job is repeated, so each is limited to about a minute.
_GAMES_PER_JOB = 500
_LARGE_BOARD_GAMES_PER_JOB = 40


@dataclass(frozen=True, slots=True)
class Model:
    """A model file without training records, and the records of the stages that produced it."""

    config: str
    weights: Weights
    records: tuple[TrainingStage, ...] = ()


class Builder:
    """Builds the model of any stage, running only the jobs that are not cached.

    Args:
        jobs: The job cache, whose directory also receives the models and games.
        initial: The model file that stages without a parent start from.
        published: A directory of published models that stand in for the stages they record, or
            None to build every stage.
        on_stage: Called when a stage is complete.
    """

    def __init__(
        self,
        jobs: JobCache,
        initial: Path,
        published: Path | None,
        on_stage: Callable[[TrainingStage], object],
    ) -> None:
        self._jobs = jobs
        self._published = published
        self._on_stage = on_stage
        self._models_dir = jobs.directory / "models"
        self._initial = self.import_model(initial)
        self._built: dict[Stage, Model] = {}

    def build(self, stage: Stage | None) -> Model:
        """Return the model that `stage` produces, or the initial model for None."""
        if stage is None:
            return self._initial
        if stage not in self._built:
            self._built[stage] = self._find_published(stage) or self._run_stage(stage)
        return self._built[stage]

    def import_model(self, path: Path) -> Model:
        """Copy a model to the work directory. Dropping its records restores its original hash."""
        found = inspect_model_file(path)
        info, network = load_weights(path, Config.parse(found.config))
        file = save_weights(self._models_dir, network, info)
        return Model(found.config, Weights(file.sha256, str(file.path)), found.training)

    def convert(self, model: Model, config: str) -> tuple[Weights, list[JobResult]]:
        """Return `model` for `config`, and the transfer job if one was needed."""
        if model.config == config:
            return model.weights, []
        run_id = derive_run_id("transfer")
        job = TransferJob(config, run_id, model.weights, model.config, str(self._models_dir))
        result = self._jobs.run(job)
        done = result.finished.result
        assert isinstance(done, TransferDone)
        return Weights(done.sha256, done.path), [result]

    def publish(self, model: Model, directory: Path) -> Path:
        """Write `<configuration>.safetensors` with the model's training records."""
        info, network = load_weights(Path(model.weights.path), Config.parse(model.config))
        recorded = RecordedInfo(**asdict(info), training=model.records)
        content = save_weights(self._models_dir, network, recorded).path.read_bytes()
        path = model_path(directory, model.config)
        directory.mkdir(parents=True, exist_ok=True)
        with atomic_write(path) as file:
            file.write(content)
        return path

    def _run_stage(self, stage: Stage) -> Model:
        parent = self.build(stage.parent)
        weights, results = self.convert(parent, stage.config)
        results += self._play(stage)
        samples = 0
        if stage.settings.training is not None:
            for result, done in self._train(stage, stage.settings.training, weights):
                results.append(result)
                weights = Weights(done.sha256, done.path)
                samples += done.rows_drawn
        record = TrainingStage(
            config=stage.config,
            parent=parent.weights.sha256,
            result=weights.sha256,
            games=sum(shard.games for result in results for shard in result.shards),
            samples=samples,
            settings=msgspec.to_builtins(stage.settings),
            seed=stage.seed,
            cpu_seconds=round(sum(result.cpu_seconds for result in results), 1),
            version=", ".join(dict.fromkeys(result.version for result in results)),
        )
        self._on_stage(record)
        return Model(stage.config, weights, (*parent.records, record))

    def _play(self, stage: Stage) -> list[JobResult]:
        weights, _ = self.convert(self.build(stage.parent), stage.config)
        limit = _LARGE_BOARD_GAMES_PER_JOB if is_large_board(stage.config) else _GAMES_PER_JOB
        return [
            self._jobs.run(
                SelfplayJob(
                    config=stage.config,
                    run_id=derive_run_id(stage.seed, "selfplay", index, first),
                    out_dir=str(self._jobs.directory / "games"),
                    weights=weights,
                    games_per_shard=limit,
                    **asdict(replace(selfplay, games=min(limit, selfplay.games - first))),
                )
            )
            for index, selfplay in enumerate(stage.settings.selfplay)
            for first in range(0, selfplay.games, limit)
        ]

    def _train(
        self, stage: Stage, training: Training, weights: Weights
    ) -> list[tuple[JobResult, TrainingDone]]:
        same_config = [each for each in stage.lineage if each.config == stage.config]
        shards = tuple(
            Weights(shard.sha256, shard.path)
            for each in same_config[-training.window :]
            for result in self._play(each)
            for shard in result.shards
        )
        state = None
        results: list[tuple[JobResult, TrainingDone]] = []
        for index, rate in enumerate(training.learning_rates):
            job = TrainingJob(
                config=stage.config,
                run_id=derive_run_id(stage.seed, "training", index),
                out_dir=str(self._models_dir),
                export_dir=str(self._jobs.directory / "samples" / stage.config),
                shards=shards,
                window_rows=ENDLESS_GAMES,
                new_rows=training.samples // len(training.learning_rates),
                max_reuse=1.0,
                parent=weights,
                parent_state=state,
                learning_rate=rate,
                batch_size=training.batch_size,
                fine_tune=training.fine_tune,
            )
            result = self._jobs.run(job)
            done = result.finished.result
            assert isinstance(done, TrainingDone) and done.state_sha256 and done.state_path
            weights = Weights(done.sha256, done.path)
            state = Weights(done.state_sha256, done.state_path)
            results.append((result, done))
        return results

    def _find_published(self, stage: Stage) -> Model | None:
        if self._published is None:
            return None
        path = model_path(self._published, stage.config)
        if not path.exists():
            return None
        model = self.import_model(path)
        return model if stage.is_recorded_in(model.records) else None


def model_path(directory: Path, config: str) -> Path:
    return directory / f"{config}.safetensors"
