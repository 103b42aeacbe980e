"""Sharing kernel compilation among jobs."""

import errno
import fcntl
import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import pytest

import ringrift
from ringrift.builtin import get_model_path
from ringrift.engine.compiler import jit
from ringrift.train.base.context import JobContext
from ringrift.train.runner import precompile
from ringrift.wire.job import JobLine, Progress, SelfplayJob, TrainingJob, Weights
from tests.support.replacing import ObjectPatcher


@pytest.fixture
def cache(tmp_path: Path, instead: ObjectPatcher) -> Path:
    instead(precompile.cache_root, lambda: tmp_path / "cache")
    instead(precompile.marker_path, lambda part: tmp_path / "cache" / f"compiled-{part}")
    return tmp_path / "cache"


def make_context(lines: list[JobLine], stops: list[bool]) -> JobContext:
    return JobContext(lambda: 0.0, lines.append, lambda: bool(stops) and stops.pop(0))


def progress_counts(lines: list[JobLine]) -> list[tuple[int, int | None]]:
    return [(line.done, line.total) for line in lines if isinstance(line, Progress)]


@pytest.mark.extended
def test_only_first_job_compiles_kernels(cache: Path) -> None:
    lines: list[JobLine] = []
    precompile.compile_kernels(make_context(lines, []), lambda _: None, precompile.ALL)
    assert progress_counts(lines) == [
        (done, len(precompile.ALL)) for done in range(len(precompile.ALL))
    ]
    lines.clear()
    precompile.compile_kernels(make_context(lines, []), lambda _: None, precompile.ALL)
    assert lines == []


@pytest.mark.extended
def test_selfplay_compiles_only_its_own_kernels(cache: Path) -> None:
    precompile.compile_kernels(make_context([], []), lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY)
    lines: list[JobLine] = []
    precompile.compile_kernels(make_context(lines, []), lambda _: None, precompile.MATCHES)
    assert progress_counts(lines)[0] == (len(precompile.SELFPLAY), len(precompile.MATCHES))
    assert not precompile.is_compiled(precompile.ALL)


def test_job_compiles_unlocked_groups_then_waits_until_stopped(cache: Path) -> None:
    cache.mkdir()
    lines: list[JobLine] = []
    waits: list[float] = []
    with (cache / "compiled-lists.lock").open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        precompile.compile_kernels(
            make_context(lines, [False] * 5 + [True]), waits.append, precompile.SELFPLAY
        )
    assert precompile.is_compiled(("planes", "network", "leaves"))
    assert not any(precompile.is_compiled((part,)) for part in ("lists", "turns", "roots", "games"))
    counts = (0, 1, 2, 3, 3, 3)
    assert progress_counts(lines) == [(done, len(precompile.SELFPLAY)) for done in counts]
    assert len(waits) == 2


@pytest.mark.parametrize("config", ["hex8_2p", "square19_2p"])
def test_required_groups_include_their_dependencies(config: str) -> None:
    scout = Weights("0" * 64, str(get_model_path(config)))
    common = {"config": config, "run_id": "0" * 32, "out_dir": ""}
    for job in (
        SelfplayJob(games=1, **common),
        SelfplayJob(games=1, weights=scout, **common),
        TrainingJob(shards=(), new_rows=1, **common),
    ):
        groups = set(precompile.required_kernels(job))
        assert all(groups.issuperset(precompile._PARTS[group].after) for group in groups)


def test_job_that_finishes_the_required_groups_starts_at_once(cache: Path) -> None:
    context = make_context([], [])
    precompile.compile_kernels(context, lambda _: None, ("lists",), upcoming=("choices",))
    assert not precompile.is_compiled(("choices",))


