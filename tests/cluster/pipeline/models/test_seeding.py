"""Automatic and manual transfer of models between game configurations."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.seeding import find_waiting_configs, schedule_transfers
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training.training_jobs import (
    compute_required_new_samples,
    compute_training_window,
    plan_training_job,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.work import TransferOutcome
from ringrift.node.api.manual_transfer import build_manual_transfer
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.actions import TransferModel
from ringrift.wire.http.requests import RequestError
from ringrift.wire.presets import TRUNKS
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    sha,
    shard,
    training,
    training_outcome,
)

LARGE, MULTIPLAYER = "square19_2p", "hexagonal_4p"
SETTINGS = PipelineSettings(configs=(MULTIPLAYER, LARGE, CONFIG), transfer_samples=1_000)
SCOUT = TRUNKS["scout"]


def new_cluster(state_format=NEWEST) -> Ledger:
    ledger = Ledger.bootstrap(state_format)
    for config in SETTINGS.configs:
        ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    return ledger


def add_games(ledger, config, games, samples) -> str:
    facts = replace(
        shard(ledger.state.index + 100),
        config=config,
        games=games,
        decisions=samples,
        full_rows=samples,
    )
    ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
    return facts.sha256


def finish(ledger, outcome) -> None:
    claimed = ledger.claim()
    ledger.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))


def train(ledger, config, samples=1_000, architecture=SCOUT, parent=None) -> str:
    work = training((add_games(ledger, config, 100, samples),), parent)
    ledger.add(replace(work, rows_seen=samples), priority=1_000, config=config)
    model = sha(ledger.state.index + 10_000)
    finish(ledger, replace(training_outcome(model), architecture=architecture))
    return model


def promote(ledger, config, model) -> str:
    verdict = Verdict("promoted", ledger.state.configs.rows[config].champion, (), "stronger")
    ledger.do(c.Promote(config=config, model=model, verdict=verdict))
    return model


def planned_sources(ledger, settings=SETTINGS, unreachable=frozenset()) -> dict[str, str]:
    commands = schedule_transfers(ledger.state, settings, unreachable)
    return {command.config: command.payload.source for command in commands}


def seed_large_board(ledger) -> tuple[str, str]:
    source = promote(ledger, CONFIG, train(ledger, CONFIG))
    [command] = schedule_transfers(ledger.state, replace(SETTINGS, configs=(LARGE,)))
    ledger.do(command)
    finish(ledger, TransferOutcome(sha(7), 1_000, SCOUT))
    return source, sha(7)


def test_new_cluster_plays_only_the_cheapest_configuration():
    ledger = new_cluster()
    assert find_waiting_configs(ledger.state, SETTINGS) == {LARGE: CONFIG, MULTIPLAYER: CONFIG}
    assert list(ShareAllocator().compute(ledger.state, SETTINGS, None, 5_000).views) == [CONFIG]
    assert planned_sources(ledger) == {}


def test_champion_is_transferred_once_it_has_trained_long_enough():
    ledger = new_cluster()
    promote(ledger, CONFIG, train(ledger, CONFIG, samples=500))
    mature = train(ledger, CONFIG, samples=1_000)
    assert planned_sources(ledger) == {}
    promote(ledger, CONFIG, mature)
    assert planned_sources(ledger) == {LARGE: mature, MULTIPLAYER: mature}
    assert planned_sources(ledger, unreachable={"n"}) == {}
    for command in schedule_transfers(ledger.state, SETTINGS):
        ledger.do(command)
    assert planned_sources(ledger) == {}


@pytest.mark.parametrize(("decision", "is_ready"), [("rejected", True), ("undecided", False)])
def test_champion_is_transferred_once_a_mature_candidate_fails_to_beat_it(decision, is_ready):
    ledger = new_cluster()
    champion = promote(ledger, CONFIG, train(ledger, CONFIG, samples=500))
    mature = train(ledger, CONFIG, samples=1_000)
    ledger.do(c.Reject(config=CONFIG, model=mature, verdict=Verdict(decision, champion, (), "x")))
    assert planned_sources(ledger) == ({LARGE: champion, MULTIPLAYER: champion} if is_ready else {})


def test_source_with_the_same_player_count_is_preferred():
    ledger = new_cluster()
    ledger.do(c.SetConfigMode(config="square8_4p", mode="active", by="n"))
    two = promote(ledger, CONFIG, train(ledger, CONFIG, samples=9_000))
    four = promote(ledger, "square8_4p", train(ledger, "square8_4p"))
    assert planned_sources(ledger) == {LARGE: two, MULTIPLAYER: four}


def test_transferred_model_plays_and_trains_but_must_earn_promotion():
    ledger = new_cluster()
    source, seed = seed_large_board(ledger)
    model, row = ledger.state.models.rows[seed], ledger.state.configs.rows[LARGE]
    assert (model.parent, model.transferred_from) == (source, CONFIG)
    assert (model.verdict, row.champion) == (None, None)
    assert LARGE not in find_waiting_configs(ledger.state, SETTINGS)
    assert seed in [command.model for command in choose_selfplay_models(ledger.state)]
    add_games(ledger, LARGE, 100, 2_000)
    [job] = plan_training_job(ledger.state, row, SETTINGS, frozenset())
    assert job.payload.parent == seed


def test_promoting_a_transferred_model_keeps_its_descendants():
    ledger = new_cluster()
    _, seed = seed_large_board(ledger)
    child = train(ledger, LARGE, parent=seed)
    promote(ledger, LARGE, seed)
    [job] = plan_training_job(ledger.state, ledger.state.configs.rows[LARGE], SETTINGS, frozenset())
    assert job.payload.parent == child


@pytest.mark.parametrize(
    "change", [{"transfer": False}, {"network": "v2"}, {"warm_start": "heuristic-2"}]
)
def test_settings_that_choose_another_start_disable_transfer(change):
    ledger, settings = new_cluster(), replace(SETTINGS, **change)
    promote(ledger, CONFIG, train(ledger, CONFIG))
    assert planned_sources(ledger, settings) == find_waiting_configs(ledger.state, settings) == {}


def pause(ledger):
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))


def fail_selfplay(ledger):
    item = ledger.add(attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="crashed"))


def never_promote(ledger):
    train(ledger, CONFIG, samples=2_000)


def train_another_architecture(ledger):
    promote(ledger, CONFIG, train(ledger, CONFIG, architecture=TRUNKS["tiny"]))


@pytest.mark.parametrize("fault", [pause, fail_selfplay, never_promote, train_another_architecture])
def test_next_cheapest_configuration_takes_over_from_an_unusable_source(fault):
    ledger = new_cluster()
    fault(ledger)
    assert find_waiting_configs(ledger.state, SETTINGS) == {MULTIPLAYER: LARGE}


def test_cancelled_transfer_is_not_repeated():
    ledger = new_cluster()
    promote(ledger, CONFIG, train(ledger, CONFIG))
    for command in schedule_transfers(ledger.state, SETTINGS):
        ledger.do(c.CancelWork(item=ledger.do(command).item, by="n"))
    assert planned_sources(ledger) == find_waiting_configs(ledger.state, SETTINGS) == {}


def request_transfer(ledger, config, source=None):
    request = TransferModel(config=config, source=source)
    return build_manual_transfer(ledger.state, request, SETTINGS, frozenset(), "operator")[0]


def test_manual_transfer_does_not_wait_for_a_mature_champion():
    ledger = new_cluster()
    champion = promote(ledger, CONFIG, train(ledger, CONFIG, samples=10))
    for source in (None, champion):
        command = request_transfer(ledger, LARGE, source)
        assert (command.payload.source, command.by) == (champion, "operator")


def test_impossible_manual_transfers_are_refused():
    ledger = new_cluster()
    with pytest.raises(RequestError) as no_source:
        request_transfer(ledger, LARGE)
    assert no_source.value.status == 409
    source, _ = seed_large_board(ledger)
    tiny = train(ledger, CONFIG, architecture=TRUNKS["tiny"])
    cases = [(CONFIG, source, 409), (LARGE, source, 409), (LARGE, tiny, 409), (LARGE, "ffff", 404)]
    for config, model, status in [*cases, ("hex8_3p", source, 404)]:
        with pytest.raises(RequestError) as refused:
            request_transfer(ledger, config, model)
        assert refused.value.status == status


def test_long_games_need_as_many_games_as_short_ones():
    ledger, limit = new_cluster(), SETTINGS.max_samples_per_game
    add_games(ledger, CONFIG, 5_000, 5_000 * limit)
    add_games(ledger, LARGE, 5_000, 5_000 * limit * 8)
    for compute in (compute_required_new_samples, compute_training_window):
        short, long = (compute(ledger.state, config, SETTINGS) for config in (CONFIG, LARGE))
        assert long == 8 * short
