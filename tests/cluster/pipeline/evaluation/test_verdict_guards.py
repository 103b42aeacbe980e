"""A worker cannot influence a verdict outside its own task."""

import pytest

from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import EvaluationWork
from ringrift.node.api.manual_work import build_manual_work
from ringrift.node.net.access import authorize_proposal
from ringrift.stats.promotion import HEURISTIC
from ringrift.wire.actions import AddEvaluation, AddSelfplay, AddTraining
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CONFIG, match

WORKER = "n3"


def is_allowed(cluster: PanelCluster, command: c.Command, node: str = WORKER) -> bool:
    return authorize_proposal(cluster.state, node, 0, command) is None


def add(payload) -> c.AddWork:
    return c.AddWork(
        config=CONFIG, payload=payload, priority=1000, max_attempts=1, timeout_s=60, by=WORKER
    )


@pytest.mark.parametrize("mode", ["auto", "required", "off"])
def test_worker_cannot_add_cancel_or_retry_what_decides_a_promotion(mode: str) -> None:
    cluster = PanelCluster(consensus=mode)
    champion = cluster.crown()
    model = cluster.publish(0.5)
    for rating in (None, "manual"):
        match_work = EvaluationWork(model, champion, 20, 32, None, 0, rating)
        assert not is_allowed(cluster, add(match_work))
    cluster.lead()
    items = list(cluster.state.work.pending())
    assert items
    for item in items:
        assert not is_allowed(cluster, add(item.payload))
        for command in (c.CancelWork, c.RetryWork):
            assert not is_allowed(cluster, command(item=item.id, by=WORKER))
            assert is_allowed(cluster, command(item=item.id, by="n"), "n")


def test_worker_cannot_cancel_an_item_that_is_not_applied_yet() -> None:
    cluster = PanelCluster()
    assert not is_allowed(cluster, c.CancelWork(item=cluster.state.index + 1, by=WORKER))


@pytest.mark.parametrize(
    "action",
    [
        AddSelfplay(config=CONFIG, games=8),
        AddTraining(config=CONFIG),
        AddEvaluation(config=CONFIG, opponent=HEURISTIC),
    ],
)
def test_worker_can_add_cancel_and_retry_other_work(action) -> None:
    cluster = PanelCluster()
    cluster.crown()
    command = build_manual_work(cluster.state, action, cluster.settings.pipeline, set(), WORKER)
    assert is_allowed(cluster, command)
    item = cluster.do(command).item
    for kind in (c.CancelWork, c.RetryWork):
        assert is_allowed(cluster, kind(item=item, by=WORKER))
        cluster.do(kind(item=item, by=WORKER))


def test_match_after_a_verdict_counts_only_for_ratings() -> None:
    cluster = PanelCluster(7, consensus="required")
    champion = cluster.crown()
    weak = cluster.publish(0.2)
    assert cluster.evaluate(weak).decision == "rejected"
    frozen = cluster.state.models.rows[weak].matches[champion]
    item = cluster.do(
        add(EvaluationWork(weak, champion, 1000, 32, None, sum(frozen.histogram)))
    ).item
    claim = cluster.ledger.claim(node=WORKER).claim
    cluster.do(c.CompleteWork(item=item, claim=claim, outcome=match(0, 0, 1000)))
    matches = cluster.state.models.rows[weak].matches
    assert matches[champion] == frozen and f"rating:{champion}" in matches
    assert [command.model for command in choose_selfplay_models(cluster.state)] == [champion]


def test_match_that_ends_after_the_verdict_is_not_recorded() -> None:
    cluster = PanelCluster(consensus="off")
    cluster.crown()
    model = cluster.publish(0.5)
    cluster.lead()
    claimed = cluster.ledger.claim(node=WORKER)
    cluster.do(c.SetChampion(config=CONFIG, model=model, reason="manual", by="n"))
    cluster.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=match(0, 0, 20)))
    assert not cluster.state.models.rows[model].matches
