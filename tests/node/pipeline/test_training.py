"""When a fit is due, on which games and from which network: a state goes in, commands come out."""

import msgspec
import pytest
from cluster_support import (
    CONFIG,
    Ledger,
    ledger_with_replica_tracking,
    make_abilities,
    make_boot,
    sha,
    shard,
    training,
    training_outcome,
    win_promotion,
)
from msgspec import UNSET

from ringrift.node.pipeline import training as fits
from ringrift.node.pipeline.expiry import LeaseTable, LeaseTimeouts
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.formats import CPU_FALLBACK, LOOKAHEAD_MODELS, PRESET_SELECTION
from ringrift.node.state.results import Done, Queued
from ringrift.node.state.work import MAX_TRAINING_SHARDS, TrainingWork
from ringrift.wire.presets import TRUNKS

PIPELINE = PipelineSettings(fit_first_rows=320, evaluation_share=1.0)
WEAK = (18, 2, 0)


def test_training_is_due_by_new_rows_once_and_from_the_newest_network() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    assert fits.schedule_training(ledger.state, PIPELINE) == []
    ledger.register(2)
    due = fits.schedule_training(ledger.state, PIPELINE)
    assert len(due) == 1 and isinstance(due[0], c.AddWork)
    payload = due[0].payload
    assert isinstance(payload, TrainingWork)
    assert (payload.shards, payload.parent) == ((sha(1), sha(2)), None)
    assert (payload.new_rows, payload.games_seen, payload.rows_seen) == (320, 64, 320)
    item = ledger.add(payload)
    assert fits.schedule_training(ledger.state, PIPELINE) == []
    ledger.do(c.CancelWork(item=item, by="n"))
    model = ledger.publish(7, games=64)
    ledger.do(c.SetGenerator(config=CONFIG, model=model, reason="newest"))
    ledger.register(3)
    assert fits.count_new_samples(ledger.state, CONFIG) == 160
    assert fits.schedule_training(ledger.state, PIPELINE) == []
    ledger.register(4)
    (again,) = fits.schedule_training(ledger.state, PIPELINE)
    assert isinstance(again, c.AddWork) and isinstance(again.payload, TrainingWork)
    assert (again.payload.parent, again.payload.games_seen) == (model, 128)
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert fits.schedule_training(ledger.state, PIPELINE) == []


def test_a_fit_can_be_queued_however_much_was_played() -> None:
    ledger = Ledger.bootstrap()
    many = msgspec.structs.replace(shard(1), full_rows=10**12, decisions=10**12)
    ledger.do(c.RegisterShard(item=1, claim=1, shard=many))
    (due,) = fits.schedule_training(ledger.state, PIPELINE)
    assert c.decode_command(c.encode_command(due)) == due


def test_a_fit_that_failed_for_good_waits_for_new_rows_again() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    ledger.register(2)
    (due,) = fits.schedule_training(ledger.state, PIPELINE)
    assert isinstance(due, c.AddWork)
    item = ledger.add(due.payload, attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="no memory"))
    assert fits.schedule_training(ledger.state, PIPELINE) == []
    ledger.register(3)
    ledger.register(4)
    (again,) = fits.schedule_training(ledger.state, PIPELINE)
    # Nothing was learnt from the first two shards, so their rows are still new.
    assert isinstance(again, c.AddWork) and isinstance(again.payload, TrainingWork)
    assert again.payload.new_rows == 640


def test_lost_shards_count_neither_as_games_nor_as_seen_and_delay_no_fit() -> None:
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
    ledger.register(2)  # somebody had it after all
    assert fits.count_new_samples(ledger.state, CONFIG) == 480 - 96


def test_a_fit_reads_what_can_be_had_and_never_begins_anew_because_machines_are_away() -> None:
    ledger, away = ledger_with_replica_tracking("m"), frozenset({"n"})
    for number in (1, 2, 3):
        ledger.register(number)
    older, newest = (ledger.publish(number, state=sha(100 + number)) for number in (7, 8))
    for number in (4, 5):
        ledger.register(number)
    ledger.do(c.ReportFiles(node="m", has=(sha(2), sha(5), older)))
    (fit,) = fits.schedule_training(ledger.state, PIPELINE)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    assert (fit.payload.parent, fit.payload.parent_state) == (newest, sha(108))
    (fit,) = fits.schedule_training(ledger.state, PIPELINE, away)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    assert (fit.payload.parent, fit.payload.parent_state) == (older, None)
    assert fit.payload.shards == (sha(2), sha(5))
    assert fits.schedule_training(ledger.state, PIPELINE, away | {"m"}) == []


