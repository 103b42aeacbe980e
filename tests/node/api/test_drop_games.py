"""Dropping games from training, and undoing that."""

import msgspec
import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.training.training_jobs import count_new_samples, plan_training_job
from ringrift.cluster.state import commands as c
from ringrift.wire.actions import DropGames
from ringrift.wire.http.requests import RequestError
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha, shard, training
from tests.support.node.api.operator_actions import PROFILE, perform


@pytest.fixture
def ledger():
    return Ledger.bootstrap()


def add_games(ledger):
    ledger.register(1)
    ledger.do(c.RegisterShard(item=0, claim=0, shard=replace(shard(2), source=sha(77))))
    ledger.do(c.ImportGames(shard=shard(3), written_ms=1, source="winter", by="n"))


def training_shards(ledger):
    (work,) = plan_training_job(
        ledger.state, ledger.state.configs.rows[CONFIG], PROFILE.pipeline, frozenset()
    )
    return [int(sha256, 16) for sha256 in work.payload.shards]


@pytest.mark.parametrize(
    ("action", "remaining"),
    [
        (DropGames(node="n"), [3]),
        (DropGames(run=shard(1).run_id), [2, 3]),
        (DropGames(source="winter"), [1, 2]),
        (DropGames(node="n", model=sha(77), config=CONFIG), [1, 3]),
    ],
)
def test_dropped_games_are_excluded_from_training_and_can_be_restored(ledger, action, remaining):
    add_games(ledger)
    perform(ledger, replace(action, dry_run=True))
    assert training_shards(ledger) == [1, 2, 3]
    perform(ledger, action)
    add_games(ledger)  # Submitting them again does not undo the drop.
    assert training_shards(ledger) == remaining
    assert ledger.state.shards.totals_for(CONFIG).games == 32 * len(remaining)
    assert len(list(ledger.state.needed_files())) == 3
    perform(ledger, replace(action, undo=True))
    assert training_shards(ledger) == [1, 2, 3]


@pytest.mark.parametrize(
    ("action", "status"),
    [(DropGames(config=CONFIG), 400), (DropGames(node="x"), 404), (DropGames(run="0000"), 404)],
)
def test_empty_unknown_or_ambiguous_selection_drops_nothing(ledger, action, status):
    add_games(ledger)
    with pytest.raises(RequestError) as caught:
        perform(ledger, action)
    assert caught.value.status == status
    assert training_shards(ledger) == [1, 2, 3]


def test_lost_games_are_those_that_no_member_holds(ledger):
    add_games(ledger)
    with pytest.raises(RequestError) as caught:
        perform(ledger, DropGames(lost=True))
    assert caught.value.status == 404
    ledger.do(c.ReportFiles(node="n", has=(), lacks=(sha(2),)))

    perform(ledger, DropGames(lost=True))

    assert [it.facts.sha256 for it in ledger.state.shards.dropped(CONFIG)] == [sha(2)]


def test_request_omits_the_filter_that_the_last_release_rejects():
    assert "lost" not in msgspec.to_builtins(DropGames(node="n"))


def test_training_on_dropped_games_is_cancelled_without_delaying_the_next_job(ledger):
    add_games(ledger)
    item = ledger.add(training((sha(1), sha(3)), games=480))
    perform(ledger, DropGames(source="winter"))
    assert ledger.state.work.rows[item].state == "cancelled"
    assert count_new_samples(ledger.state, CONFIG) == 320
