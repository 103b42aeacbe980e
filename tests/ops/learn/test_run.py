"""End-to-end runs of `ringrift learn` with fake job processes."""

import errno
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
import trio

from ringrift.builtin import get_model_path
from ringrift.cluster.pipeline.training.training_jobs import compute_required_new_samples
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import TrainingWork
from ringrift.node.data.blobs import BlobStore
from ringrift.node.lifecycle.recovery import RecoveryError, inspect_log
from ringrift.node.raft.log import LogCorruptError
from ringrift.ops.learn.directory import Limits
from ringrift.ops.learn.result import format_result, read_result
from ringrift.ops.learn.runner import LearnError, Runner
from ringrift.ops.learn.start_model import StartModel
from ringrift.settings.directory import NodePaths
from ringrift.train.base.model_export import inspect_model_file
from tests.support.learn import make_request, make_runner
from tests.support.waiting import wait_until

CONFIG = "hex8_2p"
TIMEOUT_S = 240.0
pytestmark = pytest.mark.extended


def child_processes() -> set[psutil.Process]:
    """Return descendant processes, which include those of other tests' session fixtures."""
    return set(psutil.Process().children(recursive=True))


def count_games(state: ClusterState) -> int:
    return state.shards.totals_for(CONFIG).games


async def run(runner: Runner) -> ClusterState:
    with trio.fail_after(TIMEOUT_S):
        await runner.run()
    return inspect_log(NodePaths(runner.directory.path)).state


async def test_run_promotes_a_model_and_names_its_file(tmp_path: Path) -> None:
    runner = make_runner(
        tmp_path, until=lambda state: any(row.champion for row in state.configs.rows.values())
    )
    state = await run(runner)
    result = read_result(runner.directory, runner.record)
    assert result.champion.sha256 == state.configs.rows[CONFIG].champion
    assert Path(result.best.path).is_file()
    assert format_result(result)[-1].endswith(result.best.path)
    assert runner.directory.read().cpu_s > 0


async def test_once_stops_after_one_training_job_and_resumes(tmp_path: Path) -> None:
    first = await run(make_runner(tmp_path, once=True, pace_s=0.1))
    resumed = await run(make_runner(tmp_path, once=True, pace_s=0.1))
    assert 0 < len(first.models.rows) < len(resumed.models.rows)
    assert count_games(resumed) >= count_games(first) > 0


@pytest.mark.parametrize("limits", [Limits(games=1), Limits(cpu_s=0.5)])
async def test_budget_ends_with_training_although_none_is_due(tmp_path: Path, limits) -> None:
    never = {"pipeline.min_new_samples": "9000000", "pipeline.max_new_samples": "9000000"}
    runner = make_runner(tmp_path, limits=limits, request=make_request(assignments=never))
    state = await run(runner)
    assert len(state.models.rows) == 1
    record = runner.directory.read()
    assert record.completed == limits
    assert record.cpu_s >= (limits.cpu_s or 0)


async def test_last_training_job_runs_alone_and_must_finish(tmp_path: Path) -> None:
    never = {"pipeline.min_new_samples": "9000000", "pipeline.max_new_samples": "9000000"}
    request = make_request(assignments=never)
    await run(make_runner(tmp_path, request=request, until=count_games))
    running: list[set[str]] = []

    def has_trained_for_a_while(state: ClusterState) -> bool:
        running.append({item.kind for item in state.work.claimed()})
        return sum("training" in kinds for kinds in running) >= 8 and len(running[-1]) == 1

    # At this pace no job finishes, so the run times out if self-play keeps the second slot.
    options = {"limits": Limits(games=1), "pace_s": 3600, "until": has_trained_for_a_while}
    runner = make_runner(tmp_path, request=request, **options)
    runner.record.completed = Limits(cpu_s=1)
    await run(runner)
    assert {"training"} in running
    # A run that counted as complete would never train on its last games.
    assert runner.directory.read().completed is None


async def test_time_limit_stops_run_and_saves_games(tmp_path: Path) -> None:
    before = child_processes()

    def limit_once_playing(state: ClusterState) -> None:
        # A fixed limit could expire before a slow machine has started a job.
        if runner.limits.elapsed_s is None and count_games(state):
            runner.limits = Limits(elapsed_s=runner.record.elapsed_s + 0.5)

    runner = make_runner(tmp_path, until=limit_once_playing)
    assert count_games(await run(runner)) > 0
    assert runner.directory.read().elapsed_s >= runner.limits.elapsed_s
    assert child_processes() <= before


