"""Training jobs: convergence, determinism, checkpoints and failure handling."""

import hashlib
import itertools
import os
import re
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import msgspec
import numpy as np
import pytest
import torch

from ringrift.engine.config import Config
from ringrift.train.data.batches import Batch
from ringrift.train.data.dataset import DatasetError
from ringrift.train.data.shards import ShardFile
from ringrift.train.network import initial_network
from ringrift.train.network.weights import (
    CheckpointError,
    WeightsError,
    WeightsInfo,
    load_weights,
    save_weights,
)
from ringrift.train.training.learner import (
    WARM_UP_ROWS,
    Learner,
    StepLosses,
    choose_average_half_life,
)
from ringrift.train.training.trainer import TrainingContext, TrainingError, train_model
from ringrift.wire.job import EXPORT_UNIT, SHARDS_UNIT, Progress, TrainingDone, TrainingJob, Weights
from tests.support.replacing import ConstantPatcher

MakeShard = Callable[..., ShardFile]
HEX8 = Config.parse("hex8_2p")
CHANNELS = 32
"""The width of `scout`. Any other needs its own kernels."""


@pytest.fixture(scope="module", autouse=True)
def _one_thread():
    before = torch.get_num_threads()
    torch.set_num_threads(1)
    yield
    torch.set_num_threads(before)


@pytest.fixture(scope="session")
def shard(make_shard: MakeShard, tmp_path_factory: pytest.TempPathFactory) -> Weights:
    file = make_shard(tmp_path_factory.mktemp("fit"), games=40)
    return Weights(file.sha256, str(file.path))


@pytest.fixture(scope="session")
def exports(tmp_path_factory: pytest.TempPathFactory) -> str:
    return str(tmp_path_factory.mktemp("exports"))


@pytest.fixture
def small_parent(tmp_path: Path) -> Weights:
    """Return a small model. Training keeps the parent's architecture."""
    network = initial_network(HEX8, seed=1, blocks=1, channels=CHANNELS)
    # Give batch normalization non-default statistics, which training must preserve.
    network.train()
    with torch.no_grad():
        network(torch.rand(4, network.architecture.planes, 9, 9))
    info = WeightsInfo(
        config="hex8_2p", architecture=network.architecture, parent=None, run_id="0" * 32
    )
    file = save_weights(tmp_path, network, info)
    return Weights(file.sha256, str(file.path))


MakeJob = Callable[..., TrainingJob]


@pytest.fixture
def job(tmp_path: Path, shard: Weights, small_parent: Weights, exports: str) -> MakeJob:
    """Return a factory for short training jobs that start from `small_parent`."""

    def make(**changes: object) -> TrainingJob:
        fields: dict[str, object] = {
            "config": "hex8_2p",
            "run_id": "7" * 32,
            "out_dir": str(tmp_path / "out"),
            "shards": (shard,),
            "new_rows": 300,
            "batch_size": 64,
            "parent": small_parent,
            "export_dir": exports,
        }
        return TrainingJob(**(fields | changes))  # pyright: ignore[reportArgumentType]

    return make


def make_context(
    reports: list[Progress] | None = None,
    stop: Callable[[], bool] = lambda: False,
    clock: Callable[[], float] = lambda: 0.0,
) -> TrainingContext:
    report = ([] if reports is None else reports).append
    return TrainingContext(report, stop, note=pytest.fail, clock=clock)


def run(spec: TrainingJob, reports: list[Progress] | None = None) -> TrainingDone:
    done = train_model(spec, make_context(reports))
    assert done is not None
    return done


def continue_from(done: TrainingDone) -> dict[str, Weights]:
    """Return the job fields needed to continue from a finished job."""
    assert done.state_path is not None and done.state_sha256 is not None
    return {
        "parent": Weights(done.sha256, done.path),
        "parent_state": Weights(done.state_sha256, done.state_path),
    }


@pytest.mark.extended
def test_losses_decrease_across_jobs(job: MakeJob):
    reports: list[Progress] = []
    first = run(job(new_rows=500, learning_rate=0.005), reports)
    second = run(job(new_rows=500, run_id="8" * 32, learning_rate=0.005, **continue_from(first)))
    assert second.policy_loss < first.policy_loss
    assert second.value_loss < first.value_loss
    assert first.parameters_changed
    # An uninformed prediction of the winner has a loss of ln 2.
    assert second.value_loss < 0.6 < np.log(2)
    assert second.holdout_policy_loss is not None and first.holdout_policy_loss is not None
    assert second.holdout_policy_loss < first.holdout_policy_loss
    assert 0 < second.holdout_target_entropy < second.holdout_policy_loss
    assert second.holdout_target_entropy == pytest.approx(first.holdout_target_entropy)
    assert reports[0].unit == EXPORT_UNIT, "nodes identify the training stage by this unit"
    assert reports[-1].done == reports[-1].total == first.rows_drawn
    assert reports[-1].metrics["value_loss"] > 0
    assert reports[-1].metrics["reuse"] == first.reuse == 4


