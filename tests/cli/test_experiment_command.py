"""`ringrift experiment` passes its options to the runs and matches, and pairs their results."""

import json
import shutil
import signal
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from ringrift.ops.experiments import training, workflow
from ringrift.ops.learn.directory import Limits, RunDirectory, RunRecord
from ringrift.ops.learn.result import RunModel, RunResult
from ringrift.settings.profile import load_settings
from tests.support.cli import CommandResult, ringrift
from tests.support.matches import FakeMatches
from tests.support.registry import CHAMPION, blob_path

pytestmark = pytest.mark.extended
ARMS = ("control", "variant-1", "variant-2")
SEEDS = ("seed-1", "seed-2", "seed-3")


class FakeLearn:
    """The `learn` processes. Each completes its run when polled, unless its arm is `failing`."""

    def __init__(self) -> None:
        self.started: list[str] = []
        self.running: set[str] = set()
        self.peak = 0
        self.failing = ""
        self.untrained = ""
        self.interrupts = False

    def start(self, command: tuple[str, ...], **_) -> Mock:
        options = dict(zip(command[-6::2], command[-5::2], strict=True))
        assert options["--cores"] == "1"
        directory = RunDirectory(Path(options["--out"]))
        name = "/".join(directory.path.parts[-2:])
        self.started.append(name)
        self.running.add(name)
        self.peak = max(self.peak, len(self.running))

        def poll() -> int | None:
            if self.interrupts:
                return signal.raise_signal(signal.SIGTERM)
            self.running.discard(name)
            if directory.path.parent.name != self.failing:
                record = directory.read()
                record.completed = Limits(cpu_s=60 * float(options["--cpu-minutes"]))
                directory.save(record)
            return 0

        return Mock(poll=poll, terminate=lambda: self.running.remove(name), returncode=0)

    def read_result(self, directory: RunDirectory, record: RunRecord) -> RunResult:
        arm, seed = directory.path.parts[-2:]
        newest = RunModel(2, f"{record.seed:064x}", f"{arm}/{seed}", arm != self.untrained)
        champion = RunModel(1, CHAMPION, "start", False)
        return RunResult(record.config, 1, 100.0 + ARMS.index(arm), champion, newest, champion)


@pytest.fixture(autouse=True)
def learn(tmp_path, monkeypatch) -> FakeLearn:
    fake = FakeLearn()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(training, "subprocess", SimpleNamespace(Popen=fake.start, DEVNULL=None))
    monkeypatch.setattr(training, "POLL_INTERVAL_S", 0)
    monkeypatch.setattr(workflow, "compile_missing_kernels", Mock())
    monkeypatch.setattr("ringrift.ops.experiments.matches.read_result", fake.read_result)
    monkeypatch.setattr("ringrift.ops.learn.start_model.validate_model", Mock())
    return fake


@pytest.fixture(autouse=True)
def matches(monkeypatch) -> FakeMatches:
    return FakeMatches(lambda job: "variant-1" in job.candidate.path).install(monkeypatch)


def experiment(options: str = "") -> CommandResult:
    variants = "--variant pipeline.batch_size=32 --variant pipeline.learning_rate=0"
    return ringrift(*f"experiment {variants} --seeds 3 --out out --json {options}".split())


def test_variants_override_the_shared_settings(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("RINGRIFT_PIPELINE_LEARNING_RATE", "0.002")
    Path("mine.toml").write_text("[pipeline]\nfull_simulations = 20\n")
    done = experiment("--config square8_2p --profile mine.toml --set pipeline.batch_size=64")
    for arm, expected in zip(ARMS, [(64, 0.002), (32, 0.002), (64, 0)], strict=True):
        pipeline = load_settings(tmp_path / "out" / arm / "seed-3/learn.toml", {}).pipeline
        assert (pipeline.batch_size, pipeline.learning_rate) == expected
        assert (pipeline.configs, pipeline.full_simulations) == (("square8_2p",), 20)
    first = json.loads(done.stdout)["variants"][0]
    assert [first[it]["pipeline.batch_size"] for it in ("settings", "control_settings")] == [32, 64]


def test_newest_model_of_each_seed_plays_the_control_of_that_seed(learn, matches) -> None:
    for _ in range(2):
        done = experiment("--cpu-minutes 2 --openings 30 --move-ms 7 --seed 5 --cores 2")
        assert learn.started == [f"{arm}/{seed}" for seed in SEEDS for arm in ARMS]
        assert sorted((job.candidate.path, job.opponent.path) for job in matches.jobs) == [
            (f"{arm}/{seed}", f"control/{seed}") for arm in ARMS[1:] for seed in SEEDS
        ]
    assert (done.returncode, learn.peak, matches.peak) == (0, 2, 2)
    assert {(job.openings, job.move_ms) for job in matches.jobs} == {(30, 7)}
    assert len({job.seed for job in matches.jobs}) == 6
    assert RunDirectory(Path("out/control/seed-1")).read().completed == Limits(cpu_s=120)
    fields = ("verdict", "cpu_seconds", "control_cpu_seconds")
    variants = json.loads(done.stdout)["variants"]
    assert [[it[name] for name in fields] for it in variants] == [
        ["better", 101, 100],
        ["worse", 102, 100],
    ]
    assert variants[1]["models"] == [f"variant-2/{seed}" for seed in SEEDS]
    assert experiment("--cpu-minutes 2 --seed 6").returncode == 2


@pytest.mark.parametrize(
    ("problem", "arm", "verdicts"),
    [("failing", "control", ["failed", "failed"]), ("untrained", "variant-1", ["failed", "worse"])],
)
def test_arm_without_a_trained_model_fails_its_comparisons(learn, problem, arm, verdicts) -> None:
    setattr(learn, problem, arm)
    done = experiment("--openings 20")
    assert [it["verdict"] for it in json.loads(done.stdout)["variants"]] == verdicts
    assert done.returncode == 1


def test_signal_stops_the_runs_and_starts_no_more(learn, matches) -> None:
    learn.interrupts = True
    assert experiment("--cores 2").returncode == 1
    assert (len(learn.started), learn.running, matches.jobs) == (2, set(), [])


def test_later_runs_use_the_saved_copy_of_the_starting_model(learn) -> None:
    file = Path(shutil.copyfile(blob_path(CHAMPION), "model.safetensors"))
    for number in (1, 5):
        assert experiment(f"--from {file} --data no-node --run {number}").returncode == 0
        file.unlink(missing_ok=True)
    assert learn.started == ["control/seed-1", "variant-1/seed-2"]
    for name in learn.started:
        directory = RunDirectory(Path("out", name))
        assert directory.read().start.sha256 == CHAMPION
        assert (directory.start_files / CHAMPION).read_bytes() == blob_path(CHAMPION).read_bytes()
