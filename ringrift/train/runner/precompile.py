"""Compile kernels once per machine, sharing the work among concurrent jobs.

Compilation takes one or two CPU minutes. Kernels are divided into groups (`parts`). Each job locks
and compiles missing groups until it has all that it needs, and later jobs load them from the disk
cache. Self-play needs the fewest groups, so one job can start playing while the others compile the
groups for training and evaluation.
"""

import fcntl
import gc
import hashlib
import os
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.baselines import BASELINES, RANDOM_NAME
from ringrift.engine.compiler.bitboards import is_wide
from ringrift.engine.compiler.jit import (
    COMPILER,
    ENGINE_FOLDER,
    KERNEL_PACKAGES,
    cache_root,
    cache_roots,
    sources_digest,
)
from ringrift.engine.compiler.kernel_cache import warn_unwritable
from ringrift.engine.config import Config
from ringrift.engine.kernels import (
    choose,
    has_real_action,
    list_choices,
    new_scratch,
    settle,
    write_planes,
)
from ringrift.engine.kernels.encoding import (
    write_batch,
)
from ringrift.engine.kernels.territory import list_regions
from ringrift.engine.moves import PLACE, encode
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import Tables, new_state, tables_for
from ringrift.train.base.context import PROGRESS_INTERVAL_S, JobContext
from ringrift.train.base.header import has_lookahead
from ringrift.train.cpu.flat_state import flatten_state
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.fused import FusedNetwork
from ringrift.train.cpu.fused_training import FusedTraining
from ringrift.train.data.batches import Batch, BatchBuilder, PolicyTargets
from ringrift.train.data.dataset import build_dataset
from ringrift.train.data.kernels.records import decode_records
from ringrift.train.data.sample_cache import SampleBuffer, encode_export
from ringrift.train.data.shards import GameRecord, ShardHeader
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.games.match import play_match
from ringrift.train.games.player import baseline
from ringrift.train.inference.kernels.simulations import create_loop
from ringrift.train.lookahead.features import (
    compute_features,
    new_lookahead_scratch,
    write_placement_wins,
)
from ringrift.train.network import initial_network
from ringrift.train.search import kernels
from ringrift.train.search.kernels import build_leaf_symmetries
from ringrift.train.search.search import Budget
from ringrift.train.search.tree import WIN_SHARE, new_forest, new_search_scratch
from ringrift.train.training.fused_losses import compute_fused_losses
from ringrift.train.training.learner import WEIGHTS
from ringrift.wire.check import STORED_STAGES
from ringrift.wire.job import (
    COMPILING,
    CheckJob,
    EvaluationJob,
    JobSpec,
    Progress,
    SelfplayJob,
    TrainingJob,
)

# Only the lookahead kernels depend on the board, so the smallest game compiles all others. The
# `tiny` and `scout` presets cover the defaults; other network widths may need an extra tile kernel.
_CONFIG, _LARGE_CONFIG = Config("hex8", 2), Config("square19", 2)
_POLL_INTERVAL_S = 0.5

_in_memory: set[Path] = set()
"""Marker paths of the loaded kernel groups, which stay usable even if the disk cache is lost."""


def marker_path(part: str = "rows") -> Path:
    """Return the file that marks a kernel group (by default the last) as compiled."""
    sources = sources_digest(ENGINE_FOLDER, *KERNEL_PACKAGES)
    digest = hashlib.sha256(f"{sources} {COMPILER}".encode()).hexdigest()
    return cache_root() / f"compiled-{digest[:16]}-{part}"


def is_compiled(parts: Collection[str]) -> bool:
    """Return whether all given kernel groups are loaded, cached or included in the wheel."""
    read_only = cache_roots()[1:]
    return all(
        path in _in_memory
        or any(os.access(root / path.name, os.F_OK) for root in (path.parent, *read_only))
        for path in map(marker_path, parts)
    )