@pytest.mark.extended
def test_candidate_records_parent_and_run_id(job: MakeJob, small_parent: Weights):
    done = run(job())
    info, network = load_weights(Path(done.path), HEX8, done.sha256)
    assert (info.parent, info.run_id) == (small_parent.sha256, "7" * 32)
    assert info.budget is not None
    assert re.fullmatch(r"\d+% full with 8 simulations, \d+% cheap with 8 simulations", info.budget)
    assert network.architecture.blocks == 1
    assert done.bytes == Path(done.path).stat().st_size


def test_samples_drawn_equal_new_samples_times_reuse(job: MakeJob):
    done = run(job(new_rows=100, max_reuse=2.5))
    assert done.rows_drawn == 250
    assert done.reuse == 2.5
    assert done.steps == 4


@pytest.mark.extended
def test_learning_rate_zero_changes_nothing(job: MakeJob):
    """Both the published weights and the optimizer state stay the same."""
    first = run(job(new_rows=50))
    assert first.parameters_changed
    idle = run(job(learning_rate=0, **continue_from(first)))
    assert not idle.parameters_changed
    before = load_weights(Path(first.path), HEX8)[1].state_dict()
    later = load_weights(Path(idle.path), HEX8)[1].state_dict()
    for name, tensor in before.items():
        assert tensor.numpy().tobytes() == later[name].numpy().tobytes()
    continued = run(job(run_id="9" * 32, new_rows=50, **continue_from(first)))
    idled_first = run(job(run_id="9" * 32, new_rows=50, **continue_from(idle)))
    one, two = (load_weights(Path(d.path), HEX8)[1].state_dict() for d in (continued, idled_first))
    assert all(torch.equal(tensor, two[name]) for name, tensor in one.items())


@pytest.mark.extended
def test_training_is_deterministic(job: MakeJob, tmp_path: Path):
    one = run(job(out_dir=str(tmp_path / "a"), new_rows=100))
    two = run(job(out_dir=str(tmp_path / "b"), new_rows=100))
    other = run(job(out_dir=str(tmp_path / "c"), new_rows=100, run_id="8" * 32))
    assert one.sha256 == two.sha256 != other.sha256
    assert one.state_sha256 == two.state_sha256


class Killed(BaseException):
    """Simulated SIGKILL."""


@pytest.mark.extended
@pytest.mark.parametrize("at", [1, 5, 17])
def test_killed_job_resumes_to_same_candidate(job: MakeJob, tmp_path: Path, at: int):
    """The fake clock triggers a checkpoint at every step, and the kill comes just before one."""
    checkpoints = tmp_path / "checkpoints"
    spec = job(checkpoint_dir=str(checkpoints))
    seconds = iter(range(0, 10**9, 30))
    uninterrupted = run(job())
    reports: list[Progress] = []

    def report(progress: Progress) -> None:
        reports.append(progress)
        if progress.unit == "rows" and len(reports) == at + 1:
            raise Killed

    with pytest.raises(Killed):
        train_model(
            spec, TrainingContext(report, lambda: False, pytest.fail, lambda: float(next(seconds)))
        )
    assert not list((tmp_path / "out").glob("*.partial"))
    reports.clear()
    resumed = train_model(spec, make_context(reports, clock=lambda: float(next(seconds))))
    assert resumed is not None
    assert (resumed.sha256, resumed.state_sha256) == (
        uninterrupted.sha256,
        uninterrupted.state_sha256,
    )
    assert resumed.policy_loss == uninterrupted.policy_loss
    # Only the interrupted step is repeated.
    assert len([p for p in reports if p.unit == "rows"]) == uninterrupted.steps - (at - 1)
    reports.clear()
    # Rerunning a finished job returns the same candidate without further steps.
    again = train_model(spec, make_context(reports))
    assert again is not None
    assert again.sha256 == uninterrupted.sha256
    assert not [p for p in reports if p.unit == "rows"]
    assert (
        train_model(job(checkpoint_dir=str(checkpoints), new_rows=50), make_context()) is not None
    )
    assert len(list(checkpoints.iterdir())) == 1


