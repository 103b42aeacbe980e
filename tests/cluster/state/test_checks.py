"""A failed known-answer check withdraws a node's results since its last pass."""

import pytest
from msgspec import UNSET

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import tallies
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Done
from ringrift.node.net.access import authorize_proposal
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    join_command,
    sha,
    shard,
    training,
    training_outcome,
)


def fail(node: str = "n", boot: int = 1, started_at_index: int = 0) -> c.FailCheck:
    return c.FailCheck(node=node, boot=boot, started_at_index=started_at_index, error="noise")


def list_dropped(ledger: Ledger) -> list[str]:
    return [row.facts.sha256 for row in ledger.state.shards.dropped(CONFIG)]


def test_only_the_nodes_own_games_since_its_last_pass_are_dropped() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    session = ledger.submit(0, 0, c.OpenSession(owner="m", boot=1)).session
    ledger.register(1)
    ledger.do(c.PassCheck(node="n", boot=1))
    ledger.register(2)
    ledger.do(c.RegisterShard(item=0, claim=0, shard=shard(3)), session)
    ledger.do(c.ImportGames(shard=shard(4), written_ms=7, source="archive", by="n"))
    ledger.do(fail())
    assert list_dropped(ledger) == [sha(2)]
    assert ledger.register(5).code == "node_in_quarantine"
    ledger.do(c.UndropGames(config=CONFIG, selection="node n", shards=(sha(2),), by="n"))
    assert list_dropped(ledger) == []
    ledger.state.check()


def test_node_that_never_passed_loses_the_games_since_its_worker_started() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    started = ledger.state.index
    ledger.register(2)
    ledger.do(fail(started_at_index=started))
    assert list_dropped(ledger) == [sha(2)]


def test_pass_releases_a_node_only_after_a_restart() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(fail())
    assert ledger.do(c.PassCheck(node="n", boot=1)).code == "node_in_quarantine"
    ledger.do(join_command("n", 2))
    assert ledger.state.members.rows["n"].is_quarantined
    assert ledger.do(c.PassCheck(node="n", boot=1)).code == "boot_not_current"
    assert isinstance(ledger.do(c.PassCheck(node="n", boot=2)), Done)
    assert ledger.state.members.rows["n"].conduct is UNSET


@pytest.mark.parametrize("quarantine", [False, True])
def test_failing_and_passing_the_check_does_not_erase_a_failed_audit(quarantine: bool) -> None:
    cluster = PanelCluster()
    cluster.crown()
    model = cluster.publish(0.6)
    cluster.lead()
    cluster.do(c.FailAudit(candidate=model, node="n1", finding="lied", quarantine=quarantine))
    before = cluster.state.members.rows["n1"].conduct
    cluster.do(fail("n1"))
    cluster.boot("n1", 2)
    cluster.do(c.PassCheck(node="n1", boot=2))
    assert cluster.state.members.rows["n1"].conduct == before


def test_models_trained_since_the_last_pass_are_withdrawn_unless_promoted() -> None:
    ledger = Ledger.bootstrap()
    earlier = ledger.publish(5)
    ledger.do(c.PassCheck(node="n", boot=1))
    promoted = ledger.publish(6, parent=earlier)
    ledger.do(c.Promote(config=CONFIG, model=promoted, verdict=Verdict("promoted", None, (), "")))
    suspect = ledger.publish(7, parent=promoted)
    ledger.do(c.SetGenerator(config=CONFIG, model=suspect, reason=""))
    ledger.do(fail())
    rows = ledger.state.models.rows
    assert [model for model in rows if rows[model].rolled_back] == [suspect]
    assert ledger.state.configs.rows[CONFIG].generator is None
    ledger.do(c.SetChampion(config=CONFIG, model=suspect, reason="it was sound", by="n"))
    assert rows[suspect].promoted
    ledger.state.check()


@pytest.mark.parametrize("size", [2, 3, 4])
def test_candidate_is_promoted_without_the_evaluator_that_failed(size: int) -> None:
    cluster = PanelCluster(size)
    cluster.crown()
    model = cluster.publish(0.64)
    cluster.run(model, seconds=10)
    assert any("n1" in tally.nodes for tally in list_tallies(cluster, model))
    cluster.do(fail("n1"))
    assert cluster.run(model).decision == "promoted"
    assert all("n1" not in tally.nodes for tally in list_tallies(cluster, model))


@pytest.mark.parametrize(
    ("size", "has_passed_since", "stands"), [(1, False, False), (1, True, True), (2, False, True)]
)
def test_promotion_that_only_the_failed_node_vouched_for_is_tested_again(
    size: int, has_passed_since: bool, stands: bool
) -> None:
    cluster = PanelCluster(size)
    first = cluster.crown()
    models = []
    for _ in range(2):
        models.append(cluster.publish(0.9))
        assert cluster.run(models[-1]).decision == "promoted"
    if has_passed_since:
        cluster.do(c.PassCheck(node="n", boot=1))
    cluster.do(fail())
    row = cluster.state.configs.rows[CONFIG]
    assert (row.champion, row.cpu_champion) == 2 * (models[-1] if stands else first,)
    if not stands:
        cluster.join("sound")
        cluster.strengths |= {models[0]: 0.1, models[1]: 0.9}
        assert cluster.run(models[1]).decision == "promoted"
        assert not cluster.state.models.rows[models[0]].promoted