def compile_kernels(
    context: JobContext,
    wait: Callable[[float], None],
    parts: Collection[str] | None = None,
    upcoming: Collection[str] = (),
) -> None:
    """Compile kernel groups, waiting for those that another process is compiling.

    Args:
        context: The job's context. If the job is stopped, this returns after the current group.
        wait: Sleeps for a number of seconds.
        parts: The groups that the job needs. The default is `ALL`.
        upcoming: Groups that later jobs need. This job compiles them instead of waiting, and
            afterwards unless it compiled the last of `parts` itself.
    """
    parts = ALL if parts is None else parts
    if is_compiled(parts):
        return
    with _CompileProgress(context, parts) as progress:
        compiled = False
        while not is_compiled(parts):
            progress.report()
            if context.stopping():
                return
            compiled = _compile_any(parts)
            if not compiled and not _compile_any(upcoming):
                wait(_POLL_INTERVAL_S)
        while not compiled and not context.stopping() and _compile_any(upcoming):
            progress.report()


def _compile_any(parts: Collection[str]) -> bool:
    """Compile the first missing group that is ready and unlocked. Return whether there was one."""
    missing = (part for part in parts if not is_compiled((part,)))
    return any(_compile(part) for part in missing if is_compiled(_PARTS[part].after))


class _CompileProgress:
    """Reports finished groups, and as `kernels` the kernels that any job has cached meanwhile.

    A group can take 20 s, so a thread also reports each time the kernel count rises.
    """

    def __init__(self, context: JobContext, parts: Collection[str]) -> None:
        self._context, self._parts = context, parts
        self._cached_before, self._kernels = _count_cached_kernels(), 0
        self._finished, self._lock = threading.Event(), threading.Lock()
        self._thread = threading.Thread(target=self._watch_cache, daemon=True)

    def __enter__(self) -> _CompileProgress:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._finished.set()
        self._thread.join()

    def report(self) -> None:
        with self._lock:
            done = sum(is_compiled((part,)) for part in self._parts)
            metrics = {"kernels": float(self._kernels)} if self._kernels else {}
            self._context.emit(Progress(done, len(self._parts), COMPILING, None, metrics))

    def _watch_cache(self) -> None:
        while not self._finished.wait(PROGRESS_INTERVAL_S):
            if (kernels := _count_cached_kernels() - self._cached_before) > self._kernels:
                self._kernels = kernels
                self.report()


def _count_cached_kernels() -> int:
    with suppress(OSError):  # The cache may be deleted at any time.
        return sum(1 for _ in cache_root().glob("*/*/*.nbc"))
    return 0


def load_kernels() -> None:
    """Call every kernel of `ALL` once to load its machine code into this process."""
    for name in ALL:
        _load(name)


def _load(name: str) -> None:
    _PARTS[name].use(tables_for(_CONFIG))
    _in_memory.add(marker_path(name))


def _compile(name: str) -> bool:
    """Compile a kernel group. Return False if another process has locked or just compiled it."""
    path = marker_path(name)
    gc.freeze()  # the compiler would spend 5% of its time scanning PyTorch's objects
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.with_suffix(".lock").open("w") as lock:
            if not _try_lock(lock.fileno()) or path.exists():
                return False
            _load(name)
            path.touch()
    except OSError as error:
        if not isinstance(error, FileNotFoundError):  # a deleted cache is simply created again
            warn_unwritable(path.parent, error)
        _load(name)
    finally:
        gc.unfreeze()
    return True


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    except OSError:
        return True  # no lock support; at worst the group is compiled twice
    return True


class UniformEvaluator:
    """A constant evaluator for exercising the search kernels."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Return zero logits and equal utilities."""
        players = self._tables.players
        logits = np.zeros((len(planes), self._tables.actions), dtype=np.float32)
        return logits, np.full((len(planes), players), 1 / players, dtype=np.float32)


def _compile_move_lists(t: Tables) -> None:
    row, scratch = new_state(t), new_scratch(t)
    has_real_action(t, row, 0, scratch.moves)
    list_regions(t, row, scratch.moves, scratch, 1)


def _compile_choices(t: Tables) -> None:
    scratch = new_scratch(t)
    list_choices(t, new_state(t), scratch.moves, scratch)


def _compile_moves(t: Tables) -> None:
    choose(t, new_state(t), encode(PLACE, 0, 1), new_scratch(t))


def _compile_forced_moves(t: Tables) -> None:
    scratch = new_scratch(t)
    settle(t, new_state(t), scratch.moves, scratch.log, scratch)


def _compile_planes(t: Tables) -> None:
    planes = np.zeros((t.planes, t.height, t.width), dtype=np.float32)
    write_planes(t, new_state(t), planes, new_scratch(t))


