"""Promotions while evaluators fail, lie and leave."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.evaluation import evaluators, panels
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.work import EqualTimeOutcome
from ringrift.consensus import verify_certificate
from ringrift.wire.presets import TRUNKS
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import (
    CONFIG,
    make_abilities,
    sha,
    training,
    training_outcome,
)
from tests.support.cluster.state.consumers import reload

STRONG, EQUAL = 0.75, 0.5


def start(size: int, strength: float = STRONG, **options) -> tuple[PanelCluster, str]:
    """Publish a candidate that node "n" trained, and queue its first games."""
    cluster = PanelCluster(size, **options)
    cluster.crown()
    model = cluster.publish(strength)
    cluster.lead()
    return cluster, model


def list_members(cluster: PanelCluster, model: str) -> list[str]:
    return [member.node for member in cluster.state.panels.rows[model].terms.members]


def count_champion_games(cluster: PanelCluster, model: str) -> int:
    return 2 * sum(cluster.state.models.rows[model].matches[sha(100)].histogram)


def test_crashing_third_evaluator_does_not_stop_promotions() -> None:
    cluster, model = start(3)
    cluster.broken.add("n2")
    verdict = cluster.run(model)
    assert verdict.decision == "promoted" and verdict.certificate is None


def test_failing_node_is_not_seated_again_until_it_delivers() -> None:
    cluster, first = start(3)
    cluster.broken.add("n2")
    cluster.run(first)
    assert cluster.run(cluster.publish(STRONG)).decision == "promoted"
    assert cluster.list_event_names().count("PANEL_OPENED") == 1
    cluster.broken.clear()
    cluster.now += 3600
    assert cluster.run(cluster.publish(STRONG)).certificate is None
    assert cluster.run(cluster.publish(STRONG)).certificate is not None


@pytest.mark.parametrize("fix", ["restart", "reset"])
def test_operator_can_end_a_failure_streak(fix: str) -> None:
    cluster, first = start(3)
    cluster.broken.add("n2")
    cluster.run(first)
    cluster.broken.clear()
    if fix == "restart":
        cluster.boot("n2", 2)
    else:
        cluster.do(c.ResetCircuits(node="n2", by="n"))
    assert cluster.run(cluster.publish(STRONG)).certificate is not None


def test_blocked_third_evaluator_does_not_stop_promotions() -> None:
    cluster = PanelCluster(3)
    cluster.blocked.add("n2")
    cluster.crown()
    assert cluster.run(cluster.publish(STRONG), seconds=300).decision == "promoted"


@pytest.mark.parametrize("mode", ["auto", "required"])
def test_crashing_member_is_replaced_and_the_promotion_is_certified(mode: str) -> None:
    cluster, model = start(4, consensus=mode, panel_size=3)
    broken = list_members(cluster, model)[0]
    cluster.broken.add(broken)
    certificate = cluster.run(model).certificate
    verify_certificate(certificate)
    assert broken not in [member.node for member in certificate.evidence.terms.members]


@pytest.mark.parametrize("mode", ["auto", "required"])
def test_refilled_panel_keeps_its_stages(mode: str) -> None:
    cluster, model = start(6, 0.62, consensus=mode, panel_size=4)
    cluster.play_stage(model)
    cluster.lead()
    before = cluster.state.panels.rows[model]
    gone = list_members(cluster, model)[:2]
    cluster.unreachable.update(gone)
    cluster.publish(EQUAL)
    cluster.lead()
    after = cluster.state.panels.rows[model]
    assert (after.stages, after.current.tasks) == (before.stages, before.current.tasks)
    assert [member.predecessors for member in after.terms.members[:2]] == [(it,) for it in gone]
    verify_certificate(cluster.run(model).certificate)


def test_node_cannot_contribute_to_two_seats() -> None:
    cluster, model = start(5, panel_size=4)
    first, *_ = members = list_members(cluster, model)
    (spare,) = cluster.keys.keys() - members
    cluster.play_stage(model)
    refill = c.RefillSeats(
        candidate=model, panel=cluster.state.panels.rows[model].id, seats=((0, spare),)
    )
    cluster.do(refill)
    for node in (first, spare, members[2], "unknown"):
        assert cluster.refuse(replace(refill, seats=((1, node),))) == "panel_member_invalid"
    cluster.do(replace(refill, seats=((0, first),)))


def test_replacement_is_not_blamed_for_the_lies_of_its_predecessor() -> None:
    cluster, model = start(5, 0.3, panel_size=4)
    liar = list_members(cluster, model)[0]
    cluster.liars.add(liar)
    while cluster.state.panels.rows[model].current.kind != "investigation":
        cluster.play_stage(model)
        cluster.lead()
    (spare,) = cluster.keys.keys() - list_members(cluster, model)
    panel = cluster.state.panels.rows[model].id
    cluster.do(c.RefillSeats(candidate=model, panel=panel, seats=((0, spare),)))
    assert cluster.run(model).decision == "rejected"
    assert not cluster.state.members.rows[spare].conduct


def test_revoking_a_former_member_discards_its_seat() -> None:
    cluster, model = start(5, panel_size=4)
    former = list_members(cluster, model)[0]
    cluster.play_stage(model)
    cluster.unreachable.add(former)
    cluster.lead()
    cluster.do(c.RevokeMember(member=former, by="n"))
    assert cluster.state.panels.rows[model].excluded == (0,)


def test_fallback_keeps_the_agreed_games() -> None:
    cluster, model = start(3, 0.62)
    cluster.play_stage(model)
    cluster.lead()
    agreed = count_champion_games(cluster, model)
    cluster.unreachable.add("n2")
    cluster.lead()
    cluster.now += panels.FALLBACK_TIMEOUT_S
    cluster.lead()
    assert "PANEL_FELL_BACK" in cluster.list_event_names()
    assert count_champion_games(cluster, model) == agreed
    cluster.unreachable.clear()
    verdict = cluster.run(model)
    assert (verdict.decision, verdict.certificate, verdict.nodes) == ("promoted", None, 3)
    assert not cluster.state.tallies.rows


@pytest.mark.extended
def test_required_panel_waits_with_its_stages_and_never_falls_back() -> None:
    cluster, model = start(3, 0.62, consensus="required")
    cluster.play_stage(model)
    cluster.unreachable.add("n2")
    assert cluster.run(model, seconds=4 * 3600) is None
    assert len(cluster.state.panels.find_open(model).stages) == 1
    cluster.join("new")
    verify_certificate(cluster.run(model).certificate)


def test_straggler_of_three_is_dropped() -> None:
    cluster, _ = start(3)
    for node in ("n", "n1"):
        cluster.run_job(node)
    slow = cluster.ledger.claim(node="n2").items[0]
    cluster.lead()
    cluster.now += 299
    assert not cluster.plan()
    cluster.now += 1
    assert cluster.plan() == [c.CancelWork(item=slow, by=panels.NAME)]


def test_panel_that_never_agrees_falls_back_within_minutes() -> None:
    cluster, model = start(3)
    for node in cluster.keys:
        cluster.run_job(node)
    cluster.lead()
    cluster.now += 600
    cluster.lead()
    assert cluster.state.tallies.rows[model].is_fallback


def test_stage_that_keeps_restarting_falls_back() -> None:
    cluster, model = start(3)
    for boot in range(2, panels.MAX_STAGE_RESTARTS + 3):
        assert model in cluster.state.panels.rows
        cluster.boot("n1", boot)
        cluster.lead()
    assert cluster.state.panels.abandonments[CONFIG].nodes == ("n1",)
    assert cluster.run(model).decision == "promoted"


@pytest.mark.extended
@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("liar", ["n", "n1"])
def test_one_liar_cannot_promote_in_an_uncertified_test(size: int, liar: str) -> None:
    cluster, model = start(size, 0.45)
    cluster.liars.add(liar)
    cluster.unreachable.add("n2")
    assert cluster.run(model).decision == "rejected"


@pytest.mark.extended
def test_member_that_hid_wins_is_left_out_of_the_fallback() -> None:
    cluster, model = start(3, 0.8)
    cluster.liars.add("n2")
    verdict = cluster.run(model)
    assert "AUDIT_FAILED" in cluster.list_event_names()
    assert (verdict.decision, verdict.nodes) == ("promoted", 2)


def test_liar_that_is_briefly_alone_cannot_promote() -> None:
    cluster, model = start(2, 0.45)
    cluster.liars.add("n")
    cluster.unreachable.add("n1")
    assert cluster.run(model, seconds=evaluators.RECENT_S - 30) is None
    assert count_champion_games(cluster, model) <= 80
    cluster.unreachable.clear()
    assert cluster.run(model).decision == "rejected"


def test_only_remaining_evaluator_is_trusted_after_a_wait() -> None:
    cluster, model = start(2)
    cluster.unreachable.add("n1")
    verdict = cluster.run(model, seconds=evaluators.RECENT_S + 60)
    assert (verdict.decision, verdict.nodes) == ("promoted", 1)


def test_evaluator_that_failed_its_check_is_not_awaited():
    cluster, model = start(2)
    cluster.lead()
    cluster.run_job("n1")
    cluster.do(c.FailCheck(node="n1", boot=1, started_at_index=0, error="noise"))
    verdict = cluster.run(model, seconds=evaluators.RECENT_S - 30)
    assert (verdict.decision, verdict.nodes) == ("promoted", 1)


def test_evaluator_that_never_claims_is_not_awaited_forever() -> None:
    cluster, model = start(2)
    while cluster.state.models.rows[model].verdict is None:
        assert cluster.now < 3600
        cluster.run_job("n")
        cluster.now += cluster.settings.pipeline.affinity_timeout_s
        for item in list(cluster.state.work.pending()):
            if item.target == "n1":
                cluster.do(c.ReleaseWork(item=item.id))
        cluster.lead()
    assert cluster.state.configs.rows[CONFIG].champion == model
    assert cluster.state.failures.list_failing("n1")


def test_quarantine_discards_an_uncertified_test() -> None:
    cluster, other = start(4)
    model = cluster.publish(0.45)
    cluster.ledger.record(model, sha(100), 0, 0, 20)
    assert cluster.state.tallies.list_tallies(model)
    cluster.do(cluster.build_fork_report(other, "n"))
    assert not cluster.state.tallies.list_tallies(model)
    assert not cluster.state.models.rows[model].matches


def test_trainer_is_seated_last() -> None:
    cluster, model = start(4, panel_size=3)
    assert sorted(list_members(cluster, model)) == ["n1", "n2", "n3"]


def train_on_gpu(cluster: PanelCluster, strength: float) -> str:
    cluster.join("gpu", abilities=make_abilities(gpu="H100"))
    item = cluster.ledger.add(training((sha(1),)).with_track("gpu"), priority=1000)
    outcome = replace(training_outcome(sha(7)), bytes=20_000_000)
    claim = cluster.ledger.claim(node="gpu").claim
    cluster.do(c.CompleteWork(item=item, claim=claim, outcome=outcome))
    cluster.strengths[sha(7)] = strength
    return sha(7)


@pytest.mark.parametrize("cpu_nodes", [1, 5])
def test_only_gpu_node_cannot_promote_its_own_weak_model(cpu_nodes: int) -> None:
    cluster = PanelCluster(cpu_nodes)
    cluster.crown()
    model = train_on_gpu(cluster, 0.3)
    cluster.liars.add("gpu")
    assert cluster.run(model).decision == "rejected"


def test_only_gpu_node_promotes_if_the_cpus_are_too_slow() -> None:
    cluster = PanelCluster(3)
    cluster.crown()
    for node in cluster.keys:
        cluster.boot(node, 2, abilities=replace(make_abilities(), core_gflops=1))
    verdict = cluster.run(train_on_gpu(cluster, STRONG), seconds=120)
    assert (verdict.decision, verdict.nodes) == ("promoted", 1)


def separate_titles(cluster: PanelCluster) -> str:
    """Make a GPU model the champion, and return the CPU champion."""
    small = cluster.crown()
    large = train_on_gpu(cluster, 0.5)
    cluster.do(c.SetChampion(config=CONFIG, model=large, reason="test", by="n"))
    return small


@pytest.mark.extended
@pytest.mark.parametrize("cpu_nodes", [1, 3])
def test_required_consensus_covers_the_cpu_champion(cpu_nodes: int) -> None:
    cluster = PanelCluster(cpu_nodes, consensus="required")
    holder = separate_titles(cluster)
    model = cluster.publish(STRONG)
    cluster.run(model)
    assert cluster.state.configs.rows[CONFIG].cpu_champion == (holder if cpu_nodes == 1 else model)


def test_cpu_title_needs_the_certificate_of_its_panel() -> None:
    cluster = PanelCluster(3)
    holder = separate_titles(cluster)
    model = cluster.publish(STRONG)
    cluster.lead()
    verdict = Verdict("promoted", holder, (), "")
    change = c.SetCpuChampion(
        config=CONFIG, model=model, previous=holder, reason="", verdict=verdict
    )
    assert cluster.ledger.do(change).code == "certificate_invalid"


def test_panel_promotes_a_cpu_champion_with_its_certificate() -> None:
    cluster = PanelCluster(3)
    separate_titles(cluster)
    model = cluster.publish(STRONG)
    cluster.run_until_proposal(model)
    cluster.vote(model)
    (change,) = cluster.plan()
    verify_certificate(change.verdict.certificate)
    cluster.do(change)
    assert cluster.state.configs.rows[CONFIG].cpu_champion == model


def test_panel_certifies_a_match_at_equal_time() -> None:
    cluster = PanelCluster(3)
    holder = cluster.ledger.publish(100, architecture=TRUNKS["scout"])
    cluster.do(c.SetChampion(config=CONFIG, model=holder, reason="first", by="n"))
    model = cluster.ledger.publish(101, architecture=TRUNKS["scout64"])
    cluster.strengths |= {holder: 0.5, model: STRONG}
    terms = cluster.run(model).certificate.evidence.terms
    assert (terms.simulations, terms.champion_simulations) == (17, 32)
    state = reload(cluster.state)
    works = (item.payload for item in state.work.matching(CONFIG, "evaluation"))
    assert {it.opponent: it.budgets for it in works} == {
        holder: (17, 32),
        "heuristic-2": (32, 32),
    }
    matches = state.models.rows[model].matches
    assert [name for name, it in matches.items() if isinstance(it, EqualTimeOutcome)] == [holder]


@pytest.mark.parametrize(
    ("strength", "core_gflops", "expected"),
    [(0.3, 100, ("rejected", 1)), (STRONG, 100, ("promoted", 2)), (STRONG, 5, ("promoted", 1))],
)
def test_cpu_confirms_a_gpu_model_only_if_it_wins_and_the_match_is_short(
    strength, core_gflops, expected
):
    cluster = PanelCluster(1)
    cluster.crown()
    for node in cluster.keys:
        cluster.boot(node, 2, abilities=replace(make_abilities(), core_gflops=core_gflops))
    verdict = cluster.run(train_on_gpu(cluster, strength))
    assert (verdict.decision, verdict.nodes) == expected


@pytest.mark.parametrize("slots", [1, 2])
def test_only_confirming_node_plays_a_chunk_in_each_slot(slots):
    cluster = PanelCluster(1)
    cluster.crown()
    cluster.boot("n", 2, abilities=replace(make_abilities(), core_gflops=100, slots=slots))
    train_on_gpu(cluster, STRONG)
    cluster.lead()
    while cluster.run_job("gpu"):
        assert len(cluster.state.work.live(CONFIG, "evaluation")) == 0
        cluster.lead()
    assert [item.target for item in cluster.state.work.live(CONFIG, "evaluation")] == ["n"] * slots