@pytest.mark.parametrize("games", [200_000, None])
async def test_starting_model_continues_unless_its_games_are_unknown(tmp_path: Path, games) -> None:
    file = inspect_model_file(get_model_path(CONFIG))
    (tmp_path / "files").mkdir()
    shutil.copy(file.path, tmp_path / "files" / file.sha256)
    start = StartModel(CONFIG, file.sha256, "model", file.parent, games, None)
    request = make_request(start=start, start_files=tmp_path / "files")
    runner = make_runner(tmp_path / "run", limits=Limits(games=1), request=request)
    state = await run(runner)
    job = next(
        it.payload for it in state.work.rows.values() if isinstance(it.payload, TrainingWork)
    )
    pipeline = runner.settings.pipeline
    assert job.parent == file.sha256
    assert (job.fine_tune is True) == (games is None)
    assert (job.learning_rate == pytest.approx(pipeline.learning_rate)) == (games is not None)
    assert (compute_required_new_samples(state, CONFIG, pipeline) == 40_000) == (games is not None)
    assert min(state.shards.rows.values(), key=lambda it: it.index).facts.source == file.sha256


async def test_directory_that_is_too_long_for_a_socket_works(tmp_path: Path) -> None:
    assert count_games(await run(make_runner(tmp_path / ("x" * 120), until=count_games))) > 0


@pytest.mark.parametrize(
    ("behavior", "message"),
    [
        ("refuse selfplay", "games must be positive"),
        ("refuse training", "training failed: .*games must be positive"),
        ("garbage training", "training failed: .*(invalid|malformed)"),
    ],
)
async def test_repeated_job_failures_stop_run(tmp_path: Path, behavior: str, message: str) -> None:
    with pytest.raises(LearnError, match=message):
        await run(make_runner(tmp_path, behavior, pace_s=0.1))
    if "training" in behavior:
        assert (await run(make_runner(tmp_path, once=True))).models.rows


async def test_full_disk_stops_run_without_losing_games(tmp_path: Path, monkeypatch) -> None:
    before = child_processes()

    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch, pytest.raises(LearnError, match="No space left"):
        patch.setattr("ringrift.ops.learn.runner.atomic_write", fail)
        await run(make_runner(tmp_path))
    assert child_processes() <= before
    known = count_games(read_state(tmp_path))
    assert count_games(await run(make_runner(tmp_path, once=True))) >= known > 0


PARENT = """
import sys
from pathlib import Path
from tests.support.learn import make_runner
make_runner(Path(sys.argv[1])).run_until_signal()
"""


def start_learn_process(directory: Path) -> subprocess.Popen[bytes]:
    return subprocess.Popen([sys.executable, "-c", PARENT, str(directory)])


def read_state(directory: Path) -> ClusterState:
    with suppress(OSError, RecoveryError, LogCorruptError):
        return inspect_log(NodePaths(directory)).state
    return ClusterState()


def statuses(parent: subprocess.Popen[bytes]) -> set[str]:
    family = psutil.Process(parent.pid)
    return {process.status() for process in (family, *family.children(recursive=True))}


def test_ctrl_z_suspends_job_processes(tmp_path: Path) -> None:
    parent = start_learn_process(tmp_path)
    try:
        wait_until(lambda: count_games(read_state(tmp_path)))
        parent.send_signal(signal.SIGTSTP)
        wait_until(lambda: statuses(parent) - {psutil.STATUS_ZOMBIE} == {psutil.STATUS_STOPPED})
        parent.send_signal(signal.SIGCONT)
        wait_until(lambda: psutil.STATUS_STOPPED not in statuses(parent))
        parent.send_signal(signal.SIGINT)
        assert parent.wait(TIMEOUT_S) == 0
    finally:
        parent.kill()
        parent.wait()


def test_sigkill_loses_no_committed_games(tmp_path: Path) -> None:
    games = 0
    for _ in range(2):
        parent = start_learn_process(tmp_path)
        try:
            wait_until(lambda known=games: count_games(read_state(tmp_path)) > known)
            games = count_games(read_state(tmp_path))
        finally:
            parent.kill()
            parent.wait()
        state = read_state(tmp_path)
        assert count_games(state) >= games
        assert all(map(BlobStore(tmp_path / "blobs").verify, state.shards.rows))
