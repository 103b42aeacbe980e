"""Former champions stay, and a full disk thins the large ones evenly."""

import math
from itertools import pairwise

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.node.data.disk_budget import DiskBudget
from ringrift.node.data.placement import RetentionPolicy, StoredFile, select_for_deletion
from ringrift.node.data.thinning import MIN_THINNED_BYTES, order_for_thinning
from ringrift.wire.actions import SetChampion
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha
from tests.support.node.api.operator_actions import perform


def promote_many(count: int, size: int = 1_000) -> tuple[Ledger, list[str]]:
    """Promote a model after every 1,000 games."""
    ledger = Ledger.bootstrap()
    models = [ledger.publish(number) for number in range(1, count + 1)]
    rows = ledger.state.models.rows
    for number, model in enumerate(models, start=1):
        perform(ledger, SetChampion(config=CONFIG, model=model))
        training = replace(rows[model].training, bytes=size)
        rows[model] = replace(rows[model], games_seen=1_000 * number, training=training)
    return ledger, models


def list_needed(ledger: Ledger) -> list[str]:
    return [file.sha256 for file in ledger.state.needed_files() if file.kind == "network"]


@pytest.mark.extended
def test_every_former_champion_is_needed_while_a_member_holds_it() -> None:
    ledger, models = promote_many(40)
    assert sorted(list_needed(ledger)) == sorted(models)
    assert order_for_thinning(ledger.state) == []
    ledger.do(c.ReportFiles(node="n", lacks=(models[5],)))
    assert set(models) - set(list_needed(ledger)) == {models[5]}


@pytest.mark.extended
@pytest.mark.parametrize(("deleted", "max_gap"), [(20, 0.25), (None, 1.0)])
def test_large_champions_are_thinned_evenly_over_the_logarithm(deleted, max_gap) -> None:
    ledger, models = promote_many(64, MIN_THINNED_BYTES)
    kept = set(models) - set(order_for_thinning(ledger.state)[:deleted])
    assert kept >= {models[0], *models[-9:]} and len(kept) <= 44
    games = sorted(math.log2(models.index(model) + 1) for model in kept)
    assert max(later - earlier for earlier, later in pairwise(games) if earlier >= 3) <= max_gap


@pytest.mark.parametrize(
    ("free", "unneeded", "thinned"), [(1_200, 0, 0), (1_050, 0, 2), (1_050, 150, 0)]
)
def test_champions_go_only_if_nothing_else_can_make_room(free, unneeded, thinned) -> None:
    champions = [sha(number) for number in range(5)]
    files = [*(StoredFile(it, 100, 0.0) for it in champions), StoredFile(sha(9), unneeded, 0.0)]
    policy = RetentionPolicy(set(champions), set(), 10**9, DiskBudget(free, 1_000, {}), champions)
    assert select_for_deletion(files, policy, 1.0) == champions[:thinned]
