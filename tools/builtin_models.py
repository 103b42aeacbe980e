"""Replace the built-in models with those of a node that started from them.

Each file records how it was trained. This adds the node's run to the records of the built-in model
that it imported, so the command can be repeated while the run continues.
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import asdict

from ringrift import builtin
from ringrift.base.errors import UserError
from ringrift.base.writing import atomic_write
from ringrift.build import build_id
from ringrift.builtin.history import GAMES_PATH
from ringrift.engine.config import Config
from ringrift.registry.registry import ModelRegistry
from ringrift.train.base.model_export import TrainingStage, inspect_model_file
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.wire.views import ModelView


class RecordedInfo(WeightsInfo, frozen=True, kw_only=True):
    """The metadata of a built-in model. `training` lists its stages, oldest first."""

    training: tuple[TrainingStage, ...]


def build_records(
    registry: ModelRegistry, model: ModelView, run_cpu_s: float
) -> tuple[TrainingStage, ...]:
    """Return the stages of the built-in model that `model` descends from, and those of the run.

    The run's CPU time is attributed to its models in proportion to their training time.
    """
    known = {each.sha256: each for each in registry.list_models().models}
    total_s = sum(each.training.seconds for each in known.values() if each.training)
    training_s = 0.0
    samples = 0
    start = model
    while start.training is not None and start.parent in known:
        samples += start.training.rows_drawn
        training_s += start.training.seconds
        start = known[start.parent]
    if start.transferred_from is not None and start.parent in known:
        earlier = build_records(registry, known[start.parent], run_cpu_s)
    else:
        earlier = inspect_model_file(registry.resolve(start.sha256).path).training
    if not earlier:
        raise UserError(
            f"{model.config}:{model.generation} does not descend from a built-in model. Train with "
            "pipeline.initial_models=builtin."
        )
    if model.training is None and model.transferred_from is None:
        return earlier
    stage = TrainingStage(
        config=model.config,
        parent=earlier[-1].result,
        result=model.sha256,
        games=model.games_seen,
        samples=samples,
        settings={"command": "ringrift node", "generation": model.generation},
        seed="",
        cpu_seconds=round(run_cpu_s * training_s / total_s, 1) if training_s else 0.0,
        version=build_id(),
    )
    return (*earlier, stage)


def export_model(
    registry: ModelRegistry, model: ModelView, run_cpu_s: float, directory: Path
) -> Path:
    """Write `<configuration>.safetensors` with the model's training records."""
    source = registry.resolve(model.sha256).path
    info, network = load_weights(source, Config.parse(model.config), model.sha256)
    recorded = RecordedInfo(**asdict(info), training=build_records(registry, model, run_cpu_s))
    path = directory / builtin.get_model_path(model.config).name
    with tempfile.TemporaryDirectory() as temporary, atomic_write(path) as file:
        file.write(save_weights(Path(temporary), network, recorded).path.read_bytes())
    games = sum(stage.games for stage in recorded.training if stage.config == model.config)
    _record_games(directory / GAMES_PATH.name, inspect_model_file(path).sha256, games)
    return path


def _record_games(path: Path, sha256: str, games: int) -> None:
    known: dict[str, int] = json.loads(path.read_bytes()) if path.exists() else {}
    with atomic_write(path) as file:
        file.write(f"{json.dumps(known | {sha256: games}, indent=1)}\n".encode())


def _select_models(registry: ModelRegistry, references: Sequence[str]) -> list[ModelView]:
    if references:
        return [registry.find(reference) for reference in references]
    return [model for model in registry.list_models().models if model.status == "champion"]


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.builtin_models", description=__doc__)
    parser.add_argument("models", nargs="*", help="Such as hex8_3p:12. Default: every champion.")
    parser.add_argument("--data", type=Path, required=True, help="The node's data directory.")
    parser.add_argument("--cpu-seconds", type=float, required=True, help="The run's CPU time.")
    parser.add_argument("--out", type=Path, default=builtin.DIRECTORY, help="Default: the package.")
    options = parser.parse_args(arguments)
    try:
        with ModelRegistry.locate(options.data) as registry:
            for model in _select_models(registry, options.models):
                path = export_model(registry, model, options.cpu_seconds, options.out)
                print(f"Wrote generation {model.generation} to {path}")
    except (OSError, UserError, ValueError) as error:
        print(f"Cannot export the models: {error}", file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