def test_first_promotion_by_the_failed_node_is_tested_again() -> None:
    cluster = PanelCluster(1)
    model = cluster.publish(0.9)
    assert cluster.run(model).decision == "promoted"
    cluster.do(fail())
    assert cluster.state.configs.rows[CONFIG].champion is None
    cluster.join("sound")
    assert cluster.run(model).decision == "promoted"


def list_tallies(cluster: PanelCluster, model: str) -> tuple[tallies.Tally, ...]:
    return cluster.state.list_tallies(cluster.state.models.rows[model])


@pytest.mark.parametrize("size", [2, 4])
@pytest.mark.parametrize("has_passed_since", [False, True])
def test_rejection_since_the_last_pass_is_tested_again(size: int, has_passed_since: bool) -> None:
    cluster = PanelCluster(size)
    cluster.crown()
    model = cluster.publish(0.3)
    assert cluster.run(model).decision == "rejected"
    if has_passed_since:
        cluster.do(c.PassCheck(node="n1", boot=1))
    cluster.strengths[model] = 0.7
    cluster.do(fail("n1"))
    assert cluster.run(model).decision == ("rejected" if has_passed_since else "promoted")


def test_tallies_outlast_the_latest_verdicts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tallies, "MAX_DECIDED_TESTS", 1)
    cluster = PanelCluster(2)
    champion = cluster.crown()
    first = cluster.publish(0.3)
    cluster.run(first)
    second = cluster.publish(0.3)
    cluster.run(second)
    played = cluster.state.models.rows[second].matches[champion].histogram
    kept = [tally.histogram for tally in list_tallies(cluster, second)]
    assert len(kept) == 2 and tuple(map(sum, zip(*kept, strict=True))) == played
    assert list_tallies(cluster, first) == ()


def test_worker_reports_only_its_own_checks() -> None:
    state = PanelCluster().state
    for command in (fail("n1"), c.PassCheck(node="n1", boot=1)):
        assert authorize_proposal(state, "n1", 0, command) is None
        assert "another member" in authorize_proposal(state, "n2", 0, command)


def leave_checkpoints(*nodes: str) -> tuple[Ledger, int]:
    """Return a training item that each node in turn has released with a checkpoint."""
    ledger = Ledger.bootstrap()
    for node in sorted({"m", "other", *nodes}):
        ledger.do(join_command(node))
    ledger.register(1)
    item = ledger.add(training((sha(1),)))
    for number, node in enumerate(nodes):
        claim = ledger.claim(node=node).claim
        ledger.do(c.ReturnWork(item=item, claim=claim, reason="drain", left=sha(100 + number)))
    return ledger, item


@pytest.mark.parametrize("nodes", [("m",), ("m", "other")])
@pytest.mark.parametrize("is_resumed", [False, True])
def test_training_from_a_suspect_checkpoint_is_cancelled(nodes, is_resumed: bool) -> None:
    ledger, item = leave_checkpoints(*nodes)
    if is_resumed:
        ledger.claim()
    ledger.do(fail("m"))
    assert not ledger.state.work.live(CONFIG, "training")
    assert ledger.do(c.RetryWork(item=item, by="n")).code == "unknown_item"
    ledger.state.check()


def test_model_resumed_from_a_suspect_checkpoint_is_withdrawn() -> None:
    ledger, item = leave_checkpoints("m")
    claim = ledger.claim().claim
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=training_outcome(sha(5))))
    ledger.do(fail("m"))
    assert ledger.state.models.rows[sha(5)].rolled_back


@pytest.mark.parametrize("node", ["m", "other"])
def test_checkpoint_of_another_node_or_before_a_pass_is_kept(node: str) -> None:
    ledger, item = leave_checkpoints("m")
    ledger.do(c.PassCheck(node="m", boot=1))
    ledger.do(fail(node))
    assert ledger.state.work.rows[item].live and ledger.state.work.rows[item].left == sha(100)


def test_second_checkpoint_after_a_pass_is_suspect() -> None:
    ledger, item = leave_checkpoints("m")
    ledger.do(c.PassCheck(node="m", boot=1))
    claim = ledger.claim(node="m").claim
    ledger.do(c.ReturnWork(item=item, claim=claim, reason="drain", left=sha(101)))
    ledger.do(fail("m"))
    assert not ledger.state.work.live(CONFIG, "training")


def test_training_that_has_discarded_a_suspect_checkpoint_continues() -> None:
    ledger, item = leave_checkpoints("m")
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="crash"))
    ledger.do(fail("m"))
    assert ledger.state.work.rows[item].live


def test_checkpoint_with_too_many_authors_is_ignored() -> None:
    ledger, item = leave_checkpoints(*(f"w{number}" for number in range(33)))
    assert ledger.state.work.rows[item].left == sha(131)
