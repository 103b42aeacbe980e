"""A whole run with children that compute nothing: started, heard, stopped, killed, gone on with."""

import errno
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import psutil
import pytest
import trio
from cluster_support import make_boot
from single_voter import open_single_voter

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
from ringrift.node.runtime.clock import SystemClock, WorkingClock
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.state.commands import ImportNetwork, JoinMember
from ringrift.node.state.formats import NEWEST
from ringrift.node.state.results import Done

T = TypeVar("T")
FAKE = Path(__file__).parents[1] / "node" / "fake_child.py"
LIMIT_S = 240.0


def learning(
    directory: Path, behaviour: str = "good", *, once: bool = False, pace_s: float = 0.01
) -> LearningRun:
    journal = Journal(directory / "journal", time.sleep)
    return LearningRun(
        directory,
        journal,
        create_or_resume_run(journal, build_run_settings("hex8_2p", 1, None)),
        cores=2,
        clock=WorkingClock(),
        limit_s=None,
        on_change=lambda event: None,
        once=once,
        command=(sys.executable, str(FAKE), behaviour, str(pace_s)),
    )


def events_of(directory: Path) -> list[Event]:
    return read_events((directory / "journal").read_bytes(), "journal")[0]


def own_children() -> set[psutil.Process]:
    """All but the helper that multiprocessing starts for a test before, and keeps."""
    found = psutil.Process().children(recursive=True)
    return {child for child in found if "resource_tracker" not in " ".join(child.cmdline())}


async def run_until(run: LearningRun, enough: int, kind: type[Event], like=lambda _event: True):
    """Run until so many events of that kind, and like that, have been remembered."""

    def look(_event: Event | None) -> None:
        if sum(isinstance(e, kind) and like(e) for e in run.journal.events) >= enough:
            run.stop()

    run.on_change = look
    await run_to_its_end(run)


async def run_to_its_end(run: LearningRun) -> None:
    try:
        with trio.fail_after(LIMIT_S):
            await run.run()
    finally:
        run.journal.close()


async def test_it_plays_trains_evaluates_and_promotes(tmp_path: Path) -> None:
    run = learning(tmp_path)
    await run_until(run, 1, PromotionDecided, lambda ruled: ruled.decision == "promoted")
    progress, events = run.progress, run.journal.events
    promoted = [
        e.candidate for e in events if isinstance(e, PromotionDecided) and e.decision == "promoted"
    ]
    assert promoted[-1] == progress.champion  # while it stops, another may be measured
    assert progress.games == sum(event.games for event in events if isinstance(event, ShardAdded))
    assert {"selfplay", "evaluation"} <= progress.core_s.keys()
    opponents = {event.opponent for event in events if isinstance(event, MatchPlayed)}
    assert opponents >= {"random-1", "heuristic-2"}
    for place, event in enumerate(events):
        if isinstance(event, TrainingFinished):
            begun = max(n for n, e in enumerate(events[:place]) if isinstance(e, TrainingStarted))
            known = sum(e.full_rows for e in events[:begun] if isinstance(e, ShardAdded))
            assert 0 < event.seen_rows <= known
            assert (tmp_path / f"models/{event.sha256}.safetensors").is_file()


async def test_once_ends_after_one_fit_and_a_second_sitting_goes_on(tmp_path: Path) -> None:
    first = learning(tmp_path, once=True)
    await run_to_its_end(first)
    assert len(first.progress.candidates) == 1
    again = learning(tmp_path, once=True)
    assert again.progress.at_s >= first.progress.at_s
    await run_to_its_end(again)
    assert len(again.progress.candidates) == 2
    assert again.progress.games >= first.progress.games > 0
    runs = [(e.run_id, e.first_game) for e in again.journal.events if isinstance(e, ShardAdded)]
    assert len(set(runs)) == len(runs)


async def test_a_run_ends_when_its_time_is_up_and_hands_in(tmp_path: Path) -> None:
    run = learning(tmp_path)
    run.limit_s = 1.0
    await run_to_its_end(run)
    assert run.progress.at_s >= 1.0
    assert run.progress.games > 0
    assert not own_children()