def _compile_network(t: Tables, preset: str = "tiny") -> None:
    planes = np.zeros((1, t.planes, t.height, t.width), dtype=np.float32)
    network = FusedNetwork(fold_batch_norm(initial_network(_CONFIG, 0, preset)))
    network.evaluate(planes, None, WIN_SHARE)


def _compile_large_lookahead(_small: Tables) -> None:
    t = tables_for(_LARGE_CONFIG)
    scratch = new_lookahead_scratch(_LARGE_CONFIG)
    planes = np.zeros((1, t.planes, t.height, t.width), dtype=np.float32)
    compute_features(scratch, planes[:0])
    write_placement_wins(scratch, planes.reshape(t.planes, -1), 0, 0, np.zeros((2, 0), np.int64))
    _compile_simulation_loop(t, _LARGE_CONFIG)


def _compile_simulation_loop(t: Tables, config: Config = _CONFIG) -> None:
    search = _SearchArguments(t)
    network = FusedNetwork(fold_batch_norm(initial_network(config, 0, "scout")))
    loop = create_loop(network, slots=1)
    assert loop is not None
    loop.run(search.forest, build_leaf_symmetries(t, symmetric=False), search.work, 0)


def _compile_gradients(t: Tables) -> None:
    first = torch.zeros(1, 1, dtype=torch.int64)
    batch = Batch(
        planes=torch.zeros(1, t.planes, t.height, t.width),
        policy=PolicyTargets(first[0], first, first == 0, torch.ones(1, 1), torch.ones(1)),
        wins=torch.zeros(1, t.players),
        ranks=torch.zeros(1, t.players, t.players),
        owner=torch.zeros(1, t.cells, dtype=torch.int64),
        eliminations=torch.zeros(1, t.players),
    )
    network = initial_network(_CONFIG, 0, "scout", owner=True)
    state = flatten_state(network)
    fused = FusedTraining(network, state)
    compute_fused_losses(fused, batch, np.array(WEIGHTS))
    fused.backward(torch.zeros_like(state.parameters))


class _SearchArguments:
    """Minimal arguments for calling the search kernels."""

    def __init__(self, t: Tables) -> None:
        self.forest = new_forest(t, slots=1, simulations=2, c_scale=1.0)
        self.work = new_search_scratch(t, 2)


def _compile_leaf_selection(t: Tables) -> None:
    search = _SearchArguments(t)
    kernels.select_leaves(search.forest, t, search.work, 0, 0)


def _compile_root_setup(t: Tables) -> None:
    search = _SearchArguments(t)
    kernels.begin(search.forest, t, search.work, 0, new_state(t), 2, False, True, seed_rng(0))
    kernels.prepare_reused_root(search.forest, search.work, 0, 0)


def _compile_leaf_evaluation(t: Tables) -> None:
    search, images, slots = (
        _SearchArguments(t),
        build_leaf_symmetries(t, symmetric=True),
        np.zeros(0, dtype=np.int64),
    )
    planes = np.zeros((0, t.planes, t.height, t.width), dtype=np.float32)
    logits, values = (np.zeros((0, n), dtype=np.float32) for n in (t.actions, t.players))
    kernels.encode(search.forest, t, images, search.work, slots, planes, 0, 0)
    kernels.list_legal_logit_indices(search.forest, t, images, search.work, slots, slots)
    kernels.apply_evaluations(search.forest, t, images, search.work, slots, logits, values, 0, 0)


def _play_sample_game(t: Tables) -> list[GameRecord]:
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


def _compile_baselines(t: Tables) -> None:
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


def _compile_sample_encoding(t: Tables) -> None:
    header = ShardHeader(
        config=_CONFIG.name,
        run_id="0" * 32,
        first_game=0,
        games=1,
        source="uniform",
        full_simulations=2,
        full_considered=2,
        cheap_simulations=2,
        cheap_considered=2,
        full_fraction=0.5,
    )
    data = build_dataset(_CONFIG, header, _play_sample_game(t))
    encode_export(data, "", header.source)
    BatchBuilder(data).build(np.arange(data.rows), 0.0)
    words, bounds = np.zeros(0, np.uint16), np.zeros(0, np.int64)
    decode_records(words, bounds, bounds, words, SampleBuffer(_CONFIG, 1, 1).arrays, 0)
    planes = np.zeros((1, t.planes, t.height, t.width), dtype=np.float32)
    write_batch(t, new_state(t)[None], planes, new_scratch(t))


