"""End-to-end learning runs with fake job processes."""

import errno
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest
import trio

from ringrift.base.clock import SystemClock
from ringrift.base.disk import RealDisk
from ringrift.cluster.state.commands import ImportNetwork, JoinMember
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Done
from ringrift.learn.events import (
    Event,
    MatchFailed,
    MatchPlayed,
    PromotionDecided,
    ShardAdded,
    ShardLost,
    TrainingFailed,
    TrainingFinished,
    TrainingStarted,
)
from ringrift.learn.journal import Journal, read_events
from ringrift.learn.progress import replay_events
from ringrift.learn.run import LearnError, LearningRun
from ringrift.learn.start import StartError, build_run_settings, create_or_resume_run
from ringrift.node.data.blobs import BlobStore
from ringrift.node.raft.autopilot import plan_format_upgrade
from ringrift.node.raft.proposer import Proposer
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import make_boot
from tests.support.learn import make_run
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.waiting import wait_until

TIMEOUT_S = 240.0


def read_journal(directory: Path) -> list[Event]:
    return read_events((directory / "journal").read_bytes(), "journal")[0]


def child_processes() -> set[psutil.Process]:
    """Return descendant processes, which include those of other tests' session fixtures."""
    return set(psutil.Process().children(recursive=True))


async def run_until(run: LearningRun, count: int, kind: type[Event], predicate=lambda _event: True):
    """Run until the journal has `count` events of type `kind` that satisfy `predicate`."""

    def stop_if_done(_event: Event | None) -> None:
        if sum(isinstance(e, kind) and predicate(e) for e in run.journal.events) >= count:
            run.stop()

    run.on_change = stop_if_done
    await run_to_completion(run)


async def run_to_completion(run: LearningRun) -> None:
    try:
        with trio.fail_after(TIMEOUT_S):
            await run.run()
    finally:
        run.journal.close()


async def test_run_plays_trains_evaluates_and_promotes(tmp_path: Path) -> None:
    run = make_run(tmp_path)
    await run_until(run, 1, PromotionDecided, lambda verdict: verdict.decision == "promoted")
    progress, events = run.progress, run.journal.events
    promoted = [
        e.candidate for e in events if isinstance(e, PromotionDecided) and e.decision == "promoted"
    ]
    assert promoted[-1] == progress.champion  # another promotion may happen during shutdown
    assert progress.games == sum(event.games for event in events if isinstance(event, ShardAdded))
    assert {"selfplay", "evaluation"} <= progress.core_s.keys()
    opponents = {event.opponent for event in events if isinstance(event, MatchPlayed)}
    assert "heuristic-2" in opponents
    for index, event in enumerate(events):
        if isinstance(event, TrainingFinished):
            begun = max(n for n, e in enumerate(events[:index]) if isinstance(e, TrainingStarted))
            known = sum(e.full_rows for e in events[:begun] if isinstance(e, ShardAdded))
            assert 0 < event.seen_rows <= known
            assert (tmp_path / f"models/{event.sha256}.safetensors").is_file()


@pytest.mark.extended
async def test_once_stops_after_one_training_job_and_resumes(tmp_path: Path) -> None:
    first = make_run(tmp_path, once=True)
    await run_to_completion(first)
    assert len(first.progress.candidates) == 1
    resumed = make_run(tmp_path, once=True)
    assert resumed.progress.at_s >= first.progress.at_s
    await run_to_completion(resumed)
    assert len(resumed.progress.candidates) == 2
    assert resumed.progress.games >= first.progress.games > 0
    runs = [(e.run_id, e.first_game) for e in resumed.journal.events if isinstance(e, ShardAdded)]
    assert len(set(runs)) == len(runs)


