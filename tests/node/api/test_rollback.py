"""Manual promotion and rollback, and their effect on self-play and training."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training.training_jobs import plan_training_job
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.actions import SetChampion
from ringrift.wire.http.requests import RequestError
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    Ledger,
    apply_random_commands,
    sha,
    training,
    win_promotion,
)
from tests.support.node.api.operator_actions import PROFILE, perform


@pytest.fixture
def ledger():
    return Ledger.bootstrap()


ROLLBACK = SetChampion(config=CONFIG)


def lineage(ledger, length):
    models = []
    for number in range(10, 10 + length):
        models.append(ledger.publish(number, parent=models[-1] if models else None))
    return models


def promote(ledger, *models):
    for model in models:
        perform(ledger, SetChampion(config=CONFIG, model=model))


def roles(ledger):
    """Return the champion, self-play model and next training parent."""
    for command in choose_selfplay_models(ledger.state):
        ledger.do(command)
    row = ledger.state.configs.rows[CONFIG]
    (work,) = plan_training_job(ledger.state, row, PROFILE.pipeline, frozenset())
    return row.champion, row.generator, work.payload.parent


def rolled_back(ledger):
    return [model.sha256 for model in ledger.state.models.for_config(CONFIG) if model.rolled_back]


def test_rollback_rejects_descendants_and_resets_selfplay_and_training(ledger):
    good, _, bad, child, grandchild = lineage(ledger, 5)
    win_promotion(ledger, good)
    win_promotion(ledger, bad)
    assert roles(ledger) == (bad, grandchild, grandchild)
    running = [ledger.add(), ledger.add(training((sha(1),), grandchild))]
    ledger.claim(slots=2)
    pending = ledger.add()

    perform(ledger, ROLLBACK)

    assert roles(ledger) == (good, good, good)
    assert rolled_back(ledger) == [bad, child, grandchild]
    assert {ledger.state.work.rows[item].state for item in running} == {"cancelled"}
    assert ledger.state.work.rows[pending].live
    assert isinstance(ledger.do(c.RetryWork(item=running[1], by="n")), Refused)
    assert isinstance(ledger.do(c.SetGenerator(config=CONFIG, model=bad, reason="")), Refused)
    successor = ledger.publish(30, parent=good)
    assert roles(ledger) == (good, successor, successor)


def test_rollback_undoes_the_promotion_of_a_former_champion(ledger):
    first, second = lineage(ledger, 2)
    promote(ledger, first, second, first)
    for expected in (second, first, None):
        perform(ledger, ROLLBACK)
        assert roles(ledger) == (expected,) * 3
    with pytest.raises(RequestError) as caught:
        perform(ledger, ROLLBACK)
    assert caught.value.status == 409


@pytest.mark.extended
@given(st.lists(st.integers(0, 4), min_size=1, max_size=8), st.integers(0, 4))
def test_rollback_reverses_any_promotion(earlier, last):
    ledger = Ledger.bootstrap()
    models = lineage(ledger, 5)
    promote(ledger, *(models[index] for index in earlier))
    if last != earlier[-1]:
        promote(ledger, models[last])
        perform(ledger, ROLLBACK)
    assert roles(ledger) == (models[earlier[-1]],) * 3


def test_promotion_undoes_a_rollback(ledger):
    first, second = lineage(ledger, 2)
    promote(ledger, first, second)
    perform(ledger, ROLLBACK)
    assert second in {file.sha256 for file in ledger.state.needed_files()}
    promote(ledger, second)
    assert roles(ledger) == (second,) * 3


def test_imported_champion_replaces_newer_unrelated_models(ledger):
    ledger.do(
        c.ImportNetwork(
            config=CONFIG, model=sha(5), bytes=9, parent=None, state=None, source="x", by="n"
        )
    )
    lineage(ledger, 2)
    win_promotion(ledger, sha(5))
    assert roles(ledger) == (sha(5),) * 3


def test_model_without_a_file_cannot_become_champion(ledger):
    first, second = lineage(ledger, 2)
    promote(ledger, first, second)
    for request in (ROLLBACK, SetChampion(config=CONFIG, model=first)):
        with pytest.raises(RequestError) as caught:
            perform(ledger, request, missing={first})
        assert caught.value.status == 409
    assert roles(ledger) == (second,) * 3


@pytest.mark.parametrize("prefix", ["0000", "abcd"])
def test_ambiguous_or_unknown_prefix_is_rejected(ledger, prefix):
    lineage(ledger, 2)
    with pytest.raises(RequestError) as caught:
        promote(ledger, prefix)
    assert caught.value.status == 404


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(4))
def test_random_commands_keep_invariants_across_snapshots(ledger, seed):
    rng = random.Random(seed)
    for _ in range(15):
        loader = Loader(CLUSTER_ID)
        for chunk in ledger.state.snapshot(CLUSTER_ID):
            loader.feed(chunk)
        copy = ClusterState.from_snapshot(loader)
        apply_random_commands(ledger, rng, 100)
        for entry in ledger.entries[-100:]:
            copy.apply(entry)
        assert copy.digest() == ledger.state.digest()
        row = copy.configs.rows[CONFIG]
        assert not {row.champion, row.generator} & set(rolled_back(ledger))
