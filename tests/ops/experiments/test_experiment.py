"""An experiment's design, its resumption and its report."""

import json
import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from ringrift.base.errors import UserError
from ringrift.ops.experiments import training, workflow
from ringrift.ops.experiments.design import ExperimentRequest
from ringrift.ops.experiments.report import VariantResult, format_report
from ringrift.ops.learn.directory import RunDirectory
from ringrift.settings.profile import load_settings
from ringrift.stats.comparison import Comparison
from tests.support.cli import ringrift

RATE = "pipeline.learning_rate"
FAKE_LEARN = """
import os, sys
from pathlib import Path
import msgspec
path = Path(sys.argv[sys.argv.index("--out") + 1])
assert "RINGRIFT_PIPELINE_LEARNING_RATE" not in os.environ
if "variant-2" in str(path):
    sys.exit("training failed: the model diverged.")
record = msgspec.json.decode((path / "learn.json").read_bytes())
record["cpu_s"] = round(60 * float(sys.argv[-1]), 3)
record["completed"] = {"cpu_s": record["cpu_s"]}
(path / "new").write_bytes(msgspec.json.encode(record))
(path / "new").replace(path / "learn.json")
print("trained")
"""


@pytest.fixture
def request_(tmp_path: Path, monkeypatch) -> ExperimentRequest:
    monkeypatch.setattr(training, "COMMAND", (sys.executable, "-c", FAKE_LEARN))
    monkeypatch.setattr(training, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(workflow, "compile_missing_kernels", lambda reporter: None)
    return ExperimentRequest(
        out=tmp_path / "experiment",
        start=None,
        config=None,
        profile=None,
        env={"RINGRIFT_PIPELINE_LEARNING_RATE": "0.002"},
        assignments={"pipeline.batch_size": "64"},
        variants=[{RATE: "0.01"}],
        cpu_s=60.0,
        seeds=3,
        seed=0,
        openings=20,
        move_ms=1.0,
        cores=2,
    )


def train(request: ExperimentRequest, number: int):
    return workflow.train_one_run(request, number, Mock(), Mock())


def test_dry_run_states_the_cost_and_sensitivity_and_writes_nothing(request_) -> None:
    reporter = Mock()
    design = workflow.plan_experiment(request_, Mock(), reporter)
    text = "\n".join(call.args[0] for call in reporter.info.call_args_list)
    assert f"{RATE}=0.01 (control: {RATE}=0.002)" in text
    assert "This takes about" in text and "can detect" in text
    assert len({run.request.seed for run in design.runs}) == 6
    assert not request_.out.exists()


@pytest.mark.extended
def test_one_run_has_its_variants_settings_and_is_trained_once(request_) -> None:
    run = train(request_, 2)
    train(request_, 2)
    pipeline = load_settings(run.directory.profile, {}).pipeline
    assert (run.name, pipeline.learning_rate, pipeline.batch_size) == ("variant-1/seed-1", 0.01, 64)
    assert (run.directory.path / training.LOG_FILE).read_text() == "trained\n"
    assert not (request_.out / "control").exists()
    train(replace(request_, cpu_s=90.0), 2)
    assert RunDirectory(run.directory.path).read().cpu_s == 90


@pytest.mark.extended
@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"variants": [{RATE: "0.02"}]}, "learning_rate=0.01, not"),
        ({"assignments": {}}, "batch_size=64, not"),
        ({"start": "builtin"}, "began without --from"),
        ({"cpu_s": 30.0}, "already trained for"),
        ({"seed": 1}, "has the seed"),
    ],
)
def test_resuming_with_other_options_is_rejected(request_, changes, expected: str) -> None:
    train(request_, 2)
    with pytest.raises(UserError, match=expected):
        train(replace(request_, **changes), 2)


@pytest.mark.parametrize(
    ("variant", "expected"),
    [({RATE: "2"}, "learning_rate"), ({"worker.slots": "4"}, "Use --cores")],
)
def test_invalid_variant_is_rejected_before_anything_is_written(request_, variant, expected):
    with pytest.raises(UserError, match=expected):
        train(replace(request_, variants=[{RATE: "0.01"}, variant]), 1)
    assert not request_.out.exists()


@pytest.mark.extended
def test_failed_run_fails_only_its_variant(request_, monkeypatch) -> None:
    model = Mock(sha256="1" * 64, path="model", is_trained=True)
    result = Mock(newest=model, cpu_seconds=60.0)
    outcome = Mock(difference=Mock(elo=-200.0, standard_error=20.0))
    matches = "ringrift.ops.experiments.matches"
    monkeypatch.setattr(f"{matches}.read_result", lambda *_: result)
    monkeypatch.setattr(f"{matches}.play_plans", lambda plans, *_: dict.fromkeys(plans, outcome))
    request = replace(request_, variants=[{RATE: "0.01"}, {RATE: "1"}])
    first, second = workflow.run_experiment(request, Mock(), Mock())
    assert (first.verdict, first.seed_elos) == ("worse", (-200, -200, -200))
    assert second.verdict == "failed" and "the model diverged" in second.failure


def test_report_says_what_is_not_shown_and_that_times_differ() -> None:
    elo = Comparison(5, -20, 30)
    result = VariantResult("variant-1", "a=1", {}, {}, elo.verdict, elo, (1, 5, 9), 80.0, 60.0)
    text = "\n".join(format_report([result]))
    assert "+5 [-20, +30]" in text and "No difference shown" in text and "by +33%" in text


@pytest.mark.slow
def test_variant_that_does_not_learn_is_worse(tmp_path: Path) -> None:
    options = ["--cpu-minutes", "0.5", "--seeds", "4", "--openings", "30", "--move-ms", "1"]
    done = ringrift("experiment", "--variant", f"{RATE}=0", *options, "--out", tmp_path, "--json")
    assert [each["verdict"] for each in json.loads(done.stdout)["variants"]] == ["worse"]