@pytest.mark.extended
async def test_time_limit_stops_run_and_saves_games(tmp_path: Path) -> None:
    before = child_processes()
    run = make_run(tmp_path)

    def limit_once_playing(_event: Event | None) -> None:
        # A fixed limit could expire before a slow machine has started a job.
        if run.limit_s is None and run.progress.games:
            run.limit_s = run.at_s + 0.5

    run.on_change = limit_once_playing
    await run_to_completion(run)
    assert run.progress.at_s >= run.limit_s
    assert run.progress.games > 0
    assert child_processes() <= before


@pytest.mark.extended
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
        await run_to_completion(make_run(tmp_path, behavior, pace_s=0.1))
    shards = [event for event in read_journal(tmp_path) if isinstance(event, ShardAdded)]
    assert bool(shards) == ("training" in behavior)
    assert any(isinstance(e, TrainingFailed) for e in read_journal(tmp_path)) == (
        "training" in behavior
    )


@pytest.mark.extended
async def test_crashed_match_leaves_candidate_undecided(
    tmp_path: Path,
) -> None:
    # Slow enough for three attempts, including backoff, before the next model is trained.
    run = make_run(tmp_path, "dying evaluation", pace_s=1.5)
    await run_until(run, 1, MatchFailed)
    failure = next(event for event in run.journal.events if isinstance(event, MatchFailed))
    assert "SIGKILL" in failure.reason
    resumed = make_run(tmp_path)
    await run_until(resumed, 1, MatchPlayed)
    verdict = resumed.progress.candidate(failure.candidate).verdict
    assert verdict is not None
    assert (verdict.decision, "SIGKILL" in verdict.reason) == ("undecided", True)


@pytest.mark.extended
async def test_directory_with_imported_models_is_rejected(tmp_path: Path) -> None:
    await run_to_completion(make_run(tmp_path, once=True))
    await import_model(tmp_path)
    with pytest.raises(LearnError, match="Continue with `ringrift up"):
        await run_to_completion(make_run(tmp_path))