@pytest.mark.parametrize(
    ("behaviour", "words"),
    [
        ("refuse selfplay", "games must be positive"),
        ("refuse training", "training failed: .*games must be positive"),
        ("garbage training", "no line of a job"),
    ],
)
async def test_children_that_go_on_failing_end_the_run_in_one_sentence(
    tmp_path: Path, behaviour: str, words: str
) -> None:
    with pytest.raises(LearnError, match=words):
        await run_to_its_end(learning(tmp_path, behaviour, pace_s=0.1))
    kept = [event for event in events_of(tmp_path) if isinstance(event, ShardAdded)]
    assert bool(kept) == ("training" in behaviour)
    assert any(isinstance(e, TrainingFailed) for e in events_of(tmp_path)) == (
        "training" in behaviour
    )


async def test_a_match_that_dies_leaves_its_candidate_undecided_and_the_run_goes_on(
    tmp_path: Path,
) -> None:
    # Slow enough for three tries, with pauses between them, before the next network comes.
    run = learning(tmp_path, "dying evaluation", pace_s=1.5)
    await run_until(run, 1, MatchFailed)
    unplayed = next(event for event in run.journal.events if isinstance(event, MatchFailed))
    assert "SIGKILL" in unplayed.reason
    again = learning(tmp_path)
    await run_until(again, 1, MatchPlayed)
    ruled = again.progress.candidate(unplayed.candidate).verdict
    assert ruled is not None
    assert (ruled.decision, "SIGKILL" in ruled.reason) == ("undecided", True)


async def test_a_run_with_imported_networks_is_for_a_node(tmp_path: Path) -> None:
    await run_to_its_end(learning(tmp_path, once=True))
    await import_network(tmp_path)
    with pytest.raises(LearnError, match="go on with `ringrift up"):
        await run_to_its_end(learning(tmp_path))


