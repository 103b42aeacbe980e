"""Panels from the first stage to a certificate, and the quarantine of members that lie."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.evaluation import panels
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork
from ringrift.consensus import verify_certificate
from ringrift.node.net.access import authorize_proposal
from ringrift.present.certification import describe_basis
from ringrift.stats.panel.promotion import assess_certificate
from ringrift.stats.promotion import (
    HEURISTIC,
    expected_win_rate,
)
from ringrift.wire.votes import sign_vote
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, make_abilities, match, shard

STRONG, WEAK = 0.8, 0.2


def start(size: int = 4, strength: float = STRONG, **promotion) -> tuple[PanelCluster, str]:
    cluster = PanelCluster(size, **promotion)
    cluster.crown()
    model = cluster.publish(strength)
    cluster.lead()
    return cluster, model


def get_view(cluster: PanelCluster, model: str):
    view = build_models_view(snapshot_registry(cluster.state, {}), 0)
    return next(it for it in view.models if it.sha256 == model)


@pytest.mark.extended
@pytest.mark.parametrize("size", [3, 4, 9])
def test_strong_candidate_is_certified(size: int) -> None:
    cluster, model = start(size)
    verdict = cluster.evaluate(model)
    assert cluster.state.configs.rows[CONFIG].champion == model
    assert verdict.nodes == min(size, 7) and verdict.evidence.replayed
    verify_certificate(verdict.certificate)
    assert {"EVALUATION_SUBMITTED", "PROMOTION_CONSENSUS_APPROVED"} <= set(
        cluster.list_event_names()
    )
    assert not cluster.state.panels.rows
    assert all(member.vote and member.games for member in get_view(cluster, model).panel.members)


def test_first_champion_is_certified_against_the_baseline() -> None:
    cluster = PanelCluster()
    model = cluster.publish(STRONG)
    verify_certificate(cluster.evaluate(model).certificate)
    assert list(cluster.state.models.rows[model].matches) == [HEURISTIC]


@pytest.mark.extended
def test_liar_changes_no_verdict_and_is_quarantined_after_two_audits() -> None:
    cluster, weak = start(strength=WEAK)
    cluster.liars.add("n3")
    assert cluster.evaluate(weak).decision == "rejected"
    assert cluster.state.members.rows["n3"].is_schedulable
    strong = cluster.publish(STRONG)
    verdict = cluster.evaluate(strong)
    assert verdict.decision == "promoted" and verdict.nodes == 3
    assert [row.id for row in cluster.state.members.nodes() if row.is_quarantined] == ["n3"]
    view = get_view(cluster, strong)
    counted = sum(member.games for member in view.panel.members if not member.excluded)
    assert next(it.games for it in view.matches if it.opponent == verdict.against) == counted


def test_old_audit_failure_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(panels, "AUDIT_MEMORY_MS", 1)
    cluster, weak = start(strength=WEAK)
    cluster.liars.add("n3")
    cluster.evaluate(weak)
    cluster.evaluate(cluster.publish(STRONG))
    assert cluster.list_event_names().count("AUDIT_FAILED") == 2
    assert cluster.state.members.rows["n3"].is_schedulable


def test_results_reported_without_a_required_panel_do_not_promote() -> None:
    cluster = PanelCluster(consensus="required")
    champion, model = cluster.crown(), cluster.publish(WEAK)
    for opponent in (champion, HEURISTIC):
        cluster.ledger.record(model, opponent, 0, 0, 20)
    cluster.lead()
    assert not cluster.state.models.rows[model].matches
    item = c.AddWork(
        config=CONFIG,
        payload=EvaluationWork(model, champion, 20, 32),
        priority=1,
        max_attempts=1,
        timeout_s=9,
    )
    assert cluster.refuse(item) == "panel_in_progress"
    assert cluster.evaluate(model).decision == "rejected"


def test_state_machine_requires_a_valid_certificate() -> None:
    cluster, model = start()
    cluster.run_until_proposal(model)
    evidence = cluster.state.panels.rows[model].proposal
    bare = Verdict("promoted", evidence.terms.champion, (), "")
    votes = [sign_vote(evidence, key, approve=True) for key in cluster.keys.values()]
    altered = replace(evidence, replayed=999)
    for verdict in (
        bare,
        bare.with_evidence(evidence, tuple(votes[:2])),
        bare.with_evidence(evidence, (*votes[:2], votes[1])),
        bare.with_evidence(evidence, (*votes[:2], replace(votes[2], signature=votes[3].signature))),
        bare.with_evidence(
            altered, tuple(sign_vote(altered, key, approve=True) for key in cluster.keys.values())
        ),
    ):
        assert (
            cluster.refuse(c.Promote(config=CONFIG, model=model, verdict=verdict))
            == "certificate_invalid"
        )
    cluster.do(
        c.Promote(
            config=CONFIG, model=model, verdict=bare.with_evidence(evidence, tuple(votes[:3]))
        )
    )


def test_revoked_member_withdraws_the_proposal() -> None:
    cluster, model = start()
    cluster.run_until_proposal(model)
    cluster.vote(model)
    [promotion] = cluster.plan()
    cluster.do(c.RevokeMember(member="n2", by="n"))
    assert cluster.refuse(promotion) == "certificate_invalid"
    assert cluster.evaluate(model).nodes == 3


def test_stage_is_recorded_only_when_a_supermajority_confirms_the_same_results() -> None:
    cluster, model = start()
    stage = cluster.state.panels.rows[model].current
    nothing = (None,) * len(stage.tasks)
    for node in ("n1", "n1", "n1", "n2"):
        cluster.do(c.ConfirmStage(candidate=model, stage=stage.id, node=node, results=nothing))
    assert not cluster.state.panels.rows[model].stages
    forged = c.ConfirmStage(candidate=model, stage=stage.id, node="n3", results=nothing)
    assert authorize_proposal(cluster.state, "n1", 0, forged) is not None


def test_member_cannot_move_invent_or_record_a_task() -> None:
    cluster, model = start()
    item = next(it for it in cluster.state.work.pending() if it.target == "n1")
    cluster.do(c.ReleaseWork(item=item.id))
    assert cluster.state.work.rows[item.id].target == "n1"
    copy = c.AddWork(config=CONFIG, payload=item.payload, priority=1, max_attempts=1, timeout_s=9)
    assert cluster.refuse(replace(copy, target="n2")) == "panel_outdated"
    assert cluster.refuse(replace(copy, target="n1")) == "match_in_progress"
    claim = cluster.ledger.claim(node="n1").claim
    assert (
        cluster.refuse(c.CompleteWork(item=item.id, claim=claim, outcome=match(0, 0, 20)))
        == "outcome_kind_mismatch"
    )
    assert not cluster.state.models.rows[model].matches


def test_unreachable_member_only_delays_the_verdict() -> None:
    cluster, model = start()
    cluster.unreachable.add("n2")
    verdict = cluster.evaluate(model)
    assert verdict.decision == "promoted" and verdict.evidence.disputed
    assert not any(row.conduct for row in cluster.state.members.nodes())


def test_stage_restarts_if_too_many_members_have_rebooted() -> None:
    cluster, model = start()
    first = cluster.state.panels.rows[model].current
    cluster.boot("n1", 2)
    assert not cluster.plan()
    cluster.boot("n2", 2)
    cluster.lead()
    second = cluster.state.panels.rows[model].current
    assert second.id > first.id and second.tasks == first.tasks
    assert not cluster.evaluate(model).evidence.disputed


def test_required_panel_that_cannot_be_refilled_is_redrawn() -> None:
    cluster, model = start(5, consensus="required")
    cluster.play_stage(model)
    first = cluster.state.panels.rows[model].terms
    cluster.unreachable |= {member.node for member in first.members[:2]}
    assert not cluster.plan()
    cluster.now += panels.UNREACHABLE_TIMEOUT_S
    cluster.lead()
    second = cluster.state.panels.rows[model].terms
    assert cluster.unreachable.isdisjoint(member.node for member in second.members)
    assert second.seed != first.seed and not cluster.state.models.rows[model].matches


def test_candidate_is_left_undecided_after_three_stuck_panels() -> None:
    cluster, model = start(consensus="required")
    for _ in range(panels.MAX_ATTEMPTS):
        cluster.now += 86_400
        cluster.lead()
    assert cluster.state.models.rows[model].verdict.decision == "undecided"
    assert not cluster.state.work.live(CONFIG, "evaluation")


def test_fork_quarantines_its_creator_until_it_is_released() -> None:
    cluster, model = start()
    voters, champion = cluster.state.voters, cluster.state.configs.rows[CONFIG].champion
    rating = EvaluationWork(champion, HEURISTIC, 20, 32, first_opening=0, rating="manual")
    item = cluster.ledger.add(rating, priority=1000)
    cluster.do(
        c.CompleteWork(item=item, claim=cluster.ledger.claim().claim, outcome=match(0, 0, 20))
    )
    assert (
        cluster.refuse(cluster.build_fork_report(model, "n", signer="n1")) == "fork_proof_invalid"
    )
    cluster.do(report := cluster.build_fork_report(model, "n"))
    assert "PEER_EQUIVOCATION_DETECTED" in cluster.list_event_names()
    assert (cluster.state.voters, cluster.state.members.rows["n"].role) == (voters, "voter")
    assert not cluster.state.models.rows[champion].matches
    assert (
        cluster.refuse(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1))
        == "node_in_quarantine"
    )
    assert cluster.refuse(c.RegisterShard(item=0, claim=0, shard=shard(9))) == "node_in_quarantine"
    cluster.boot("n", 2)
    assert cluster.state.members.rows["n"].is_quarantined
    cluster.do(c.ReleaseNode(node="n", by="n1"))
    assert cluster.refuse(report) == "panel_outdated"
    assert cluster.state.members.rows["n"].is_schedulable
    assert cluster.evaluate(model).nodes == 3


def test_quarantined_non_voter_cannot_submit_actions() -> None:
    cluster, model = start()
    drain = c.SetNodeMode(node="n2", mode="draining", by="n1")
    assert authorize_proposal(cluster.state, "n1", 0, drain) is None
    cluster.do(cluster.build_fork_report(model, "n1"))
    for command in (drain, c.ReleaseNode(node="n1", by="n1")):
        assert authorize_proposal(cluster.state, "n1", 0, command) is not None


def test_node_cannot_copy_another_key() -> None:
    cluster = PanelCluster()
    boot_record = replace(
        cluster.state.members.rows["n1"].boot_record, panel_key=cluster.keys["n2"].public_key
    )
    assert (
        cluster.refuse(c.JoinMember(node="n1", name="n1", boot_record=boot_record)) == "key_in_use"
    )


def test_without_a_panel_the_verdict_counts_its_nodes() -> None:
    cluster, model = start(consensus="off")
    for node in ("n", "n1"):
        claimed = cluster.ledger.claim(node=node)
        cluster.do(
            c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=match(0, 0, 20))
        )
        cluster.lead()
    view = get_view(cluster, model)
    assert (view.status, view.verdict.nodes, view.certificate) == ("champion", 2, None)


def test_required_consensus_waits_for_a_third_evaluator() -> None:
    cluster = PanelCluster(3, consensus="required")
    cluster.boot("n2", 2, abilities=make_abilities(kinds=("selfplay",)))
    model = cluster.publish(STRONG)
    cluster.ledger.record(model, HEURISTIC, 0, 0, 20)
    assert not cluster.plan()
    cluster.boot("n2", 3)
    assert cluster.evaluate(model).certificate is not None


def test_blocked_node_is_not_seated() -> None:
    cluster = PanelCluster(5)
    cluster.blocked.add("n1")
    model = cluster.publish(STRONG)
    cluster.lead()
    assert cluster.state.panels.rows[model].terms.find_position("n1") is None


def test_manual_promotion_is_uncertified_and_ends_the_panel() -> None:
    cluster, model = start()
    cluster.do(c.SetChampion(config=CONFIG, model=model, reason="manual", by="n"))
    assert not cluster.state.panels.rows and not cluster.state.work.live(CONFIG, "evaluation")
    assert cluster.state.models.rows[model].verdict.evidence is UNSET
    assert describe_basis(get_view(cluster, model)).startswith("uncertified")


def test_newer_candidate_waits_for_the_verdict_of_a_close_test() -> None:
    cluster, model = start(strength=0.5)
    cluster.play_stage(model)
    cluster.publish(STRONG)
    assert cluster.evaluate(model).decision != "undecided"


def test_open_panel_survives_a_snapshot() -> None:
    cluster, model = start()
    cluster.play_stage(model)
    cluster.lead()
    cluster.do(cluster.build_fork_report(model, "n1"))
    loader = Loader(CLUSTER_ID)
    for chunk in cluster.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    restored = ClusterState.from_snapshot(loader)
    assert restored.digest() == cluster.state.digest()
    assert restored.panels.rows == cluster.state.panels.rows


@pytest.mark.extended
def test_panel_certifies_a_small_gain() -> None:
    cluster = PanelCluster()
    champion = cluster.crown()
    verdict = cluster.evaluate(cluster.publish(expected_win_rate(45, 2)))
    assert verdict.decision == "promoted"
    verify_certificate(verdict.certificate)
    assert "in 320 games, or a clear lead sooner" in verdict.reason
    assert assess_certificate(verdict.certificate).decision == "promoted"
    works = [item.payload for item in cluster.state.work.matching(CONFIG, "evaluation")]
    assert {(it.opponent, it.simulations) for it in works} == {(champion, 32), (HEURISTIC, 32)}