@dataclass(frozen=True, slots=True)
class _KernelGroup:
    """Kernels that are compiled by calling `use`. `after` lists the groups they depend on."""

    use: Callable[[Tables], object]
    after: tuple[str, ...] = ()


# Ordered by longest critical path first.
_PARTS = {
    "lists": _KernelGroup(_compile_move_lists),
    "moves": _KernelGroup(_compile_moves, ("lists",)),
    "choices": _KernelGroup(_compile_choices, ("lists",)),
    "turns": _KernelGroup(_compile_forced_moves, ("choices", "moves")),
    "descent": _KernelGroup(_compile_leaf_selection, ("turns",)),
    "planes": _KernelGroup(_compile_planes),
    "network": _KernelGroup(_compile_network),
    "roots": _KernelGroup(_compile_root_setup, ("turns",)),
    "leaves": _KernelGroup(_compile_leaf_evaluation, ("planes",)),
    "games": _KernelGroup(_play_sample_game, ("descent", "leaves", "roots")),
    "lookahead": _KernelGroup(partial(_compile_network, preset="scout")),
    "baselines": _KernelGroup(_compile_baselines, ("turns",)),
    "rows": _KernelGroup(_compile_sample_encoding, ("games",)),
    "gradients": _KernelGroup(_compile_gradients, ("lookahead",)),
    "simulations": _KernelGroup(_compile_simulation_loop, ("games", "lookahead")),
    "large": _KernelGroup(_compile_large_lookahead, ("simulations",)),
}
ON_DEMAND = ("gradients", "large")
"""Groups for training and the large boards, which load only where they are needed."""
ALL = tuple(part for part in _PARTS if part not in ON_DEMAND)
MATCHES = tuple(part for part in ALL if part != "rows")
_LOOKAHEAD = ("lookahead", "simulations")
SELFPLAY = tuple(part for part in MATCHES if part not in ("baselines", *_LOOKAHEAD))
"""The kernel groups needed for the first self-play games."""
_LOOKAHEAD_SELFPLAY = (*(part for part in SELFPLAY if part != "network"), *_LOOKAHEAD)
"""Self-play with `scout` does not wait for the kernels of `tiny`."""
_TRAINING = (*SELFPLAY, "lookahead", "gradients", "rows")


def required_kernels(spec: JobSpec) -> tuple[str, ...]:
    """Return the kernel groups that a job needs. Warm starts use the baseline kernels."""
    large = _list_board_kernels(spec.config)
    match spec:
        case SelfplayJob(teacher=None, weights=weights):
            uses_lookahead = weights is not None and has_lookahead(Path(weights.path))
            return (*_LOOKAHEAD_SELFPLAY, *large) if uses_lookahead else SELFPLAY
        case SelfplayJob():
            return MATCHES
        case EvaluationJob():
            return (*MATCHES, *large)
        case TrainingJob():
            return (*_TRAINING, "simulations", *large) if large else _TRAINING
        case _:
            return ALL


def _list_board_kernels(config: str) -> tuple[str, ...]:
    return ("large",) if is_wide(tables_for(Config.parse(config))) else ()


def list_check_kernels(spec: CheckJob) -> tuple[str, ...]:
    """Return the kernel groups that the stages of a check need."""
    if "variants" in spec.stages:
        return (*ALL, "gradients", "large")
    if spec.workload:
        return (*MATCHES, *_list_board_kernels(spec.workload.selfplay.config))
    plays = any(stage in (*STORED_STAGES, "server") for stage in spec.stages)
    trains = "training_job" in spec.stages
    return tuple(dict.fromkeys((*(MATCHES if plays else ()), *(_TRAINING if trains else ()))))


def upcoming_kernels(spec: JobSpec) -> tuple[str, ...]:
    """Return the kernel groups that a node will need after a job, in that order."""
    match spec:
        case SelfplayJob(ongoing=True):
            return (*_TRAINING, "simulations", "baselines")
        case TrainingJob():
            return ("simulations", "baselines")
        case _:
            return ()


if __name__ == "__main__":  # `make wheel`
    _context = JobContext(time.monotonic, lambda _line: None, lambda: False)
    compile_kernels(_context, time.sleep, (*ALL, *ON_DEMAND))
