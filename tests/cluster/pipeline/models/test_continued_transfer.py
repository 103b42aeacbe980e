"""Transfers to configurations that already have models, and transfers of imported champions."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.seeding import build_transfer_item, schedule_transfers
from ringrift.cluster.pipeline.training import retirement
from ringrift.cluster.state import commands as c
from ringrift.node.api.manual_transfer import build_manual_transfer
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.actions import TransferModel
from ringrift.wire.presets import TRUNKS
from tests.support.cluster.pipeline.seeding import SeedLedger
from tests.support.cluster.state.cluster import CONFIG, training

TARGET = "square8_2p"
SETTINGS = PipelineSettings(configs=(CONFIG, TARGET), transfer_samples=1_000)


def train(ledger, config, samples) -> str:
    """Publish a model after the configuration has reached `samples` samples."""
    missing = samples - ledger.state.shards.totals_for(config).full_rows
    shard = ledger.play(missing // 10, 10, config)
    work = training((shard,), ledger.state.configs.rows[config].champion)
    work = replace(work, rows_seen=samples)
    return ledger.run(
        c.AddWork(config=config, payload=work, priority=1, max_attempts=1, timeout_s=9)
    )


def plan(ledger) -> dict[str, str]:
    return {it.config: it.payload.source for it in schedule_transfers(ledger.state, SETTINGS)}


def convert(ledger) -> str:
    return ledger.run(*schedule_transfers(ledger.state, SETTINGS))


@pytest.fixture
def ledger() -> SeedLedger:
    """Return a cluster whose target was seeded from a champion with 1,000 samples."""
    ledger = SeedLedger(TARGET)
    ledger.promote(train(ledger, CONFIG, 1_000))
    ledger.promote(convert(ledger))
    return ledger


@pytest.mark.parametrize("decide", [SeedLedger.promote, SeedLedger.reject])
def test_each_doubling_of_the_source_is_offered_once(ledger, decide):
    for samples in (2_000, 4_000):
        ledger.promote(train(ledger, CONFIG, samples - 100))
        source = train(ledger, CONFIG, samples)
        assert plan(ledger) == {}
        ledger.promote(source)
        assert plan(ledger) == {TARGET: source}
        decide(ledger, convert(ledger))
        ledger.do(c.EvictWork(items=tuple(ledger.state.work.rows)))
        assert plan(ledger) == {}


def test_conversion_replaces_nothing_until_it_is_promoted(ledger):
    own = ledger.promote(train(ledger, TARGET, 100))
    ledger.promote(train(ledger, CONFIG, 2_000))
    conversion = convert(ledger)
    ledger.promote(train(ledger, CONFIG, 4_000))
    assert plan(ledger) == {}
    assert ledger.choose_player(TARGET) == own
    ledger.promote(conversion)
    assert ledger.choose_player(TARGET) == conversion


def test_configuration_with_comparable_training_is_left_alone(ledger):
    ledger.promote(train(ledger, TARGET, 1_100))
    ledger.promote(train(ledger, CONFIG, 2_000))
    assert plan(ledger) == {}


def test_model_never_returns_to_its_source(ledger):
    ledger.promote(train(ledger, TARGET, 50_000))
    assert plan(ledger) == {}


def test_manual_transfer_in_reverse_does_not_start_a_loop(ledger):
    back = ledger.promote(train(ledger, TARGET, 100))
    item = build_transfer_item(CONFIG, ledger.state.models.rows[back], SETTINGS, "n")
    ledger.promote(ledger.run(item))
    for config, samples in ((CONFIG, 10_000), (TARGET, 50_000)):
        ledger.promote(train(ledger, config, samples))
        assert plan(ledger) == {}


def test_cancelled_conversion_is_not_queued_again(ledger):
    ledger.promote(train(ledger, CONFIG, 2_000))
    queued = ledger.do(*schedule_transfers(ledger.state, SETTINGS))
    ledger.do(c.CancelWork(item=queued.item, by="n"))
    assert plan(ledger) == {}


def test_retirement_keeps_the_source_of_a_transfer(monkeypatch):
    ledger = SeedLedger(TARGET)
    ledger.promote(train(ledger, CONFIG, 500))
    source = ledger.promote(train(ledger, CONFIG, 1_000))
    ledger.promote(convert(ledger))
    for samples in range(1_010, 1_200, 10):
        ledger.promote(train(ledger, CONFIG, samples))
    monkeypatch.setattr(retirement, "MAX_KEPT_MODELS", 8)
    monkeypatch.setattr(retirement, "MAX_SERVED_MODELS", 4)
    before = len(ledger.state.models.rows)
    for command in retirement.retire(ledger.state, SETTINGS, 0, 0):
        ledger.do(command)
    assert len(ledger.state.models.rows) < before
    assert source in ledger.state.models.rows
    assert plan(ledger) == {}


@pytest.mark.parametrize("preset", ["scout", "tiny"])
def test_imported_champion_seeds_other_configurations(preset):
    ledger = SeedLedger(TARGET)
    model = ledger.import_model(architecture=TRUNKS[preset])
    assert plan(ledger) == {}
    ledger.promote(model)
    assert plan(ledger) == ({TARGET: model} if preset == "scout" else {})


def test_imported_champion_is_a_source_for_manual_transfers():
    ledger = SeedLedger(TARGET)
    model = ledger.promote(ledger.import_model())
    _, source = build_manual_transfer(ledger.state, TransferModel(TARGET), SETTINGS, set(), "n")
    assert source.sha256 == model


def test_imported_champion_is_offered_to_seeded_configurations(ledger):
    model = ledger.promote(ledger.import_model())
    assert plan(ledger) == {TARGET: model}
    ledger.promote(convert(ledger))
    assert plan(ledger) == {}


def test_configurations_with_their_own_imports_exchange_nothing():
    ledger = SeedLedger(TARGET)
    for model in [ledger.import_model(config) for config in SETTINGS.configs]:
        ledger.promote(model)
        assert plan(ledger) == {}
    ledger.play(50, 10)
    assert plan(ledger) == {}