async def import_model(data: Path) -> None:
    """Append a model import to the run's Raft log, as a node would."""

    me, clock = json.loads((data / "identity.json").read_text()), SystemClock()
    node, boot = me["node_id"], me["boot"] + 1
    disk = RealDisk(data / "log")
    voter = await open_single_voter(
        disk, clock, run_inline, node_id=node, cluster_id=me["incarnation"]
    )
    command = ImportNetwork(
        config="hex8_2p", model="5" * 64, bytes=9, parent=None, state=None, source="x", by=node
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(voter.run)
        session = Proposer(voter, clock, node, boot)
        boot_info = make_boot(boot, supports=NEWEST)
        await session.propose(JoinMember(node=node, name=node, boot_record=boot_info))
        for upgrade in plan_format_upgrade(voter.state, frozenset()):
            await session.propose(upgrade)
        assert isinstance((await session.propose(command)).result, Done)
        nursery.cancel_scope.cancel()


@pytest.mark.extended
async def test_full_disk_stops_run_without_losing_games(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = child_processes()
    run = make_run(tmp_path)
    append = run.journal.append

    def append_until_full(event: Event) -> None:
        if run.progress.games >= 64:
            raise OSError(errno.ENOSPC, "No space left on device")
        append(event)

    monkeypatch.setattr(run.journal, "append", append_until_full)
    with pytest.raises(LearnError, match="No space left"):
        await run_to_completion(run)
    assert child_processes() <= before
    resumed = make_run(tmp_path, once=True)
    known = resumed.progress.games
    await run_to_completion(resumed)
    assert resumed.progress.games > known


@pytest.mark.extended
async def test_missing_shards_are_recorded_as_lost(tmp_path: Path) -> None:
    await run_to_completion(make_run(tmp_path, once=True))
    shards = [event for event in read_journal(tmp_path) if isinstance(event, ShardAdded)]
    blobs = BlobStore(tmp_path / "blobs")
    blobs.path(shards[0].sha256).unlink()
    blobs.path(shards[1].sha256).write_text("corrupt")
    resumed = make_run(tmp_path, once=True)
    await run_to_completion(resumed)
    lost = {event.sha256 for event in resumed.journal.events if isinstance(event, ShardLost)}
    assert lost == {shard.sha256 for shard in shards[:2]}
    assert resumed.progress.lost_games == sum(shard.games for shard in shards[:2])
    assert len(resumed.progress.candidates) == 2


def test_options_conflicting_with_existing_run_are_rejected(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "journal", time.sleep)
    create_or_resume_run(journal, build_run_settings("hex8_2p", 1, None))
    create_or_resume_run(journal, build_run_settings("hex8_2p", 1, None))
    with pytest.raises(StartError, match="already has a hex8_2p run"):
        create_or_resume_run(journal, build_run_settings("square8_2p", 1, None))
    with pytest.raises(StartError, match="already has a hex8_2p run"):
        create_or_resume_run(journal, build_run_settings("hex8_2p", 1, 0.0), explicit_rate=True)
    with pytest.raises(StartError, match="started from random weights"):
        create_or_resume_run(journal, build_run_settings("hex8_2p", 1, None, "heuristic-3"))
    journal.close()


@pytest.mark.parametrize(
    ("config", "rate", "message"),
    [
        ("hex9", None, "config"),
        ("hex8_2p", 2.0, "learning-rate"),
        ("hex8_2p", float("nan"), "between 0 and 1"),
    ],
)
def test_invalid_options_are_rejected(config: str, rate: float | None, message: str) -> None:
    with pytest.raises(StartError, match=message):
        build_run_settings(config, 1, rate)


PARENT = """
import sys, trio
from pathlib import Path
from tests.support.learn import make_run
from ringrift.cli.learn import run_with_signals
trio.run(run_with_signals, make_run(Path(sys.argv[1]), *sys.argv[2:]))
"""


def start_learn_process(directory: Path, *behavior: str) -> "subprocess.Popen[bytes]":
    return subprocess.Popen([sys.executable, "-c", PARENT, str(directory), *behavior])


@pytest.mark.extended
def test_ctrl_z_suspends_job_processes(tmp_path: Path) -> None:
    parent = start_learn_process(tmp_path)
    try:
        wait_until(lambda: sum(isinstance(e, ShardAdded) for e in events_so_far(tmp_path)) >= 2)
        parent.send_signal(signal.SIGTSTP)
        wait_until(lambda: statuses(parent) == {psutil.STATUS_STOPPED})
        parent.send_signal(signal.SIGCONT)
        wait_until(lambda: psutil.STATUS_STOPPED not in statuses(parent))
        parent.send_signal(signal.SIGINT)
        assert parent.wait(TIMEOUT_S) == 0
    finally:
        parent.kill()
        parent.wait()


@pytest.mark.extended
def test_sigkill_loses_no_committed_games(tmp_path: Path) -> None:
    acknowledged: list[Event] = []
    for kill in range(3):
        parent = start_learn_process(tmp_path)
        try:
            wait_until(lambda more=10 * kill + 5: len(events_so_far(tmp_path)) > more)
        finally:
            os.kill(parent.pid, signal.SIGKILL)
            parent.wait()
        journal = Journal(tmp_path / "journal", time.sleep)
        progress = replay_events(journal.events)
        journal.close()
        assert journal.events[: len(acknowledged)] == acknowledged
        assert progress is not None
        assert (progress.duplicate_shards, progress.lost_games) == (0, 0)
        blobs = BlobStore(tmp_path / "blobs")
        assert all(blobs.verify(sha256) for sha256 in progress.shards)
        acknowledged = journal.events
    assert any(isinstance(event, ShardAdded) for event in acknowledged)


def events_so_far(directory: Path) -> list[Event]:
    return read_journal(directory) if (directory / "journal").exists() else []


def statuses(parent: "subprocess.Popen[bytes]") -> set[str]:
    family = psutil.Process(parent.pid)
    return {process.status() for process in (family, *family.children(recursive=True))}