@pytest.mark.extended
def test_stopped_job_resumes_from_checkpoint(job: MakeJob, tmp_path: Path):
    polls: list[bool] = []

    def stop() -> bool:
        polls.append(True)
        return len(polls) == 9

    spec = job(checkpoint_dir=str(tmp_path / "checkpoints"))
    assert train_model(spec, make_context(stop=stop)) is None
    reports: list[Progress] = []
    resumed = train_model(spec, make_context(reports, clock=iter(range(10**9)).__next__))
    assert resumed is not None
    assert resumed.sha256 == run(job()).sha256
    assert len([p for p in reports if p.unit == "rows"]) < resumed.steps


@pytest.mark.extended
def test_job_resumes_from_another_nodes_checkpoint(job: MakeJob, tmp_path: Path):
    polls: list[bool] = []

    def stop() -> bool:
        polls.append(True)
        return len(polls) == 9

    assert train_model(job(checkpoint_dir=str(tmp_path / "here")), make_context(stop=stop)) is None
    (path,) = (tmp_path / "here").iterdir()
    saved = Weights(sha256=hashlib.sha256(path.read_bytes()).hexdigest(), path=str(path))
    spec = job(checkpoint_dir=str(tmp_path / "there"), checkpoint=saved)
    reports: list[Progress] = []
    resumed = train_model(spec, make_context(reports, clock=iter(range(10**9)).__next__))
    assert resumed is not None and resumed.sha256 == run(job()).sha256
    assert len([p for p in reports if p.unit == "rows"]) < resumed.steps

    # A checkpoint that is damaged or for a different dataset is ignored.
    notes: list[str] = []
    fewer = job(checkpoint_dir=str(tmp_path / "third"), checkpoint=saved, window_rows=20)
    assert (
        train_model(fewer, TrainingContext(lambda _: None, lambda: False, notes.append)) is not None
    )
    path.write_bytes(b"cut off")
    damaged = job(checkpoint_dir=str(tmp_path / "fourth"), checkpoint=saved)
    again = train_model(damaged, TrainingContext(lambda _: None, lambda: False, notes.append))
    assert again is not None and again.sha256 == resumed.sha256
    assert ["from step 0" in note for note in notes] == [True, True]


@pytest.mark.extended
def test_damaged_checkpoint_is_reported_and_deleted(job: MakeJob, tmp_path: Path):
    checkpoints = tmp_path / "checkpoints"
    spec = job(checkpoint_dir=str(checkpoints), new_rows=50)
    stops = iter([False, False, True])
    assert train_model(spec, make_context(stop=lambda: next(stops))) is None
    (path,) = checkpoints.iterdir()
    path.write_bytes(path.read_bytes()[:-100])
    with pytest.raises(TrainingError, match=r"damaged and has been deleted"):
        run(spec)
    assert run(spec).sha256 == run(job(new_rows=50)).sha256


@pytest.mark.parametrize("allowed_polls", [0, 3])
def test_stopped_job_publishes_nothing(job: MakeJob, tmp_path: Path, allowed_polls: int):
    """`stop` is polled before each shard and step. Stop immediately, or after two steps."""
    polls: list[bool] = []

    def stop() -> bool:
        polls.append(True)
        return len(polls) > allowed_polls

    assert train_model(job(), make_context(stop=stop)) is None
    assert len(polls) == allowed_polls + 1
    assert not (tmp_path / "out").exists()


@pytest.mark.extended
def test_out_of_memory_splits_step_into_micro_batches(
    job: MakeJob, monkeypatch: pytest.MonkeyPatch
):
    forward_backward, notes = Learner.forward_backward, list[str]()

    handled = []

    def with_limited_memory(learner: Learner, batches: list[Batch], learning: bool) -> StepLosses:
        if max(batch.rows for batch in batches) > 20:
            raise RuntimeError("MPS backend out of memory")
        return forward_backward(learner, batches, learning)

    monkeypatch.setattr(Learner, "forward_backward", with_limited_memory)
    monkeypatch.setattr(torch.cuda, "empty_cache", lambda: handled.append(sys.exception()))
    assert train_model(
        job(), TrainingContext(lambda progress: None, lambda: False, note=notes.append)
    )
    assert notes == [
        f"GPU out of memory; retrying with micro-batches of {rows}." for rows in (32, 16)
    ]
    assert handled == [None, None]  # A live traceback would keep the memory in use.