async def import_network(data: Path) -> None:
    """Do in a directory what a node did that was started there for a while."""

    async def in_line(function: Callable[[], T]) -> T:
        return function()

    me, clock = json.loads((data / "identity.json").read_text()), SystemClock()
    node, boot = me["node_id"], me["boot"] + 1
    disk = RealDisk(data / "log")
    voter = await open_single_voter(
        disk, clock, in_line, node_id=node, cluster_id=me["incarnation"]
    )
    came = ImportNetwork(
        config="hex8_2p", model="5" * 64, bytes=9, parent=None, state=None, source="x", by=node
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(voter.run)
        session = Proposer(voter, clock, node, boot)
        said = make_boot(boot, supports=NEWEST)
        await session.propose(JoinMember(node=node, name=node, life=said))
        while raised := plan_format_upgrade(voter.state, frozenset()):
            await session.propose(raised[0])
        assert isinstance((await session.propose(came)).result, Done)
        nursery.cancel_scope.cancel()


async def test_a_full_disk_is_one_sentence_and_the_children_hand_in(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = learning(tmp_path)
    append = run.journal.append

    def full(event: Event) -> None:
        if run.progress.games >= 64:
            raise OSError(errno.ENOSPC, "No space left on device")
        append(event)

    monkeypatch.setattr(run.journal, "append", full)
    with pytest.raises(LearnError, match="No space left"):
        await run_to_its_end(run)
    assert not own_children()
    again = learning(tmp_path, once=True)
    known = again.progress.games
    await run_to_its_end(again)
    assert again.progress.games > known


async def test_games_of_missing_files_are_told_as_lost_and_the_run_goes_on(tmp_path: Path) -> None:
    await run_to_its_end(learning(tmp_path, once=True))
    kept = [event for event in events_of(tmp_path) if isinstance(event, ShardAdded)]
    blobs = BlobStore(tmp_path / "blobs")
    blobs.path(kept[0].sha256).unlink()
    blobs.path(kept[1].sha256).write_text("bent")
    again = learning(tmp_path, once=True)
    await run_to_its_end(again)
    lost = {event.sha256 for event in again.journal.events if isinstance(event, ShardLost)}
    assert lost == {shard.sha256 for shard in kept[:2]}
    assert again.progress.lost_shards == sum(shard.games for shard in kept[:2])
    assert len(again.progress.candidates) == 2


def test_other_wishes_than_those_of_the_run_are_refused(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "journal", time.sleep)
    create_or_resume_run(journal, build_run_settings("hex8_2p", 1, None))
    create_or_resume_run(journal, build_run_settings("hex8_2p", 1, None))
    with pytest.raises(StartError, match="is there already"):
        create_or_resume_run(journal, build_run_settings("square8_2p", 1, None))
    with pytest.raises(StartError, match="is there already"):
        create_or_resume_run(journal, build_run_settings("hex8_2p", 1, 0.0), explicit_rate=True)
    with pytest.raises(StartError, match="began with random weights; choose another --out"):
        create_or_resume_run(journal, build_run_settings("hex8_2p", 1, None, "heuristic-3"))
    journal.close()


@pytest.mark.parametrize(
    ("config", "rate", "words"),
    [
        ("hex9", None, "config"),
        ("hex8_2p", 2.0, "learning-rate"),
        ("hex8_2p", float("nan"), "0 to"),
    ],
)
def test_bad_wishes_are_one_sentence(config: str, rate: float | None, words: str) -> None:
    with pytest.raises(StartError, match=words):
        build_run_settings(config, 1, rate)


PARENT = """
import sys, trio
from pathlib import Path
sys.path[:0] = {tests!r}
from test_run import learning
from ringrift.cli.learn import obeying
trio.run(obeying, learning(Path(sys.argv[1]), *sys.argv[2:]))
"""


def parent_of(directory: Path, *behaviour: str) -> "subprocess.Popen[bytes]":
    program = PARENT.format(tests=[str(folder) for folder in Path(__file__).parents[:2]])
    return subprocess.Popen([sys.executable, "-c", program, str(directory), *behaviour])


def test_control_z_stops_the_children_too(tmp_path: Path) -> None:
    parent = parent_of(tmp_path)
    try:
        wait_until(lambda: sum(isinstance(e, ShardAdded) for e in so_far(tmp_path)) >= 2)
        parent.send_signal(signal.SIGTSTP)
        wait_until(lambda: statuses(parent) == {psutil.STATUS_STOPPED})
        parent.send_signal(signal.SIGCONT)
        wait_until(lambda: psutil.STATUS_STOPPED not in statuses(parent))
        parent.send_signal(signal.SIGINT)
        assert parent.wait(LIMIT_S) == 0
    finally:
        parent.kill()
        parent.wait()


def test_killed_at_any_moment_it_loses_no_acknowledged_game(tmp_path: Path) -> None:
    acknowledged: list[Event] = []
    for kill in range(3):
        parent = parent_of(tmp_path)
        try:
            wait_until(lambda more=10 * kill + 5: len(so_far(tmp_path)) > more)
        finally:
            os.kill(parent.pid, signal.SIGKILL)
            parent.wait()
        journal = Journal(tmp_path / "journal", time.sleep)
        progress = replay_events(journal.events)
        journal.close()
        assert journal.events[: len(acknowledged)] == acknowledged
        assert progress is not None
        assert (progress.duplicate_shards, progress.lost_shards) == (0, 0)
        blobs = BlobStore(tmp_path / "blobs")
        assert all(blobs.verify(sha256) for sha256 in progress.shards)
        acknowledged = journal.events
    assert any(isinstance(event, ShardAdded) for event in acknowledged)


def so_far(directory: Path) -> list[Event]:
    return events_of(directory) if (directory / "journal").exists() else []


def statuses(parent: "subprocess.Popen[bytes]") -> set[str]:
    family = psutil.Process(parent.pid)
    return {process.status() for process in (family, *family.children(recursive=True))}


def wait_until(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + LIMIT_S
    while not holds():
        assert time.monotonic() < deadline, "the run did not get on"
        time.sleep(0.01)
