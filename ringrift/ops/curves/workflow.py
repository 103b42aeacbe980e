"""Find runs, read their models and shards, and keep their TensorBoard runs current."""

import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from ringrift.base.errors import UserError, as_user_error
from ringrift.base.extras import require_extra
from ringrift.base.format import plural
from ringrift.base.writing import create_directory
from ringrift.ops import Reporter
from ringrift.ops.curves.event_files import RunWriter
from ringrift.ops.curves.series import Series, build_series
from ringrift.registry.errors import ModelError
from ringrift.registry.games import select_games
from ringrift.registry.registry import ModelRegistry
from ringrift.settings.directory import NodePaths
from ringrift.wire.files import ShardQuery
from ringrift.wire.views import ModelQuery

POLL_INTERVAL_S: Final = 15.0
_MAX_DEPTH: Final = 3
"""A directory of experiments has its runs at EXPERIMENT/ARM/SEED."""

Sources = Mapping[str, Callable[[], ModelRegistry]]
"""A function that opens each node, by its name in TensorBoard."""


def find_runs(paths: Sequence[Path]) -> dict[str, Path]:
    """Return the data directories in or below `paths`, each under a unique name.

    Raises:
        UserError: A path has none.
    """
    absolute = [Path(os.path.normpath(path.absolute())) for path in paths]
    root = os.path.commonpath([path.parent for path in absolute])
    runs: dict[str, Path] = {}
    for given, path in zip(paths, absolute, strict=True):
        found = list(_search(path, _MAX_DEPTH))
        if not found:
            reason = "holds no run, experiment or node" if path.is_dir() else "is not a directory"
            raise UserError(f"{given} {reason}. Pass the --out of `learn` or `experiment`")
        runs |= {str(each.relative_to(root)): each for each in found}
    return runs


def _search(directory: Path, depth: int) -> Iterator[Path]:
    if os.access(NodePaths(directory).identity, os.F_OK):
        yield directory
    elif depth and directory.is_dir():
        with as_user_error(OSError):
            children = sorted(directory.iterdir())
        for child in children:
            yield from _search(child, depth - 1)


def write_curves(
    list_sources: Callable[[], Sources], out: Path, reporter: Reporter, *, follow: bool
) -> dict[str, int]:
    """Write each node's curves to `out`/NAME, and return the number of points of each run.

    With `follow`, repeat that until interrupted. New runs are then added, and a node that cannot be
    read is tried again.
    """
    require_extra("tensorboard", "tensorboard")
    writers: dict[str, RunWriter] = {}
    failing: set[str] = set()
    with ExitStack() as stack:
        while True:
            for name, open_registry in list_sources().items():
                try:
                    with open_registry() as registry:
                        series = _read_series(registry)
                except ModelError as error:
                    if not follow or not writers:
                        raise
                    if name not in failing:
                        reporter.warn(f"Cannot read {name}; retrying. {error}")
                    failing.add(name)
                    continue
                failing.discard(name)
                with as_user_error(OSError, option="--out"):
                    is_new = name not in writers
                    if is_new:
                        create_directory(out / name)
                        writers[name] = stack.enter_context(closing(RunWriter(out / name)))
                    writers[name].write(series)
                if is_new:
                    reporter.info(f"{out / name}: {plural(writers[name].points, 'point')}")
            if not follow:
                return {name: writer.points for name, writer in writers.items()}
            time.sleep(POLL_INTERVAL_S)


def _read_series(registry: ModelRegistry) -> Series:
    """Tags start with the game configuration, so runs overlay only where that makes sense."""
    models = registry.list_models(ModelQuery(details=False)).models
    shards = [each.shard for each in reversed(select_games(registry, None, None, None))]
    totals = registry.list_shards(ShardQuery()).games
    series: Series = {}
    for config in sorted({each.config for each in (*models, *shards)}):
        own = [shard for shard in shards if shard.config == config]
        games = totals.get(config) or sum(shard.games for shard in own)
        found = build_series([model for model in models if model.config == config], own, games)
        series |= {f"{config} {tag}": points for tag, points in found.items()}
    return series