def test_waiting_job_compiles_upcoming_groups(cache: Path) -> None:
    cache.mkdir()
    waits: list[bool] = []

    def finish_elsewhere(_seconds: float) -> None:
        waits.append(precompile.is_compiled(("network",)))
        (cache / "compiled-lists").touch()

    with (cache / "compiled-lists.lock").open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        upcoming = ("network", "choices")  # "choices" depends on "lists"
        precompile.compile_kernels(make_context([], []), finish_elsewhere, ("lists",), upcoming)
    assert waits == [True]
    assert precompile.is_compiled(upcoming)


def test_progress_advances_while_a_group_is_being_compiled(
    cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(precompile, "PROGRESS_INTERVAL_S", 0.01)
    folder = cache / "digest" / "kernels"
    folder.mkdir(parents=True)
    (folder / "earlier.1.nbc").touch()
    lines: list[Progress] = []
    advanced = threading.Event()

    def emit(line: JobLine) -> None:
        assert isinstance(line, Progress)
        lines.append(line)
        if line.metrics:
            advanced.set()

    def compile_elsewhere(seconds: float) -> None:
        (folder / "new.1.nbc").touch()
        assert advanced.wait(30)

    with (cache / "compiled-lists.lock").open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        context = JobContext(lambda: 0.0, emit, advanced.is_set)
        precompile.compile_kernels(context, compile_elsewhere, ("lists",))
    assert [(line.done, line.metrics) for line in lines[:2]] == [(0, {}), (0, {"kernels": 1})]


@pytest.mark.extended
def test_search_kernels_are_specialized_once() -> None:
    """A second signature would mean that the kernel is compiled twice."""
    code = (
        "from ringrift.train.runner import precompile as p;"
        "from ringrift.train.search import kernels as k; p.load_kernels();"
        "used = (k.begin, k.select_leaves, k.encode, k.apply_evaluations, k.read_root);"
        "print(*(len(f.signatures) for f in used))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["1"] * 5


@pytest.mark.extended
def test_compilation_works_without_file_locks(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def unsupported(descriptor: int, how: int) -> None:
        raise OSError(errno.ENOSYS, "Function not implemented")

    monkeypatch.setattr(fcntl, "flock", unsupported)
    precompile.compile_kernels(make_context([], []), lambda _: None, precompile.ALL)
    assert precompile.is_compiled(precompile.ALL)


def test_unwritable_cache_does_not_fail_the_job(cache: Path) -> None:
    cache.touch()
    precompile.compile_kernels(make_context([], []), lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY)


def test_compilation_finishes_while_the_cache_keeps_being_deleted(cache: Path) -> None:
    context = JobContext(
        lambda: 0.0, lambda _: shutil.rmtree(cache, ignore_errors=True), lambda: False
    )
    precompile.compile_kernels(context, lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY)


def test_kernels_shipped_in_wheel_are_not_recompiled(cache: Path, instead: ObjectPatcher) -> None:
    bundled = cache.with_name("bundled")
    bundled.mkdir()
    instead(jit.COMPILED_FOLDER, bundled)
    assert not precompile.is_compiled(precompile.SELFPLAY)
    for part in precompile.SELFPLAY:
        (bundled / precompile.marker_path(part).name).touch()
    lines: list[JobLine] = []
    precompile.compile_kernels(make_context(lines, []), lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY) and not lines


@pytest.mark.extended
def test_identical_checkouts_share_the_cache(tmp_path):
    copy = tmp_path / "ringrift"
    shutil.copytree(
        Path(ringrift.__file__).parent, copy, ignore=shutil.ignore_patterns("__pycache__")
    )
    code = "from ringrift.train.runner.precompile import marker_path; print(marker_path('rules'))"
    env = {**os.environ, "PYTHONPATH": str(tmp_path), "NUMBA_DISABLE_JIT": "1"}
    command = [sys.executable, "-c", code]  # -c imports from the working directory first
    done = subprocess.run(
        command, env=env, cwd=tmp_path, capture_output=True, text=True, check=True
    )
    assert Path(done.stdout.strip()) == precompile.marker_path("rules")
