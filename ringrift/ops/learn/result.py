"""Read and describe what a stopped run has reached."""

from dataclasses import dataclass

from ringrift.base.format import format_duration, plural
from ringrift.cluster.state.models import Model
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
    """A run's usage and models. `best` is the champion or, if there is none, the newest model."""

    config: str
    games: int
    cpu_seconds: float
    best: RunModel | None
    newest: RunModel | None
    has_champion: bool


def read_result(directory: RunDirectory, record: RunRecord) -> RunResult:
    """Read the Raft log of a run whose node has run."""
    state = inspect_log(NodePaths(directory.path)).state

    def describe(model: Model | None) -> RunModel | None:
        if model is None:
            return None
        path = str(directory.get_model_path(model.sha256))
        return RunModel(model.generation, model.sha256, path, model.training is not None)

    row = state.configs.rows.get(record.config)
    champion = describe(None if row is None else state.models.rows.get(row.champion or ""))
    newest = describe(next(state.models.newest_first(record.config), None))
    games = state.shards.totals_for(record.config).games
    return RunResult(
        record.config, games, record.cpu_s, champion or newest, newest, champion is not None
    )


def format_result(result: RunResult) -> list[str]:
    """Return the lines that end a run. The last one names the best model."""
    lines = [
        f"{plural(result.games, 'game')} in {format_duration(result.cpu_seconds)} of CPU time."
    ]
    best = result.best
    newest = result.newest
    if best is None or newest is None:
        return [*lines, "No model was trained yet. Repeat the command to continue."]
    if newest != best:
        lines.append(f"Newest model (generation {newest.generation}, not promoted): {newest.path}")
    role = "the champion" if result.has_champion else "the newest; none was promoted yet"
    if not best.is_trained:
        role = "the starting model, which no other has beaten yet"
    return [*lines, f"Best model (generation {best.generation}, {role}): {best.path}"]
