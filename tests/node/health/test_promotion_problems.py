"""Health names the node that keeps promotions from being certified, and the fix."""

from dataclasses import replace

import pytest

from ringrift.cluster.pipeline.evaluation.speeds import MEMORY_MS
from ringrift.cluster.state import commands as c
from ringrift.node.health.detectors import slow_evaluators
from ringrift.node.health.problems import find_problems
from ringrift.node.health.scan import Scan
from ringrift.node.health.score import score_cluster_health
from ringrift.wire.peer import SoftState
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import CONFIG
from tests.support.node.health.observations import observed


def create_cluster(size: int = 3, **promotion) -> PanelCluster:
    cluster = PanelCluster(size, **promotion)
    cluster.state.voters = ("n",)
    cluster.crown()
    return cluster


def observe(cluster: PanelCluster, **soft: SoftState):
    alive = tuple(cluster.keys.keys() - cluster.unreachable)
    states = dict.fromkeys(alive, SoftState(sick_loops=())) | soft
    view = observed(tuple(cluster.unreachable), states, alive=alive)
    return replace(view, settings=cluster.settings)


def find(cluster: PanelCluster, **soft: SoftState):
    return {it.kind: it for it in find_problems(Scan(cluster.state, observe(cluster, **soft)))}


def test_crashing_evaluator_is_named_with_its_error_and_a_fix() -> None:
    cluster = create_cluster()
    cluster.broken.add("n2")
    cluster.run(cluster.publish(0.75))
    problems = find(cluster, n2=SoftState(sick_loops=("worker",)))
    assert list(problems) == ["jobs_failing"]
    problem = problems["jobs_failing"]
    assert problem.about == "n2" and "n2" in problem.what and "crashed" in problem.because
    assert ("circuits", "reset", "n2") in [step.command for step in problem.fix]
    assert score_cluster_health(cluster.state, observe(cluster), [problem]).level != "healthy"
    cluster.do(c.ResetCircuits(node="n2", by="n"))
    assert not find(cluster)


def test_draining_a_failing_node_ends_its_problem() -> None:
    cluster = create_cluster()
    cluster.broken.add("n2")
    cluster.run(cluster.publish(0.75))
    cluster.do(c.SetNodeMode(node="n2", mode="draining", by="n"))
    assert "jobs_failing" not in find(cluster)


def test_work_that_fails_everywhere_is_not_blamed_on_a_node() -> None:
    cluster = create_cluster(1)
    cluster.broken.add("n")
    assert cluster.run(cluster.publish(0.75)).decision == "undecided"
    assert list(find(cluster)) == ["work_failed"]


def test_repeated_fallbacks_name_the_member_until_a_panel_finishes() -> None:
    cluster = create_cluster()
    for fallbacks in (1, 2):
        model = cluster.publish(0.75)
        cluster.lead()
        cluster.unreachable.add("n2")
        cluster.run(model)
        cluster.unreachable.clear()
        assert cluster.state.panels.abandonments[CONFIG].count == fallbacks
        assert ("panels_failing" in find(cluster)) == (fallbacks == 2)
    problem = find(cluster)["panels_failing"]
    assert problem.severity == "warning" and "n2" in problem.because
    assert problem.fix[0].node == "n2"
    assert cluster.run(cluster.publish(0.75)).certificate is not None
    assert not find(cluster)


def test_required_consensus_names_the_missing_evaluator() -> None:
    cluster = create_cluster(consensus="required")
    cluster.publish(0.75)
    assert not find(cluster)
    problem = find(cluster, n2=SoftState(hindered=(("evaluation", "disk"),)))["too_few_evaluators"]
    assert "n2" in problem.because and problem.fix[0].node == "n2"


def play_stages(cluster: PanelCluster, late_s: list[int]) -> str:
    """Play stages in which n2 takes `late_s` longer than the other members, which take 100 s."""
    model = cluster.publish(0.6)
    for delay_s in late_s:
        cluster.lead()
        panel = cluster.state.panels.rows[model]
        tasks = cluster.state.work.find_panel_tasks(CONFIG, panel.current.id)
        start_ms = cluster.ledger.clock_offset_ms
        claims = {node: cluster.claim_job(node) for node in sorted(cluster.keys)}
        outcomes = {}
        for node, item in sorted(claims.items(), key=lambda claim: claim[0] == "n2"):
            cluster.ledger.clock_offset_ms = start_ms + 1000 * (100 + delay_s * (node == "n2"))
            outcomes[item.id] = cluster.finish_job(item)
        results = tuple(outcomes[item.id] for _, item in sorted(tasks.items()))
        for node in list(claims)[: panel.quorum]:
            cluster.do(
                c.ConfirmStage(candidate=model, stage=panel.current.id, node=node, results=results)
            )
    return model


@pytest.mark.parametrize(
    ("late_s", "is_reported"),
    [([900, 900], True), ([900, 0], False), ([200, 200, 200], False), ([350, 350], True)],
)
def test_member_that_repeatedly_delays_its_panel_is_named(late_s, is_reported) -> None:
    cluster = create_cluster(consensus="required")
    play_stages(cluster, late_s)
    named = [(kind, problem.about) for kind, problem in find(cluster).items()]
    assert named == ([("slow_evaluator", "n2")] if is_reported else [])


def test_slow_evaluator_problem_ends_with_time_or_a_drain() -> None:
    cluster = create_cluster(consensus="required")
    play_stages(cluster, [900, 900])
    later_ms = cluster.ledger.clock_offset_ms + MEMORY_MS + 1
    later = replace(observe(cluster), now_ms=later_ms)
    assert not list(slow_evaluators.detect(Scan(cluster.state, later)))
    cluster.do(c.SetNodeMode(node="n2", mode="draining", by="n"))
    assert "slow_evaluator" not in find(cluster)


@pytest.mark.extended
@pytest.mark.parametrize(("size", "is_seated"), [(3, True), (4, False)])
def test_slow_evaluator_is_seated_only_if_the_panel_needs_it(size, is_seated) -> None:
    cluster = create_cluster(size, consensus="required")
    cluster.run(play_stages(cluster, [900, 900]))
    model = cluster.publish(0.75)
    cluster.lead()
    members = {member.node for member in cluster.state.panels.rows[model].terms.members}
    assert len(members) == 3
    assert ("n2" in members) == is_seated