def test_non_finite_loss_fails_job(job: MakeJob, tmp_path: Path):
    network = initial_network(HEX8, seed=1, blocks=1, channels=CHANNELS)
    with torch.no_grad():
        network.policy.weight.fill_(3e38)
    info = WeightsInfo(
        config="hex8_2p", architecture=network.architecture, parent=None, run_id="0" * 32
    )
    file = save_weights(tmp_path, network, info)
    with pytest.raises(TrainingError, match="at step 0: the loss is not finite"):
        run(job(parent=Weights(file.sha256, str(file.path))))
    assert not (tmp_path / "out").exists()


@pytest.mark.extended
def test_sustained_loss_spike_fails_job(
    job: MakeJob, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """The weights are corrupted after step 60."""
    real_step = Learner.step

    def corrupting_step(learner: Learner, rate: float, rows: int) -> bool:
        if learner.rows == 60 * 64:
            with torch.no_grad():
                learner.network.policy.weight.mul_(1000)
        return real_step(learner, rate, rows)

    monkeypatch.setattr(Learner, "step", corrupting_step)
    with pytest.raises(TrainingError, match=r"at step 63: the loss .* for 3 steps in a row"):
        run(job(new_rows=1_100))
    assert not (tmp_path / "out").exists()


def test_missing_samples_or_invalid_parent_is_rejected(job: MakeJob, tmp_path: Path):
    with pytest.raises(TrainingError, match="no new samples"):
        run(job(new_rows=0))
    with pytest.raises(WeightsError, match="cannot be read"):
        run(job(parent=Weights("0" * 64, str(tmp_path / "absent"))))
    with pytest.raises(DatasetError, match="no full-search samples"):
        run(job(shards=()))
    with pytest.raises(WeightsError, match=r"hex8_2p.*square8_2p"):
        run(job(config="square8_2p"))
    assert not (tmp_path / "out").exists()


@pytest.mark.extended
def test_mismatched_or_damaged_optimizer_state_is_rejected(job: MakeJob, small_parent: Weights):
    saved = continue_from(run(job(new_rows=50)))
    with pytest.raises(TrainingError, match=r"belongs to weights .*, not to parent"):
        run(job(parent=small_parent, parent_state=saved["parent_state"]))
    path = Path(saved["parent_state"].path)
    path.write_bytes(path.read_bytes()[:-1])
    with pytest.raises(CheckpointError, match="expected SHA-256"):
        run(job(**saved))


@pytest.mark.extended
def test_full_disk_preserves_earlier_files(
    job: MakeJob, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    first = run(job(new_rows=50))
    before = {path: path.read_bytes() for path in (tmp_path / "out").iterdir()}

    def raise_disk_full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", raise_disk_full)
    with pytest.raises(OSError, match="No space left on device"):
        run(job(new_rows=50, run_id="8" * 32, **continue_from(first)))
    assert {path: path.read_bytes() for path in (tmp_path / "out").iterdir()} == before


@pytest.mark.extended
def test_job_without_parent_starts_from_seeded_weights(job: MakeJob):
    done = run(job(parent=None, new_rows=10, max_reuse=1, learning_rate=0, heads=()))
    info, network = load_weights(Path(done.path), HEX8)
    drawn = initial_network(HEX8, int("7" * 32, 16)).state_dict()
    assert info.parent is None
    assert all(torch.equal(drawn[name], tensor) for name, tensor in network.state_dict().items())


@pytest.mark.extended
def test_job_fails_if_no_full_search_sample_is_drawn(job: MakeJob):
    """A single sample may come from a cheap search, which has no policy target."""
    refused = 0
    for run_id in range(30):
        spec = msgspec.structs.replace(job(new_rows=1, max_reuse=1), run_id=f"{run_id:032x}")
        try:
            done = run(spec)
        except TrainingError as error:
            assert str(error).startswith("No full-search samples")
            refused += 1
        else:
            assert done.rows_drawn == 1
    assert 0 < refused < 30


@pytest.mark.parametrize("rows", [64, 1024])
def test_warmup_steps_do_not_depend_on_batch_size(rows: int) -> None:
    def rate(steps: int, last: int = rows) -> float:
        return Learner.learning_rate(SimpleNamespace(rows=steps * rows), 0.1, last, rows)

    rates = [rate(steps) for steps in (0, 15, 31, 40)]
    assert rates == pytest.approx([0.1 / 32, 0.05, 0.1, 0.1])
    assert rate(6, last=rows // 4) < rate(6)


@pytest.mark.extended
def test_warmup_runs_only_for_new_optimizer(
    job: MakeJob, monkeypatch: pytest.MonkeyPatch, bounds: ConstantPatcher
):
    rates: list[float] = []
    real_step = Learner.step

    def recording_step(learner: Learner, rate: float, rows: int) -> bool:
        rates.append(rate)
        return real_step(learner, rate, rows)

    monkeypatch.setattr(Learner, "step", recording_step)
    bounds("ringrift.train.training.learner", WARM_UP_ROWS=256, WARM_UP_STEPS=4)
    assert WARM_UP_ROWS > 256
    first = run(job(new_rows=100, learning_rate=0.01))
    assert rates[:5] == pytest.approx([0.0025, 0.005, 0.0075, 0.01, 0.01])
    rates.clear()
    run(job(new_rows=100, learning_rate=0.01, **continue_from(first)))
    assert rates == [0.01] * len(rates)
    rates.clear()
    run(job(new_rows=100, learning_rate=0.01, parent=continue_from(first)["parent"]))
    assert rates[0] == pytest.approx(0.0025)


@pytest.mark.extended
def test_shards_are_exported_in_parallel(
    job: MakeJob, shard: Weights, make_shard: MakeShard, tmp_path: Path
):
    file, reports = make_shard(tmp_path, first_game=40, games=1), list[Progress]()
    shards = (shard, Weights(file.sha256, str(file.path)))
    several = job(shards=shards, threads=2, export_dir=str(tmp_path / "new"))
    assert train_model(several, make_context(reports, stop=lambda: bool(reports))) is None
    assert reports[0].unit == SHARDS_UNIT


@pytest.mark.extended
def test_model_that_diverges_in_the_last_step_is_not_published(job: MakeJob) -> None:
    spec = job(new_rows=64, max_reuse=1.0, learning_rate=1e12)
    with pytest.raises(TrainingError, match="not published"):
        run(spec)
    assert not list(Path(spec.out_dir).glob("*.safetensors"))


@pytest.mark.extended
@pytest.mark.parametrize("fine_tune", [False, True])
def test_fine_tuning_keeps_normalization_statistics(job: MakeJob, small_parent: Weights, fine_tune):
    done = train_model(job(fine_tune=fine_tune), make_context())
    assert done is not None
    before = load_weights(Path(small_parent.path), HEX8)[1].state_dict()
    after = load_weights(Path(done.path), HEX8)[1].state_dict()
    unchanged = {name for name in before if torch.equal(before[name], after[name])}
    statistics = {name for name in before if "running_" in name}
    assert statistics
    assert unchanged & statistics == (statistics if fine_tune else set())
    assert not any(name.endswith("norm.weight") for name in unchanged)


def test_job_that_runs_out_of_time_publishes_what_it_has_trained(job: MakeJob) -> None:
    ticks = itertools.count()
    context = make_context(clock=lambda: float(next(ticks)))
    done = train_model(job(max_seconds=4), context)
    assert done is not None and done.parameters_changed
    assert (done.steps, done.rows_drawn) == (4, 4 * 64)
    assert done.reuse == done.rows_drawn / 300
    assert done.policy_loss > 0


@pytest.mark.parametrize(
    ("samples", "batch_size", "half_life"),
    [(120_000, 128, 16_000), (800_000, 1_024, 100_000), (30_000_000, 1_024, 1_024_000)],
)
def test_weight_average_is_longer_in_long_jobs(samples, batch_size, half_life) -> None:
    assert choose_average_half_life(samples, batch_size) == half_life


@pytest.mark.extended
def test_small_network_uses_the_fused_kernels_on_any_cpu(job: MakeJob, monkeypatch) -> None:
    expected = run(job()).sha256
    monkeypatch.setattr("ringrift.train.training.trainer.has_native_bfloat16", lambda _: True)
    monkeypatch.setattr(torch, "get_num_threads", lambda: 16)
    assert run(job(precision="auto")).sha256 == expected


@pytest.mark.extended
def test_training_raises_the_lookahead_version_and_never_lowers_it(job: MakeJob):
    versions, start = [], {"parent": None, "preset": "scout"}
    for requested in (1, 2, 1):
        done = run(job(new_rows=32, lookahead_version=requested, **start))
        versions.append(load_weights(Path(done.path), HEX8)[0].architecture.lookahead_version)
        start = continue_from(done)
    assert versions == [1, 2, 2]
    plain = run(job(new_rows=32, lookahead_version=2))
    assert not load_weights(Path(plain.path), HEX8)[0].architecture.outlook
