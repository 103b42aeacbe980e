"""When a training job is queued, and which shards, parent and device it uses."""

import msgspec
import pytest
from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.devices import LARGE_MODEL_BYTES
from ringrift.cluster.pipeline.training import training_jobs as controller
from ringrift.cluster.pipeline.training.fine_tuning import MIN_GAMES
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.reports import MAX_SHARD_DECISIONS
from ringrift.cluster.state.results import Done, Queued
from ringrift.cluster.state.work import MAX_TRAINING_SHARDS, TrainingWork
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.presets import TRUNKS
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    ledger_with_nodes,
    make_abilities,
    make_boot,
    sha,
    shard,
    training,
    training_outcome,
    win_promotion,
)

PIPELINE = PipelineSettings(min_new_samples=320, evaluation_share=1.0)
WEAK = (18, 2, 0)


def test_new_samples_trigger_one_job_from_the_newest_model() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    assert controller.schedule_training(ledger.state, PIPELINE) == []
    ledger.register(2)
    due = controller.schedule_training(ledger.state, PIPELINE)
    assert len(due) == 1 and isinstance(due[0], c.AddWork)
    payload = due[0].payload
    assert isinstance(payload, TrainingWork)
    assert (payload.shards, payload.parent) == ((sha(1), sha(2)), None)
    assert (payload.new_rows, payload.games_seen, payload.rows_seen) == (320, 64, 320)
    item = ledger.add(payload)
    assert controller.schedule_training(ledger.state, PIPELINE) == []
    ledger.do(c.CancelWork(item=item, by="n"))
    model = ledger.publish(7, games=64)
    ledger.do(c.SetGenerator(config=CONFIG, model=model, reason="newest"))
    ledger.register(3)
    assert controller.count_new_samples(ledger.state, CONFIG) == 160
    assert controller.schedule_training(ledger.state, PIPELINE) == []
    ledger.register(4)
    (again,) = controller.schedule_training(ledger.state, PIPELINE)
    assert isinstance(again, c.AddWork) and isinstance(again.payload, TrainingWork)
    assert (again.payload.parent, again.payload.games_seen) == (model, 128)
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert controller.schedule_training(ledger.state, PIPELINE) == []


def test_job_is_valid_for_very_large_sample_counts() -> None:
    ledger = Ledger.bootstrap()
    for number in range(1, 201):
        many = msgspec.structs.replace(
            shard(number, games=10_000),
            full_rows=MAX_SHARD_DECISIONS,
            decisions=MAX_SHARD_DECISIONS,
        )
        ledger.do(c.RegisterShard(item=1, claim=1, shard=many))
    (due,) = controller.schedule_training(ledger.state, PIPELINE)
    assert c.decode_command(c.encode_command(due)) == due


