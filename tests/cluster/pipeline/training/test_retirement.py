"""Permanent removal of shards and models, and the grace period before it."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.training.retirement import retire
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.files import RATING_OPPONENTS
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS, NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.titles import MAX_FORMER_HOLDERS
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.health.disks import find_crowded_nodes
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.archive import ARCHIVE_RUN_SUFFIX
from ringrift.wire.peer import SoftState
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    ledger_with_nodes,
    make_boot,
    sha,
    shard,
    training,
    win_promotion,
)
from tests.support.replacing import ConstantPatcher

SETTINGS = PipelineSettings()
# Keeps the newest 25 of 100 shards, including the reserve.
SMALL_WINDOW = replace(SETTINGS, window_start_samples=1_600)


def with_shards(state_format=NEWEST):
    ledger = Ledger.bootstrap(state_format)
    for number in range(1, 101):
        ledger.register(number)
    return ledger


@pytest.fixture
def ledger():
    return with_shards()


def shards_after(ledger, settings, *, hour):
    """Run the controller at `hour` until it is idle, and count the remaining shards."""
    ledger.clock_offset_ms = hour * 3_600_000
    for _ in range(5):
        for command in retire(ledger.state, settings, 0, ledger.clock_offset_ms):
            ledger.do(command)
    assert retire(ledger.state, settings, 0, ledger.clock_offset_ms) == []
    ledger.state.check()
    return len(ledger.state.shards.rows)


def test_shards_are_retired_after_the_grace_period_and_still_count(ledger):
    assert shards_after(ledger, SMALL_WINDOW, hour=100) == 100
    assert shards_after(ledger, SMALL_WINDOW, hour=123) == 100
    assert shards_after(ledger, SMALL_WINDOW, hour=125) == 25
    assert ledger.state.shards.totals_for(CONFIG).full_rows == 16_000


def test_older_archive_shard_is_not_retired():
    ledger = Ledger.bootstrap()
    archive = replace(shard(500), run_id=f"{500:016x}{ARCHIVE_RUN_SUFFIX}")
    ledger.do(c.ImportGames(shard=archive, written_ms=0, source="old", by="n"))
    for number in range(1, 101):
        ledger.register(number)
    shards_after(ledger, SMALL_WINDOW, hour=0)
    assert shards_after(ledger, SMALL_WINDOW, hour=25) == 26
    assert archive.sha256 in ledger.state.shards.rows


def test_undo_restarts_the_grace_period(ledger):
    shards_after(ledger, SMALL_WINDOW, hour=0)
    assert shards_after(ledger, SETTINGS, hour=1) == 100
    assert shards_after(ledger, SMALL_WINDOW, hour=50) == 100


def test_grace_period_is_not_inherited_from_an_earlier_change(ledger):
    shards_after(ledger, SMALL_WINDOW, hour=0)
    assert shards_after(ledger, replace(SETTINGS, window_start_samples=1), hour=25) == 25


def test_shard_of_an_open_training_job_is_kept(ledger):
    item = ledger.add(training((sha(1),)))
    shards_after(ledger, SMALL_WINDOW, hour=0)
    assert shards_after(ledger, SMALL_WINDOW, hour=25) == 26
    ledger.do(c.CancelWork(item=item, by="n"))
    assert shards_after(ledger, SMALL_WINDOW, hour=25) == 25


@pytest.mark.parametrize(
    "state_format", [pytest.param(LOOKAHEAD_MODELS, marks=pytest.mark.compatibility), NEWEST]
)
def test_only_shards_over_the_index_limit_are_retired_early(state_format, bounds):
    ledger = with_shards(state_format)
    assert shards_after(ledger, SMALL_WINDOW, hour=0) == 100
    bounds("ringrift.cluster.pipeline.training.retirement", MAX_INDEXED_SHARDS=60)
    assert shards_after(ledger, SMALL_WINDOW, hour=0) == 60
    assert ledger.state.shards.by_age(CONFIG)[0] == sha(41)


def test_dropped_shards_are_purged_unless_undropped_in_time(ledger):
    ledger.do(c.DropGames(config=CONFIG, selection="", shards=(sha(1), sha(2)), by="n"))
    assert shards_after(ledger, SETTINGS, hour=23) == 100
    (purge,) = retire(ledger.state, SETTINGS, 0, 25 * 3_600_000)
    ledger.do(c.UndropGames(config=CONFIG, selection="", shards=(sha(2),), by="n"))
    ledger.do(purge)
    assert shards_after(ledger, SETTINGS, hour=25) == 99
    assert sha(2) in ledger.state.shards.rows


def test_surplus_models_are_retired_before_former_champions(bounds: ConstantPatcher) -> None:
    ledger = ledger_with_nodes()
    models = [ledger.publish(number) for number in range(10, 22)]
    champion = None
    for place, model in enumerate(models):
        promoted = place % 4 == 0
        verdict = Verdict("promoted" if promoted else "rejected", champion, (), "")
        decide = c.Promote if promoted else c.Reject
        ledger.do(decide(config=CONFIG, model=model, verdict=verdict))
        champion = model if promoted else champion
    assert retire(ledger.state, SETTINGS, 0, 0) == []
    bounds("ringrift.cluster.pipeline.training.retirement", MAX_KEPT_MODELS=8)
    (command,) = retire(ledger.state, SETTINGS, 0, 0)
    # Six of the oldest eight models were rejected.
    assert command == c.RetireModels(models=(models[2], models[5], models[7]))
    ledger.do(command)
    left = [model.sha256 for model in ledger.state.models.for_config(CONFIG)]
    assert left == [model for model in models if model not in command.models]
    ledger.state.check()
    while retired := retire(ledger.state, SETTINGS, 0, 0):
        for each in retired:
            ledger.do(each)
    left = [model.sha256 for model in ledger.state.models.for_config(CONFIG)]
    assert len(left) <= 8 and {models[8], *models[-4:]} <= set(left)


@pytest.mark.parametrize("title", ["champion", "cpu-champion"])
def test_served_models_outlast_the_quota_of_other_models(bounds, title):
    bounds("ringrift.cluster.pipeline.training.retirement", MAX_KEPT_MODELS=8)
    ledger = ledger_with_nodes()
    served = [ledger.publish(10)]
    win_promotion(ledger, served[0])
    for number in range(11, 20 + MAX_FORMER_HOLDERS):
        model = ledger.publish(number)
        if title == "champion":
            win_promotion(ledger, model)
        else:
            ledger.do(c.SetCpuChampion(config=CONFIG, model=model, previous=served[-1], reason=""))
            verdict = Verdict("rejected", served[0], (), "")
            ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
        served.append(model)
        for command in retire(ledger.state, SETTINGS, 0, 0):
            ledger.do(command)
    assert {file.sha256 for file in ledger.state.needed_files()} >= set(served)


def test_former_champions_do_not_accumulate_without_limit(bounds: ConstantPatcher) -> None:
    bounds("ringrift.cluster.pipeline.training.retirement", MAX_KEPT_MODELS=8, MAX_SERVED_MODELS=3)
    ledger = ledger_with_nodes()
    for number in range(10, 90):
        model = ledger.publish(number)
        if number % 3:
            verdict = Verdict("rejected", None, (), "")
            ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
        else:
            win_promotion(ledger, model)
        if number % 6:
            continue
        for command in retire(ledger.state, SETTINGS, 0, 0):
            ledger.do(command)
        assert len(ledger.state.models.for_config(CONFIG)) <= 10 + RATING_OPPONENTS


@pytest.mark.parametrize(("crowded", "remaining"), [("n", 25), ("other", 100)])
def test_holder_near_its_floor_ends_the_grace_period(ledger, crowded, remaining):
    for _ in range(5):
        for command in retire(ledger.state, SMALL_WINDOW, 0, 0, {crowded}):
            ledger.do(command)
    assert len(ledger.state.shards.rows) == remaining


def test_ephemeral_worker_is_crowded_only_by_its_own_floor(ledger):
    boot = replace(make_boot(), ephemeral=True)
    ledger.do(c.JoinMember(node="spot", name="spot", boot_record=boot))
    rows = ledger.state.members.rows
    rows["spot"] = replace(rows["spot"], role="node")
    assert find_crowded_nodes(ledger.state, {}, {"n", "spot"}) == {"n"}
    blocked = SoftState(hindered=(("selfplay", BlockReason(BlockCode.DISK, "1 GB").encode()),))
    assert find_crowded_nodes(ledger.state, {"spot": blocked}, set()) == {"spot"}
