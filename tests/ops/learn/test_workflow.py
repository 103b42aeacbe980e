"""`ringrift learn` passes its options to the run, and reports the run's events."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from ringrift.ops.learn import workflow
from ringrift.ops.learn.directory import Limits
from ringrift.ops.learn.result import RunResult
from ringrift.ops.learn.runner import Runner
from tests.support import dashboard
from tests.support.cli import CommandResult, ringrift
from tests.support.cluster.state.cluster import Ledger
from tests.support.registry import LATEST, stopped_node

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def steps(tmp_path, monkeypatch) -> Mock:
    """Replace the compilation and the node."""
    steps = Mock()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Runner, "run_until_signal", lambda runner: steps.run(runner))
    monkeypatch.setattr(workflow, "compile_missing_kernels", steps.compile)
    monkeypatch.setattr(workflow, "read_result", lambda *_: RunResult("", 0, 0, None, None, None))
    monkeypatch.setattr("ringrift.ops.learn.start_model.validate_model", Mock())
    return steps


def learn(options: str) -> CommandResult:
    return ringrift("learn", "--out", "run", *options.split())


def test_each_option_reaches_the_run(steps, monkeypatch) -> None:
    monkeypatch.setenv("RINGRIFT_PIPELINE_BATCH_SIZE", "32")
    Path("mine.toml").write_text("[pipeline]\nfull_simulations = 20\n")
    learn(
        "--config square8_3p --seed 5 --minutes 2 --cpu-minutes 3 --games 4 --once --cores 7 "
        "--profile mine.toml --learning-rate 0 --warm-start heuristic"
    )
    assert [call[0] for call in steps.mock_calls] == ["compile", "run"]
    (runner,) = steps.run.call_args.args
    assert runner.limits == Limits(elapsed_s=120, cpu_s=180, games=4)
    assert (runner.record.config, runner.record.seed, runner.once) == ("square8_3p", 5, True)
    pipeline = runner.settings.pipeline
    assert (pipeline.full_simulations, pipeline.batch_size, pipeline.learning_rate) == (20, 32, 0)
    assert (pipeline.warm_start, runner.settings.worker.slots) == ("heuristic-3", 7)


def test_completed_run_continues_only_with_a_higher_limit(steps) -> None:
    def complete(runner: Runner) -> None:
        runner.record.completed = runner.limits
        runner.directory.save(runner.record)

    steps.run.side_effect = complete
    for games in (4, 4, 5):
        assert learn(f"--games {games}").returncode == 0
    assert [call.args[0].limits.games for call in steps.run.call_args_list] == [4, 5]


def test_run_inherits_the_parent_games_and_optimizer_of_a_nodes_model(steps) -> None:
    with stopped_node() as data:
        assert learn(f"--from latest --data {data}").returncode == 0
    (runner,) = steps.run.call_args.args
    start = runner.record.start
    assert (start.sha256, start.games, start.parent[:8]) == (LATEST, 57, "cc3d7557")
    assert {it.name for it in runner.directory.start_files.iterdir()} == {LATEST, start.state}


def test_json_has_each_event_of_this_invocation_once(steps) -> None:
    events = []

    async def recent(limit: int, after: int | None) -> list:
        return events[-limit:] if after is None else events[after:][:limit]

    def run(runner: Runner) -> None:
        node = Mock()
        node.context = Mock(settings=runner.settings, recorder=Mock(recent=recent))
        node.context.state.return_value = Ledger.bootstrap().state
        for count in (2, 2, 0, 1):
            for _ in range(count):
                events.append(dashboard.event(len(events) + 1, "NODE_STARTED", ""))
            trio.run(runner.on_poll, node)

    steps.run.side_effect = run
    lines = learn("--json").stdout.splitlines()
    assert [json.loads(line).get("seq") for line in lines] == [3, 4, 5, None]
