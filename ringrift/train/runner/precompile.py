"""Compiles the kernels that jobs use, once a machine, in as many processes as have begun a job.

Compiling takes a minute or two of a core. Each job on a new machine therefore takes a part that
nobody else compiles, behind a lock, until all that it needs are there, and tells how far they are;
every later job finds machine code on the disk. Selfplay needs least: games begin before the kernels
of baselines and fits are there.
"""

import fcntl
import hashlib
import os
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.baselines import BASELINES, RANDOM_NAME
from ringrift.engine.config import Config
from ringrift.engine.jit import COMPILER, ENGINE_FOLDER, cache_root, cache_roots, sources_digest
from ringrift.engine.kernel_cache import warn_unwritable
from ringrift.engine.kernels import (
    choose,
    has_real_action,
    list_choices,
    new_scratch,
    settle,
    write_planes,
)
from ringrift.engine.kernels.encoding import (
    AugmentedBatch,
    new_augmentation_scratch,
    write_augmented_batch,
    write_batch,
)
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.kernels.territory import list_regions
from ringrift.engine.moves import PLACE, encode
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import Tables, new_state, tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.base.header import has_lookahead
from ringrift.train.data.replay import Replayer
from ringrift.train.data.shards import GameRecord
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.games.match import play_match
from ringrift.train.games.player import baseline
from ringrift.train.network import initial_network
from ringrift.train.network.folding import fold_batch_norm
from ringrift.train.network.fused import FusedNetwork
from ringrift.train.search import kernels
from ringrift.train.search.kernels import build_leaf_symmetries
from ringrift.train.search.search import Budget
from ringrift.train.search.tree import new_forest, new_search_scratch
from ringrift.wire.job import COMPILING, EvaluationJob, JobSpec, Progress, SelfplayJob

# One specialisation serves every board, so the smallest game compiles all there is. `tiny` plays
# the first games and `scout` the others; a network of another width may need a tile of its own.
_CONFIG = Config("hex8", 2)
_WAIT_S = 0.5

_in_memory: set[Path] = set()
"""Markers of the parts that this process has loaded. They stay usable if the cache is lost."""


def marker_path(part: str = "rows") -> Path:
    """The file that says that a part, by default the last, is compiled on this machine."""
    train = Path(__file__).parents[1]
    sources = sources_digest(ENGINE_FOLDER, train / "search", train / "network")
    digest = hashlib.sha256(f"{sources} {COMPILER}".encode()).hexdigest()
    return cache_root() / f"compiled-{digest[:16]}-{part}"


def is_compiled(parts: Collection[str]) -> bool:
    """Return whether all `parts` are in memory, in the cache or included in the wheel."""
    read_only = cache_roots()[1:]
    return all(
        path in _in_memory
        or any(os.access(root / path.name, os.F_OK) for root in (path.parent, *read_only))
        for path in map(marker_path, parts)
    )


def compile_kernels(
    world: JobContext, wait: Callable[[float], None], parts: Collection[str] | None = None
) -> None:
    """Return when these parts, or all, are compiled, by this process and others that need them.

    Asked to stop, it returns after the part that it is at; the job then stops by itself.
    """
    parts = ALL if parts is None else parts
    while missing := [part for part in parts if not is_compiled((part,))]:
        done = len(parts) - len(missing)
        world.emit(Progress(done=done, total=len(parts), unit=COMPILING, rate=None))
        if world.stopping():
            return
        if not any(_compile(part) for part in missing if is_compiled(_PARTS[part].after)):
            wait(_WAIT_S)


def load_kernels() -> None:
    """Use every kernel once, so that this process has their machine code."""
    for name in _PARTS:
        _load(name)


def _load(name: str) -> None:
    _PARTS[name].use(tables_for(_CONFIG))
    _in_memory.add(marker_path(name))


def _compile(name: str) -> bool:
    """Compile a part. Return False if another process is compiling it or has just finished."""
    path = marker_path(name)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.with_suffix(".lock").open("w") as lock:
            if not _locked(lock.fileno()) or path.exists():
                return False
            _load(name)
            path.touch()
    except OSError as error:
        if not isinstance(error, FileNotFoundError):  # a deleted cache is simply created again
            warn_unwritable(path.parent, error)
        _load(name)
    return True