def test_a_fit_begins_anew_only_when_no_machine_of_the_cluster_has_a_network() -> None:
    ledger = ledger_with_replica_tracking("m")
    model = ledger.publish(7)
    for number in (2, 3):
        ledger.register(number)
    ledger.do(c.ReportFiles(node="m", has=(model,)))
    ledger.do(c.ReportFiles(node="n", lacks=(model,)))
    assert fits.schedule_training(ledger.state, PIPELINE, frozenset({"m"})) == []
    ledger.do(c.RevokeMember(member="m", by="n"))
    (fit,) = fits.schedule_training(ledger.state, PIPELINE)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    assert fit.payload.parent is None
    ledger.do(c.ReportFiles(node="n", lacks=(sha(1), sha(2), sha(3))))
    assert fits.schedule_training(ledger.state, PIPELINE) == []  # there is nothing to read


def test_the_window_takes_the_newest_shards_oldest_first() -> None:
    ledger = Ledger.bootstrap()
    for number in (5, 3, 8, 1):
        ledger.register(number)
    assert due_shards(ledger, 20_000) == (sha(5), sha(3), sha(8), sha(1))
    # Of 640 rows a window that starts at 160 holds 316, and one that starts at 170 holds 324.
    assert due_shards(ledger, 160) == (sha(8), sha(1))
    assert due_shards(ledger, 170) == (sha(3), sha(8), sha(1))


def due_shards(ledger: Ledger, start: int) -> tuple[str, ...]:
    """The shards of the fit that is due, when the window grows from so many rows on."""
    settings = msgspec.structs.replace(PIPELINE, window_start_rows=start)
    (due,) = fits.schedule_training(ledger.state, settings)
    assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
    return due.payload.shards


def test_after_three_far_worse_networks_a_fit_goes_on_from_the_champion_once() -> None:
    ledger = Ledger.bootstrap()
    champion = ledger.publish(1)
    win_promotion(ledger, champion)
    parent = champion
    for number in (2, 3, 4):
        assert due_fit(ledger).parent == parent
        parent = ledger.publish(number, parent=parent)
        ledger.record(parent, champion, *WEAK)
    returning = due_fit(ledger)
    assert returning.parent == champion
    assert returning.rollback is not None and "3 networks in a row" in returning.rollback
    ledger.publish(5, parent=champion)
    assert (due_fit(ledger).parent, due_fit(ledger).rollback) == (sha(5), None)


def test_after_a_fit_that_failed_for_good_the_next_has_a_fresh_optimiser_and_no_rollback() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item = ledger.add(training((sha(1),)), priority=1000)
    done = msgspec.structs.replace(training_outcome(sha(5)), state=sha(77))
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=done))
    fails(ledger, fit := due_fit(ledger))
    assert (fit.parent, fit.parent_state) == (sha(5), sha(77))
    assert (due_fit(ledger).parent, due_fit(ledger).parent_state) == (sha(5), None)
    win_promotion(ledger, sha(5))
    for number in (6, 7, 8):
        ledger.record(ledger.publish(number, parent=sha(number - 1)), sha(5), *WEAK)
    fails(ledger, fit := due_fit(ledger))
    assert fit.rollback is not None
    assert (due_fit(ledger).parent, due_fit(ledger).rollback) == (sha(8), None)


def fails(ledger: Ledger, fit: TrainingWork) -> None:
    item = ledger.add(fit, priority=1000, attempts=1)
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="a file is nowhere"))


def due_fit(ledger: Ledger) -> TrainingWork:
    """The fit that is due after two more shards."""
    for _ in range(2):
        ledger.register(100 + len(ledger.state.shards.rows))
    (due,) = fits.schedule_training(ledger.state, PIPELINE)
    assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
    return due.payload


def test_a_training_item_never_outgrows_a_command() -> None:
    ledger = Ledger.bootstrap()
    for number in range(1, MAX_TRAINING_SHARDS + 20):
        ledger.register(number, games=1)
    (due,) = fits.schedule_training(ledger.state, PIPELINE)
    assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
    assert len(due.payload.shards) == MAX_TRAINING_SHARDS
    assert isinstance(ledger.do(due), Queued)


def test_a_large_network_is_trained_on_a_card_if_a_node_has_one_that_can_be_reached() -> None:
    ledger = Ledger.bootstrap(state_format=CPU_FALLBACK)
    ledger.register(1)
    ledger.register(2)
    large = c.ImportNetwork(
        config=CONFIG, model=sha(7), bytes=27_000_000, parent=None, state=None, source="x", by="n"
    )
    ledger.do(large)
    assert needs_card(ledger) is False
    for node, abilities in (
        ("g", make_abilities(gpu="H100")),
        ("s", make_abilities(gpu="H100", kinds=("selfplay",))),
    ):
        said = msgspec.structs.replace(make_boot(supports=CPU_FALLBACK), abilities=abilities)
        ledger.do(c.JoinMember(node=node, name=node, life=said))
    assert needs_card(ledger) is True
    assert needs_card(ledger, "g") is False
    fails(ledger, due_fit(ledger))
    for number in (3, 4):
        ledger.register(number)
    assert needs_card(ledger) is False  # something is wrong there, perhaps with the card
    ledger.publish(8)
    for number in (5, 6):
        ledger.register(number)
    assert needs_card(ledger) is False  # a small one


