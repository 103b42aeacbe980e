"""Read and describe what a stopped run has reached."""

from dataclasses import dataclass

from ringrift.base.format import format_duration, plural
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.ops.learn.directory import RunDirectory, RunRecord
from ringrift.settings.directory import NodePaths


@dataclass(frozen=True, slots=True)
class RunModel:
    """A model of a run. `is_trained` is False for the model that the run started from."""

    generation: int
    sha256: str
    path: str
    is_trained: bool


@dataclass(frozen=True, slots=True)
class RunResult:
    """A run's usage and models. `best` is the champion or the newest model."""

    config: str
    games: int
    cpu_seconds: float
    best: RunModel | None
    newest: RunModel | None
    champion: RunModel | None


def read_result(directory: RunDirectory, record: RunRecord) -> RunResult:
    """Read the Raft log of a run whose node has run."""
    return build_result(inspect_log(NodePaths(directory.path)).state, directory, record)


def build_result(state: ClusterState, directory: RunDirectory, record: RunRecord) -> RunResult:
    """Describe a run's state."""

    def describe(model: Model | None) -> RunModel | None:
        if model is None:
            return None
        path = str(directory.get_model_path(model.sha256))
        return RunModel(model.generation, model.sha256, path, model.training is not None)

    row = state.configs.rows.get(record.config)
    champion = describe(None if row is None else state.models.rows.get(row.champion or ""))
    newest = describe(next(state.models.newest_first(record.config), None))
    games = state.shards.totals_for(record.config).games
    best = newest if champion is None or _is_improving(state, record.config) else champion
    return RunResult(record.config, games, record.cpu_s, best, newest, champion)


def _is_improving(state: ClusterState, config: str) -> bool:
    """Return whether a model of this run won the latest test.

    The untested models are then likely to be stronger still. Tests are spaced, so a young run's
    champion can trail its newest model by 150 Elo.
    """
    for model in state.models.newest_first(config):
        if model.verdict is not None and model.verdict.decision != "undecided":
            return model.verdict.decision == "promoted" and model.training is not None
    return False


def format_result(result: RunResult) -> list[str]:
    """Return the lines that end a run. The last one names the best model."""
    lines = [
        f"{plural(result.games, 'game')} in {format_duration(result.cpu_seconds)} of CPU time."
    ]
    best = result.best
    newest = result.newest
    champion = result.champion
    if best is None or newest is None:
        return [*lines, "No model was trained yet. Repeat the command to continue."]
    if newest != best:
        lines.append(f"Newest model (generation {newest.generation}, not promoted): {newest.path}")
    if not best.is_trained:
        role = "the starting model, which no other has beaten yet"
    elif champion is None:
        role = "the newest; none was promoted yet"
    elif champion == best:
        role = "the champion"
    else:
        lines.append(f"Champion (generation {champion.generation}): {champion.path}")
        role = "untested, but the run was still improving"
    return [*lines, f"Best model (generation {best.generation}, {role}): {best.path}"]