def _locked(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    except OSError:
        return True  # a file system without locks: compiling twice is slow, and nothing worse
    return True


class UniformEvaluator:
    """An evaluator that knows nothing: enough to walk through every kernel of the search."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Flat logits and even values."""
        players = self._tables.players
        logits = np.zeros((len(planes), self._tables.actions), dtype=np.float32)
        return logits, np.full((len(planes), players), 1 / players, dtype=np.float32)


def _lists(t: Tables) -> None:
    row, scratch = new_state(t), new_scratch(t)
    has_real_action(t, row, 0, scratch.moves)
    list_regions(t, row, scratch.moves, scratch, 1)


def _choices(t: Tables) -> None:
    scratch = new_scratch(t)
    list_choices(t, new_state(t), scratch.moves, scratch)


def _moves(t: Tables) -> None:
    choose(t, new_state(t), encode(PLACE, 0, 1), new_scratch(t))


def _turns(t: Tables) -> None:
    scratch = new_scratch(t)
    settle(t, new_state(t), scratch.moves, scratch.log, scratch)


def _network(t: Tables, preset: str = "tiny") -> None:
    planes = np.zeros((1, t.planes, t.height, t.width), dtype=np.float32)
    write_planes(t, new_state(t), planes[0], new_scratch(t))
    FusedNetwork(fold_batch_norm(initial_network(_CONFIG, 0, preset)))(torch.as_tensor(planes))


class _Search:
    """What the steps of a search are handed, for no leaves at all."""

    def __init__(self, t: Tables) -> None:
        self.forest = new_forest(t, slots=1, simulations=2, c_scale=1.0)
        self.work = new_search_scratch(t, 2)


def _descent(t: Tables) -> None:
    search = _Search(t)
    kernels.select_leaves(search.forest, t, search.work, 0, 0)


def _roots(t: Tables) -> None:
    search = _Search(t)
    kernels.begin(search.forest, t, search.work, 0, new_state(t), 2, False, True, seed_rng(0))


def _leaves(t: Tables) -> None:
    search, images, slots = (
        _Search(t),
        build_leaf_symmetries(t, symmetric=True),
        np.zeros(0, dtype=np.int64),
    )
    planes = np.zeros((0, t.planes, t.height, t.width), dtype=np.float32)
    logits, values = (np.zeros((0, n), dtype=np.float32) for n in (t.actions, t.players))
    kernels.encode(search.forest, t, images, search.work, slots, planes, 0, 0)
    kernels.list_legal_logit_indices(search.forest, t, images, search.work, slots, slots)
    kernels.apply_evaluations(search.forest, t, images, search.work, slots, logits, values, 0, 0)


def _games(t: Tables) -> list[GameRecord]:
    budget = Budget(simulations=2, considered=2)
    budgets = Budgets(full=budget, cheap=budget, full_fraction=0.5)
    play = GameBatch(
        t,
        UniformEvaluator(t),
        budgets,
        ExplorationSettings(),
        run_id="0" * 32,
        source="uniform",
        games=1,
        slots=1,
    )
    games: list[GameRecord] = []
    while not play.is_finished:
        games.extend(play.step())
    return games


def _baselines(t: Tables) -> None:
    for name in BASELINES:
        play_match(
            t,
            baseline(name, t),
            baseline(RANDOM_NAME, t),
            seed=0,
            openings=1,
            stopping=lambda: False,
            progress=lambda done, decisions: None,
        )


def _rows(t: Tables) -> None:
    for game in _games(t):
        Replayer(t).decisions(game, swap=False)
    images = AugmentedBatch(
        np.zeros((1, t.planes, t.height, t.width), dtype=np.float32),
        np.zeros((1, t.max_moves), dtype=np.int32),
        np.zeros(1, dtype=np.int32),
    )
    start, scratch = new_state(t), new_scratch(t)
    write_batch(t, start[None], images.planes, scratch)
    listed, symmetry = np.ones(1, dtype=np.bool_), np.zeros(1, dtype=np.int64)
    symmetries, work = symmetries_for(_CONFIG), new_augmentation_scratch(t)
    write_augmented_batch(t, symmetries, start[None], listed, symmetry, images, work, scratch)


@dataclass(frozen=True, slots=True)
class _Part:
    """Kernels that are compiled by using them once, `after` those that they call."""

    use: Callable[[Tables], object]
    after: tuple[str, ...] = ()


# What takes longest, with all that waits for it, comes first.
_PARTS = {
    "lists": _Part(_lists),
    "moves": _Part(_moves, ("lists",)),
    "choices": _Part(_choices, ("lists",)),
    "turns": _Part(_turns, ("choices", "moves")),
    "descent": _Part(_descent, ("turns",)),
    "network": _Part(_network),
    "roots": _Part(_roots, ("turns",)),
    "leaves": _Part(_leaves, ("network",)),
    "games": _Part(_games, ("descent", "leaves", "roots")),
    "outlook": _Part(partial(_network, preset="scout"), ("network",)),
    "baselines": _Part(_baselines, ("turns",)),
    "rows": _Part(_rows, ("games",)),
}
ALL = tuple(_PARTS)
MATCHES = tuple(part for part in ALL if part != "rows")
SELFPLAY = tuple(part for part in MATCHES if part not in ("baselines", "outlook"))
"""What the first games need."""


def required_kernels(spec: JobSpec) -> tuple[str, ...]:
    """The parts that a job uses; a teacher is a baseline, as in matches."""
    match spec:
        case SelfplayJob(teacher=None, weights=weights):
            looks = weights is not None and has_lookahead(Path(weights.path))
            return (*SELFPLAY, "outlook") if looks else SELFPLAY
        case SelfplayJob() | EvaluationJob():
            return MATCHES
        case _:
            return ALL


if __name__ == "__main__":  # `make wheel`
    compile_kernels(JobContext(time.monotonic, lambda _line: None, lambda: False), time.sleep, ALL)