def needs_card(ledger: Ledger, *away: str) -> bool:
    """Whether the fit that is due now is kept for nodes with a card."""
    (due,) = fits.schedule_training(ledger.state, PIPELINE, frozenset(away))
    assert isinstance(due, c.AddWork)
    return due.needs.gpu


def fit_of(ledger: Ledger, settings: PipelineSettings) -> tuple[TrainingWork, bool]:
    """The one fit that is due, which can be written down, and whether it needs a card."""
    (fit,) = fits.schedule_training(ledger.state, settings)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    assert c.decode_command(c.encode_command(fit)) == fit
    return fit.payload, fit.needs.gpu


def ledger_of(architecture: str | None, *, gpu: str | None, agreed=PRESET_SELECTION) -> Ledger:
    """Two nodes, one maybe with a card, and a network of a known size, or of none that is told."""
    ledger = Ledger.bootstrap(state_format=agreed)
    joined = make_boot(supports=agreed, abilities=make_abilities(gpu=gpu))
    ledger.do(c.JoinMember(node="m", name="m", life=joined))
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


def test_a_larger_network_begins_with_all_games_there_are_and_goes_on_from_itself() -> None:
    ledger = ledger_of(TRUNKS["tiny"], gpu="H100")
    usual, needs_card = fit_of(ledger, PIPELINE)
    assert (usual.parent, usual.preset, needs_card) == (sha(7), UNSET, False)
    assert usual.new_rows == 480 - 160
    fit, needs_card = fit_of(ledger, LARGER)
    assert (fit.parent, fit.preset, needs_card) == (None, "v3", True)
    assert (fit.new_rows, len(fit.shards)) == (480, 3)
    publish(ledger, 8, TRUNKS["v3"])
    for number in (4, 5, 6, 8, 9):
        ledger.register(number)
    again, _ = fit_of(ledger, LARGER)
    assert (again.parent, again.preset) == (sha(8), UNSET)


def test_a_larger_network_is_not_begun_without_a_card_nor_in_place_of_an_unknown_one() -> None:
    for known, gpu in ((TRUNKS["tiny"], None), (None, "H100")):
        fit, needs_card = fit_of(ledger_of(known, gpu=gpu), LARGER)
        assert (fit.parent, fit.preset, needs_card) == (sha(7), UNSET, False)
    small = msgspec.structs.replace(PIPELINE, network="v2")
    fit, needs_card = fit_of(ledger_of(TRUNKS["tiny"], gpu=None), small)
    assert (fit.parent, fit.preset, needs_card) == (None, "v2", False)


@pytest.mark.parametrize("network", ["", "scout", "v3"])
@pytest.mark.parametrize(
    ("config", "agreed", "preset"),
    [
        ("hex8_2p", LOOKAHEAD_MODELS, "scout"),
        ("square8_4p", LOOKAHEAD_MODELS, "scout"),
        ("square19_2p", LOOKAHEAD_MODELS, UNSET),
        ("hex8_2p", LOOKAHEAD_MODELS - 1, UNSET),
    ],
)
def test_processors_begin_small_boards_with_scout_once_all_can_load_it(
    network, config, agreed, preset
) -> None:
    ledger = Ledger.bootstrap(state_format=agreed)
    ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    for number in (1, 2, 3):
        facts = msgspec.structs.replace(shard(number), config=config)
        ledger.do(c.ImportGames(shard=facts, written_ms=7, source="elsewhere", by="n"))
    fit, _ = fit_of(ledger, msgspec.structs.replace(PIPELINE, configs=(config,), network=network))
    assert (fit.parent, fit.preset) == (None, preset)


def test_networks_stay_as_they_are_until_an_operator_chooses_scout() -> None:
    ledger = ledger_of(TRUNKS["tiny"], gpu=None, agreed=LOOKAHEAD_MODELS)
    assert fit_of(ledger, PIPELINE)[0].parent == sha(7)
    fit, _ = fit_of(ledger, msgspec.structs.replace(PIPELINE, network="scout"))
    assert (fit.parent, fit.preset) == (None, "scout")


def test_a_fit_that_a_processor_would_not_end_in_time_waits_for_a_card() -> None:
    ledger = ledger_of(TRUNKS["v3"], gpu=None)
    model = msgspec.structs.replace(training_outcome(sha(8)), bytes=27_000_000)
    item = ledger.add(training((sha(1),), games=160), priority=999)
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=model))
    ledger.register(4)
    ledger.register(5)
    assert not fit_of(ledger, PIPELINE)[1]
    slow = msgspec.structs.replace(PIPELINE, timeout_factor=1e-3)
    assert fit_of(ledger, slow)[1]
    patience = LeaseTimeouts(claim_s=1e9, session_s=1e9, overrun_s=1e9, unclaimed_s=1.0)
    leases = LeaseTable(patience)
    for command in fits.schedule_training(ledger.state, slow):
        ledger.do(command)
    for now in (0.0, 1e6):
        assert leases.relax_constraints(1, ledger.state, now) == []
