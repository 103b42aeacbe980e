"""Each part of the kernels is compiled by one process, and a waiting one can be stopped."""

import errno
import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from replacing import ObjectPatcher

import ringrift
from ringrift.engine import jit
from ringrift.train.base.context import JobContext
from ringrift.train.runner import precompile
from ringrift.wire.job import JobLine, Progress


@pytest.fixture
def place(tmp_path: Path, instead: ObjectPatcher) -> Path:
    instead(precompile.cache_root, lambda: tmp_path / "cache")
    instead(precompile.marker_path, lambda part: tmp_path / "cache" / f"compiled-{part}")
    return tmp_path / "cache"


def world_of(lines: list[JobLine], stops: list[bool]) -> JobContext:
    return JobContext(lambda: 0.0, lines.append, lambda: bool(stops) and stops.pop(0))


def told(lines: list[JobLine]) -> list[tuple[int, int | None]]:
    return [(line.done, line.total) for line in lines if isinstance(line, Progress)]


def test_the_first_job_compiles_and_the_next_finds_it_done(place: Path) -> None:
    lines: list[JobLine] = []
    precompile.compile_kernels(world_of(lines, []), lambda _: None, precompile.ALL)
    assert told(lines) == [(done, len(precompile.ALL)) for done in range(len(precompile.ALL))]
    lines.clear()
    precompile.compile_kernels(world_of(lines, []), lambda _: None, precompile.ALL)
    assert lines == []


def test_selfplay_begins_before_the_kernels_of_other_work_are_there(place: Path) -> None:
    precompile.compile_kernels(world_of([], []), lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY)
    lines: list[JobLine] = []
    precompile.compile_kernels(world_of(lines, []), lambda _: None, precompile.MATCHES)
    assert told(lines)[0] == (len(precompile.SELFPLAY), len(precompile.MATCHES))
    assert not precompile.is_compiled(precompile.ALL)


def test_a_second_job_compiles_what_is_left_then_waits_and_obeys_a_stop(place: Path) -> None:
    place.mkdir()
    lines: list[JobLine] = []
    waits: list[float] = []
    with (place / "compiled-lists.lock").open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        precompile.compile_kernels(
            world_of(lines, [False] * 4 + [True]), waits.append, precompile.SELFPLAY
        )
    assert precompile.is_compiled(("network", "leaves"))
    assert not any(precompile.is_compiled((part,)) for part in ("lists", "turns", "roots", "games"))
    assert told(lines) == [(done, len(precompile.SELFPLAY)) for done in (0, 1, 2, 2, 2)]
    assert len(waits) == 2


def test_parts_come_after_those_whose_kernels_they_call() -> None:
    """Else two processes would compile the same, and each would take as long as one alone."""
    code = (
        "from ringrift.train import warm; from ringrift.train.search import kernels as k;"
        "t = warm.tables_for(warm._CONFIG); [p.use(t) for p in warm._PARTS.values()];"
        "print(*(len(f.signatures) for f in (k.begin, k.walk, k.encode, k.absorb, k.read_root)))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["1"] * 5


def test_without_locks_each_job_compiles_for_itself(
    place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(descriptor: int, how: int) -> None:
        raise OSError(errno.ENOSYS, "Function not implemented")

    monkeypatch.setattr(fcntl, "flock", unknown)
    precompile.compile_kernels(world_of([], []), lambda _: None, precompile.ALL)
    assert precompile.is_compiled(precompile.ALL)


def test_unwritable_cache_does_not_fail_the_job(place: Path) -> None:
    place.touch()
    precompile.compile_kernels(world_of([], []), lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY)


def test_compilation_finishes_while_the_cache_keeps_being_deleted(place: Path) -> None:
    world = JobContext(
        lambda: 0.0, lambda _: shutil.rmtree(place, ignore_errors=True), lambda: False
    )
    precompile.compile_kernels(world, lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY)


def test_what_came_with_the_wheel_is_not_compiled(place: Path, instead: ObjectPatcher) -> None:
    brought = place.with_name("brought")
    brought.mkdir()
    instead(jit.COMPILED_FOLDER, brought)
    assert not precompile.is_compiled(precompile.SELFPLAY)
    for part in precompile.SELFPLAY:
        (brought / precompile.marker_path(part).name).touch()
    lines: list[JobLine] = []
    precompile.compile_kernels(world_of(lines, []), lambda _: None, precompile.SELFPLAY)
    assert precompile.is_compiled(precompile.SELFPLAY) and not lines


def test_another_checkout_of_the_same_sources_shares_what_is_compiled(tmp_path):
    copy = tmp_path / "ringrift"
    shutil.copytree(
        Path(ringrift.__file__).parent, copy, ignore=shutil.ignore_patterns("__pycache__")
    )
    code = "from ringrift.train import warm; print(warm.marker('rules'))"
    env = {**os.environ, "PYTHONPATH": str(tmp_path), "NUMBA_DISABLE_JIT": "1"}  # to ask is enough
    command = [sys.executable, "-c", code]  # which looks for modules in its own folder first
    done = subprocess.run(
        command, env=env, cwd=tmp_path, capture_output=True, text=True, check=True
    )
    assert Path(done.stdout.strip()) == precompile.marker_path("rules")
