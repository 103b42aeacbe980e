"""Check the kernel cache, and replay the golden games. Both checks share one subprocess."""

import os
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import msgspec

from ringrift.base.caches import CacheError, build_cache_environment
from ringrift.base.format import plural
from ringrift.doctor.check import (
    Finding,
    ScriptError,
    failed,
    format_list,
    ok,
    run_script,
    skipped,
    warning,
)
from ringrift.engine.compiler.kernel_cache import discard_file
from ringrift.settings.directory import NodePaths
from ringrift.wire.decoding import convert

GAMES_TIMEOUT_S = 420.0  # compiling every kernel takes about two minutes, more on a busy machine
COMPILE_TIMEOUT_S = 1800.0

COMPILING_CHECKS = ("answers", "gpu", "golden-games")
"""The checks that compile the kernels that they need."""

# Nine short games from the public corpus, covering all boards, 2-4 players, rare moves and endings.
GOLDEN = Path(__file__).with_name("golden.jsonl")

# The games are not replayed from a damaged cache, because that would repair it without `--fix`.
PROBE_SCRIPT = """
import gc, json, pathlib, sys, time
from ringrift.engine.compiler.jit import cache_root
from ringrift.engine.verify import verify_file
from ringrift.train.runner.kernel_status import GROUPS, list_damaged_files, list_missing_groups
result = {"cache": str(cache_root()), "groups": len(GROUPS), "missing": list_missing_groups(),
          "damaged": [str(path) for path in list_damaged_files()]}
if not result["damaged"]:
    gc.freeze()
    gc.enable()  # A cold cache compiles here.
    started = time.monotonic()
    report = verify_file(pathlib.Path(sys.argv[1]), lambda report: None)
    result["replay"] = {"games": report.games, "steps": report.steps,
                        "differences": report.differences, "examples": report.examples[:1],
                        "seconds": time.monotonic() - started}
print(json.dumps(result))
"""

MISSING_SCRIPT = """
import json
from ringrift.train.runner.kernel_status import list_missing_groups
print(json.dumps({"missing": list_missing_groups()}))
"""

# Unlike `compile_kernels`, `load_kernels` takes no group locks, so jobs never wait for this
# low-priority process. It also recompiles deleted kernels of groups that are marked as compiled.
COMPILE_SCRIPT = """
import gc, os
gc.enable()
os.nice(10)
from ringrift.train.runner.kernel_status import list_missing_groups, marker_path
from ringrift.train.runner.precompile import load_kernels
load_kernels()
for group in list_missing_groups():
    marker_path(group).touch()
print("{}")
"""


class Replay(msgspec.Struct, frozen=True):
    """The result of replaying the golden games. `examples` describes the first difference."""

    games: int
    steps: int
    differences: int
    examples: tuple[str, ...]
    seconds: float


class EngineReport(msgspec.Struct, frozen=True):
    """The state of the compiled kernels.

    Attributes:
        cache: The writable kernel cache.
        groups: The number of kernel groups.
        missing: The groups that have not been compiled.
        damaged: The paths of damaged cache files.
        replay: The result of the golden games, or None if the cache is damaged.
    """

    cache: str
    groups: int
    missing: tuple[str, ...]
    damaged: tuple[str, ...]
    replay: Replay | None = None


def probe_engine(data: Path, games: Path = GOLDEN) -> EngineReport:
    """Inspect the cache and replay `games`. Raises `ScriptError` or `CacheError`."""
    environment = build_cache_environment(os.environ, NodePaths(data).cache)
    result = run_script(
        PROBE_SCRIPT, str(games), timeout_s=GAMES_TIMEOUT_S, environment=environment
    )
    return convert(result, EngineReport)


def has_missing_kernels(data: Path) -> bool:
    """Return whether the cache is known to be incomplete, without compiling anything."""
    try:
        environment = build_cache_environment(os.environ, NodePaths(data).cache)
        result = run_script(MISSING_SCRIPT, timeout_s=GAMES_TIMEOUT_S, environment=environment)
    except ScriptError, CacheError:
        return False  # The checks report the cause.
    return bool(result["missing"])


def check_golden_games(probe: Callable[[], EngineReport]) -> Finding:
    """Replay the golden games and check their legal moves, states and results."""
    try:
        replay = probe().replay
    except CacheError:
        return skipped("no cache directory is writable")
    except ScriptError as error:
        return failed(
            "the engine kernels failed to run",
            cause=str(error),
            fix="remove ringrift/numba from the cache directory and run `ringrift doctor` again",
        )
    if replay is None:
        return skipped("the kernel cache is damaged")
    value = f"{replay.games} games, {replay.steps} steps in {replay.seconds:.1f} s"
    if replay.differences or not replay.steps:
        return failed(
            f"{value}, {replay.differences} differences",
            cause=replay.examples[0] if replay.examples else "nothing was compared",
            fix="do not train with this installation: reinstall ringrift and report the bug",
        )
    return ok(f"{value}, no differences")


def check_kernel_cache(
    data: Path, probe: Callable[[], EngineReport], *, needs_all: Callable[[], bool], fix: str
) -> Finding:
    """Check that the cached kernels are intact and complete.

    Args:
        data: The data directory, which may hold the cache.
        probe: Returns the state of the kernels.
        needs_all: Returns whether missing kernels are worth compiling in advance.
        fix: The command that performs the repair.
    """
    try:
        report = probe()
    except ScriptError, CacheError:
        return skipped("the engine could not be loaded")
    repair = partial(_rebuild_cache, data, report)
    if report.damaged:
        names = format_list([Path(path).name for path in report.damaged])
        value = f"{plural(len(report.damaged), 'damaged file')} in {report.cache}"
        return warning(value, cause=f"corrupt or incomplete: {names}", fix=fix, repair=repair)
    value = f"{report.groups - len(report.missing)} of {report.groups} kernel groups compiled"
    if report.missing and needs_all():
        cause = "the first jobs will spend up to two minutes compiling"
        return warning(value, cause=cause, fix=fix, repair=repair)
    return ok(f"{value}, no damaged files in {report.cache}")


def _rebuild_cache(data: Path, report: EngineReport) -> Iterator[str]:
    for path in report.damaged:
        discard_file(Path(path))
    if report.damaged:
        yield f"removed {plural(len(report.damaged), 'damaged file')} from {report.cache}"
    environment = build_cache_environment(os.environ, NodePaths(data).cache)
    run_script(COMPILE_SCRIPT, timeout_s=COMPILE_TIMEOUT_S, environment=environment)
    yield f"compiled any missing kernels into {report.cache}"
