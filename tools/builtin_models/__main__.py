"""Train the built-in models from the recipe in `recipe.py`, or evaluate them.

`train` runs the stages that the model files do not record yet, and replaces the files. `evaluate`
plays each file against the recipe's initial model, converted to the same configuration.

Both commands use one core and keep their finished jobs in the work directory, so they resume when
run again. To use more cores, run several commands for different configurations.
"""

import argparse
import sys
from pathlib import Path

from ringrift import builtin
from ringrift.train.base.model_export import TrainingStage
from ringrift.train.base.process import retain_freed_memory
from tools.builtin_models.builder import Builder, model_path
from tools.builtin_models.evaluation import (
    Interval,
    average,
    estimate_elo,
    format_elo,
    format_match,
    play_match,
)
from tools.builtin_models.jobs import JobCache
from tools.builtin_models.recipe import FINAL_STAGES, INITIAL_MODEL, MATCH_SIZES

_INTERRUPTED = 130


def train(jobs: JobCache, configs: list[str], models: Path, *, from_scratch: bool) -> None:
    builder = Builder(jobs, INITIAL_MODEL, None if from_scratch else models, _print_stage)
    # Replace no file until the end, because a later stage may start from its current contents.
    built = [builder.build(FINAL_STAGES[config]) for config in configs]
    for model in built:
        print(f"Wrote {builder.publish(model, models)}")


def evaluate(jobs: JobCache, configs: list[str], models: Path, seed: str) -> None:
    builder = Builder(jobs, INITIAL_MODEL, None, _print_stage)
    initial = builder.build(None)
    candidates = [builder.import_model(model_path(models, config)) for config in configs]
    gains: list[Interval] = []
    for model in candidates:
        opponent, _ = builder.convert(initial, model.config)
        size = MATCH_SIZES[model.config]
        match = play_match(jobs, model.config, model.weights, opponent, size, seed)
        print(f"{model.config}, {size.simulations} simulations: {format_match(match)}", flush=True)
        if model.config != initial.config:
            gains.append(estimate_elo(match))
    if len(gains) > 1:
        print(f"Mean of {len(gains)} converted configurations: {format_elo(average(gains))} Elo")


def _print_stage(record: TrainingStage) -> None:
    print(
        f"Stage {record.seed}: {record.games:,} games, {record.samples:,} samples, "
        f"{record.cpu_seconds:,.0f} CPU seconds, model {record.result[:12]}",
        flush=True,
    )


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tools.builtin_models",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    shared = argparse.ArgumentParser(add_help=False)
    shared.add_argument(
        "--config",
        action="append",
        choices=FINAL_STAGES,
        metavar="CONFIG",
        help="A game configuration. Can be repeated. The default is all twelve.",
    )
    shared.add_argument(
        "--models",
        type=Path,
        default=builtin.DIRECTORY,
        help="The directory of the model files. The default is the package's.",
    )
    shared.add_argument(
        "--work",
        type=Path,
        default=Path("build/builtin-models"),
        help="The work directory (default: %(default)s).",
    )
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("train", parents=[shared], help="Train the models.").add_argument(
        "--from-scratch",
        action="store_true",
        help="Also repeat the stages that the model files already record.",
    )
    commands.add_parser("evaluate", parents=[shared], help="Evaluate the models.").add_argument(
        "--seed", default="measured", help="The seed of the openings (default: %(default)s)."
    )
    options = parser.parse_args(arguments)
    configs: list[str] = list(dict.fromkeys(options.config or FINAL_STAGES))
    retain_freed_memory()
    try:
        jobs = JobCache(options.work)
        if options.command == "train":
            train(jobs, configs, options.models, from_scratch=options.from_scratch)
        else:
            evaluate(jobs, configs, options.models, options.seed)
    except (OSError, ValueError) as error:
        print(f"Cannot {options.command} the models: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("Interrupted. Run the same command to resume.", file=sys.stderr)
        return _INTERRUPTED
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
