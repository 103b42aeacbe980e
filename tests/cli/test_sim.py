"""Test the output and exit codes of `ringrift sim`."""

import json
import subprocess
import sys
import time
from concurrent.futures.process import BrokenProcessPool
from dataclasses import replace

import psutil
import pytest

from ringrift.cli import sim
from ringrift.cli.main import exit_on_error
from ringrift.cluster.state.commands import Promote
from ringrift.cluster.state.results import Effect, Refused
from ringrift.cluster.state.state import TRANSITIONS
from ringrift.node.raft.leader import LeaderState
from ringrift.sim.checkers.history import Violation
from ringrift.sim.checkers.monitor import CoverageCounts
from ringrift.sim.pipeline_coverage import COMMAND_NAMES
from ringrift.sim.runner import run_seed, run_seeds
from tests.support.processes import open_process, read_command_line
from tests.support.replacing import ObjectPatcher
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended


def assert_exit_code(*, code: int, **options: object) -> None:
    with pytest.raises(SystemExit) as done, exit_on_error():
        sim.sim(**options)  # type: ignore[arg-type]
    assert done.value.code == code


def test_passing_seeds_report_coverage(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert_exit_code(code=0, seeds=2, nodes=3, jobs=1)
    output = capsys.readouterr().out
    assert output.startswith("2 seeds of the core tier with 3 nodes in ")
    assert "none failed" in output
    assert "acknowledged commands" in output


def test_json_output_summarizes_the_run(capsys: pytest.CaptureFixture[str]) -> None:
    assert_exit_code(code=0, seeds=2, first=7, nodes=3, jobs=2, as_json=True)
    report = json.loads(capsys.readouterr().out)
    assert (report["tier"], report["nodes"], report["seeds"], report["broken"]) == (
        "core",
        3,
        2,
        [],
    )
    assert report["counts"]["acknowledged"] > 0
    assert report["pace"] > 1


def _commit_without_quorum(leader: LeaderState, durable: int) -> int:
    """Inject a bug: the leader commits its own entries without waiting for a quorum."""
    return durable


@pytest.mark.compatibility  # A violation can end a seed before it reaches the newest format.
def test_violation_includes_a_replay_command(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(LeaderState, "quorum_match_index", _commit_without_quorum)
    assert_exit_code(code=1, seeds=10, nodes=3, jobs=1)
    output = capsys.readouterr().out.splitlines()
    command = next(line for line in output if line.startswith("Replay the first with "))
    seed = int(command.split("--replay ")[1].split()[0])
    assert command.endswith(f"`ringrift sim --replay {seed} --nodes 3`.")
    reported = next(line for line in output if line.startswith(f"Seed {seed}: "))
    assert_exit_code(code=1, replay=seed, nodes=3)
    trace = capsys.readouterr().out.splitlines()
    assert trace[-1].endswith(reported.removeprefix(f"Seed {seed}: "))


def test_pipeline_tier_reports_applied_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert_exit_code(code=0, tier="pipeline", seeds=1, first=1, hours=1, jobs=1, as_json=True)
    report = json.loads(capsys.readouterr().out)
    assert report["applied"]["Promote"] == report["counts"]["promotions"] > 0
    assert sorted([*report["applied"], *report["not_applied"]]) == sorted(COMMAND_NAMES)
    assert 0 < report["counts"]["peak_state_bytes"] < report["counts"]["max_state_bytes"]


def test_pipeline_violation_includes_a_replay_command(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(TRANSITIONS, Promote, lambda *_: Effect(Refused.of("no_op")))
    assert_exit_code(code=1, tier="pipeline", seeds=1, first=1, hours=1, jobs=1)
    *_, reported, command = capsys.readouterr().out.splitlines()
    assert reported.endswith("[no command is refused forever]")
    assert command.endswith("`ringrift sim --replay 1 --tier pipeline --hours 1`.")
    assert_exit_code(code=1, tier="pipeline", replay=1, hours=1)
    assert capsys.readouterr().out.splitlines()[-1].endswith(reported.removeprefix("Seed 1: "))


def _raise_broken_pool(*_: object) -> None:
    raise BrokenProcessPool


def test_coverage_is_enforced_from_twenty_seeds(
    capsys: pytest.CaptureFixture[str], instead: ObjectPatcher
) -> None:
    outcome = replace(run_seed("core", 0, 3), coverage=CoverageCounts())
    instead(run_seed, lambda *_: outcome)
    assert_exit_code(code=0, seeds=19, nodes=3, jobs=1)
    capsys.readouterr()
    assert_exit_code(code=1, seeds=20, nodes=3, jobs=1)
    assert "Insufficient coverage: torn" in capsys.readouterr().out


def test_killed_worker_is_reported(
    capsys: pytest.CaptureFixture[str], instead: ObjectPatcher
) -> None:
    instead(run_seeds, _raise_broken_pool)
    assert_exit_code(code=1, seeds=3)
    assert capsys.readouterr().err.endswith("Try fewer --jobs.\n")


def test_workers_exit_when_the_parent_is_killed() -> None:
    begin = "from ringrift.cli.main import main; main()"
    command = [sys.executable, "-c", begin, "sim", "--seeds", "9999", "--nodes", "3", "--jobs", "2"]
    with open_process(command, stdout=subprocess.DEVNULL) as program:

        def find_workers() -> list[psutil.Process]:
            children = psutil.Process(program.pid).children(recursive=True)
            count = sum("spawn_main" in read_command_line(child) for child in children)
            return children if count >= 2 else []

        workers = wait_until(find_workers)
        time.sleep(1)  # Let the workers start.
        program.kill()
    _, left = psutil.wait_procs(workers, timeout=60)
    assert left == []


def test_replay_prints_the_trace_of_a_passing_seed(capsys: pytest.CaptureFixture[str]) -> None:
    assert_exit_code(code=0, replay=1, nodes=3)
    plain = capsys.readouterr().out
    assert plain.endswith("Seed 1 with 3 nodes passed.\n")
    assert "leader" in plain
    assert_exit_code(code=0, replay=1, nodes=3, verbose=True)
    assert len(capsys.readouterr().out) > 2 * len(plain)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"verbose": True}, "--replay SEED"),
        ({"replay": 1, "as_json": True}, "--json"),
        ({"hours": 2}, "--tier pipeline"),
        ({"nodes": 8}, "at most 7"),
        ({"nodes": 3, "tier": "pipeline"}, "needs a worker"),
    ],
)
def test_incompatible_options_are_rejected(
    capsys: pytest.CaptureFixture[str], options: dict[str, object], expected: str
) -> None:
    assert_exit_code(code=2, **options)
    reported = capsys.readouterr()
    assert (reported.out, reported.err.count("\n")) == ("", 1)
    assert expected in reported.err


def test_violations_survive_pickling() -> None:
    import pickle

    stuck = Violation("operations terminate", "a", 1.5, "Stuck.")
    outcome = replace(run_seed("core", 0, 3), violation=stuck)
    back = pickle.loads(pickle.dumps(outcome))
    assert str(back.violation) == str(outcome.violation)