def test_failed_job_is_retried_only_after_new_samples() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    ledger.register(2)
    (due,) = controller.schedule_training(ledger.state, PIPELINE)
    assert isinstance(due, c.AddWork)
    item = ledger.add(due.payload, attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    assert controller.schedule_training(ledger.state, PIPELINE) == []
    ledger.register(3)
    ledger.register(4)
    (again,) = controller.schedule_training(ledger.state, PIPELINE)
    # The first two shards were never trained on, so their samples are still new.
    assert isinstance(again, c.AddWork) and isinstance(again.payload, TrainingWork)
    assert again.payload.new_rows == 640


def test_lost_shards_are_subtracted_from_totals_without_delaying_training() -> None:
    ledger = Ledger.bootstrap()
    for number in range(1, 5):
        ledger.register(number)
    ledger.publish(7, games=96)
    before = ledger.state.configs.rows[CONFIG]
    assert (before.games_fitted, before.rows_fitted) == (96, 96)
    assert isinstance(ledger.do(c.ForgetShards(shards=(sha(2), sha(4), sha(99)))), Done)
    row, totals = ledger.state.configs.rows[CONFIG], ledger.state.shards.totals_for(CONFIG)
    assert (totals.games, totals.full_rows) == (64, 320)
    assert (row.games_fitted, row.rows_fitted) == (64, 96)
    ledger.state.check()
    ledger.register(2)  # A replica reappears.
    assert controller.count_new_samples(ledger.state, CONFIG) == 480 - 96


def test_job_uses_only_files_on_reachable_nodes() -> None:
    ledger, unreachable = ledger_with_nodes("m"), frozenset({"n"})
    for number in (1, 2, 3):
        ledger.register(number)
    older, newest = (ledger.publish(number, state=sha(100 + number)) for number in (7, 8))
    for number in (4, 5):
        ledger.register(number)
    ledger.do(c.ReportFiles(node="m", has=(sha(2), sha(5), older)))
    (job,) = controller.schedule_training(ledger.state, PIPELINE)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    assert (job.payload.parent, job.payload.parent_state) == (newest, sha(108))
    (job,) = controller.schedule_training(ledger.state, PIPELINE, unreachable)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    assert (job.payload.parent, job.payload.parent_state) == (older, None)
    assert job.payload.shards == (sha(2), sha(5))
    assert job.payload.new_rows == 2 * shard(2).full_rows  # The other samples cannot be drawn.
    assert controller.schedule_training(ledger.state, PIPELINE, unreachable | {"m"}) == []


def test_training_restarts_only_if_no_member_holds_a_model() -> None:
    ledger = ledger_with_nodes("m")
    model = ledger.publish(7)
    for number in (2, 3):
        ledger.register(number)
    ledger.do(c.ReportFiles(node="m", has=(model,)))
    ledger.do(c.ReportFiles(node="n", lacks=(model,)))
    assert controller.schedule_training(ledger.state, PIPELINE, frozenset({"m"})) == []
    ledger.do(c.RevokeMember(member="m", by="n"))
    (job,) = controller.schedule_training(ledger.state, PIPELINE)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    assert job.payload.parent is None
    ledger.do(c.ReportFiles(node="n", lacks=(sha(1), sha(2), sha(3))))
    assert controller.schedule_training(ledger.state, PIPELINE) == []  # No shards are available.


def test_window_lists_newest_shards_in_chronological_order() -> None:
    ledger = Ledger.bootstrap()
    for number in (5, 3, 8, 1):
        ledger.register(number)
    assert due_shards(ledger, 20_000) == (sha(5), sha(3), sha(8), sha(1))
    # With 640 samples, window starts of 250 and 280 give windows of 301 and 328.
    assert due_shards(ledger, 250) == (sha(8), sha(1))
    assert due_shards(ledger, 280) == (sha(3), sha(8), sha(1))


def due_shards(ledger: Ledger, start: int) -> tuple[str, ...]:
    """Return the next job's shards for a given window start."""
    settings = msgspec.structs.replace(PIPELINE, window_start_samples=start)
    (due,) = controller.schedule_training(ledger.state, settings)
    assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
    return due.payload.shards


def test_three_regressions_revert_training_to_the_champion_once() -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(1)
    win_promotion(ledger, champion)
    parent = champion
    for number in (2, 3, 4):
        assert trigger_job(ledger).parent == parent
        parent = ledger.publish(number, parent=parent)
        ledger.record(parent, champion, *WEAK)
    returning = trigger_job(ledger)
    assert returning.parent == champion
    assert returning.rollback is not None and "3 " in returning.rollback
    ledger.publish(5, parent=champion)
    assert (trigger_job(ledger).parent, trigger_job(ledger).rollback) == (sha(5), None)


def test_job_after_a_failure_resets_the_optimizer_and_does_not_revert() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item = ledger.add(training((sha(1),)), priority=1000)
    done = msgspec.structs.replace(training_outcome(sha(5)), state=sha(77))
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=done))
    fail_job(ledger, job := trigger_job(ledger))
    assert (job.parent, job.parent_state) == (sha(5), sha(77))
    assert (trigger_job(ledger).parent, trigger_job(ledger).parent_state) == (sha(5), None)
    win_promotion(ledger, sha(5))
    for number in (6, 7, 8):
        ledger.record(ledger.publish(number, parent=sha(number - 1)), sha(5), *WEAK)
    fail_job(ledger, job := trigger_job(ledger))
    assert job.rollback is not None
    assert (trigger_job(ledger).parent, trigger_job(ledger).rollback) == (sha(8), None)


def fail_job(ledger: Ledger, job: TrainingWork) -> None:
    item = ledger.add(job, priority=1000, attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="missing file"))


def trigger_job(ledger: Ledger) -> TrainingWork:
    """Register two more shards and return the resulting training job."""
    for _ in range(2):
        ledger.register(100 + len(ledger.state.shards.rows))
    due = plan_main_track(ledger, PIPELINE)
    assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
    return due.payload


@pytest.mark.extended
def test_training_item_fits_the_command_size_limit() -> None:
    ledger = Ledger.bootstrap()
    for number in range(1, MAX_TRAINING_SHARDS + 20):
        ledger.register(number, games=1)
    (due,) = controller.schedule_training(ledger.state, PIPELINE)
    assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
    assert len(due.payload.shards) == MAX_TRAINING_SHARDS
    assert isinstance(ledger.do(due), Queued)


def test_large_model_requires_a_gpu_if_one_is_reachable() -> None:
    ledger = Ledger.bootstrap()
    large = c.ImportNetwork(
        config=CONFIG,
        model=sha(7),
        bytes=LARGE_MODEL_BYTES,
        parent=None,
        state=None,
        source="x",
        by="n",
    )
    ledger.do(large)
    ledger.register(1, games=MIN_GAMES)
    assert needs_gpu(ledger) is False
    for node, abilities in (
        ("g", make_abilities(gpu="H100")),
        ("s", make_abilities(gpu="H100", kinds=("selfplay",))),
    ):
        boot = msgspec.structs.replace(make_boot(), abilities=abilities)
        ledger.do(c.JoinMember(node=node, name=node, boot_record=boot))
    assert needs_gpu(ledger) is True
    assert needs_gpu(ledger, "g") is False
    fail_job(ledger, trigger_job(ledger))
    for number in (3, 4):
        ledger.register(number)
    assert needs_gpu(ledger) is False  # The GPU may have caused the failure.
    ledger.publish(8)
    for number in (5, 6):
        ledger.register(number)
    assert needs_gpu(ledger) is False  # The new model is small.


def plan_main_track(ledger: Ledger, settings: PipelineSettings, *unreachable: str) -> c.AddWork:
    """Return the main track's next job. A GPU node also gets a track of its own."""
    jobs = controller.schedule_training(ledger.state, settings, frozenset(unreachable))
    (job,) = (job for job in jobs if not job.payload.track)
    return job


def needs_gpu(ledger: Ledger, *unreachable: str) -> bool:
    """Return whether the next training job requires a GPU."""
    return plan_main_track(ledger, PIPELINE, *unreachable).needs.gpu


def plan_job(ledger: Ledger, settings: PipelineSettings) -> tuple[TrainingWork, bool]:
    """Return the next job and whether it requires a GPU, checking that it can be encoded."""
    job = plan_main_track(ledger, settings)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    assert c.decode_command(c.encode_command(job)) == job
    return job.payload, job.needs.gpu


def make_ledger(architecture: str | None, *, gpu: str | None, state_format=NEWEST) -> Ledger:
    """Create two nodes, optionally with a GPU, and a model with the given architecture."""
    ledger = Ledger.bootstrap(state_format=state_format)
    joined = make_boot(supports=state_format, abilities=make_abilities(gpu=gpu))
    ledger.do(c.JoinMember(node="m", name="m", boot_record=joined))
    ledger.register(1)
    publish(ledger, 7, architecture)
    for number in (2, 3):
        ledger.register(number)
    return ledger


def publish(ledger: Ledger, model: int, architecture: str | None) -> None:
    item = ledger.add(training((sha(1),), games=160), priority=999)
    outcome = training_outcome(sha(model))
    if architecture is not None:
        outcome = msgspec.structs.replace(outcome, architecture=architecture)
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=outcome))


LARGER = msgspec.structs.replace(PIPELINE, network="v3")


def test_new_architecture_trains_on_all_games_and_starts_a_lineage() -> None:
    ledger = make_ledger(TRUNKS["tiny"], gpu=None)
    larger = msgspec.structs.replace(PIPELINE, network="v2")
    usual, needs_gpu = plan_job(ledger, PIPELINE)
    assert (usual.parent, usual.preset, needs_gpu) == (sha(7), UNSET, False)
    assert usual.new_rows == 480 - 160
    job, needs_gpu = plan_job(ledger, larger)
    assert (job.parent, job.preset, needs_gpu) == (None, "v2", False)
    assert (job.new_rows, len(job.shards)) == (480, 3)
    publish(ledger, 8, TRUNKS["v2"])
    for number in (4, 5, 6, 8, 9):
        ledger.register(number)
    again, _ = plan_job(ledger, larger)
    assert (again.parent, again.preset) == (sha(8), UNSET)


def test_gpu_preset_never_replaces_the_main_track() -> None:
    for known, gpu in ((TRUNKS["tiny"], None), (TRUNKS["tiny"], "H100"), (None, "H100")):
        job, needs_gpu = plan_job(make_ledger(known, gpu=gpu), LARGER)
        assert (job.parent, job.preset, needs_gpu) == (sha(7), UNSET, False)


@pytest.mark.parametrize("network", ["", "scout", "v3"])
@pytest.mark.parametrize("config", ["hex8_2p", "square8_4p", "square19_2p"])
def test_cpu_clusters_start_with_scout(network, config) -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    for number in (1, 2, 3):
        facts = msgspec.structs.replace(shard(number), config=config)
        ledger.do(c.ImportGames(shard=facts, written_ms=7, source="elsewhere", by="n"))
    job, _ = plan_job(ledger, msgspec.structs.replace(PIPELINE, configs=(config,), network=network))
    assert (job.parent, job.preset) == (None, "scout")


def test_existing_architecture_is_kept_until_an_operator_changes_it() -> None:
    ledger = make_ledger(TRUNKS["tiny"], gpu=None)
    assert plan_job(ledger, PIPELINE)[0].parent == sha(7)
    job, _ = plan_job(ledger, msgspec.structs.replace(PIPELINE, network="scout"))
    assert (job.parent, job.preset) == (None, "scout")
