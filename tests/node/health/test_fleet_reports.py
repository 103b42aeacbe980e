"""Fleet reports and format holds become costs, upgrade progress and problems on every node."""

import msgspec
import pytest
from msgspec.structs import replace

from ringrift.cluster.state.formats import MIN_WORKING_FORMAT, NEWEST
from ringrift.node.api.fleet import FleetInbox
from ringrift.node.health.detectors.format_hold import MAX_HOLD_S
from ringrift.node.health.reports import ReceivedReport
from ringrift.wire import reports as r
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.fleet import (
    MAX_INSTANCES,
    Finding,
    FleetReport,
    Instance,
    WatchProblem,
    WatchReport,
)
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import CostView
from tests.support.node.health.monitor import Monitor

NOT_JOINED = Finding("instance_not_joined", "pod-9 has not joined", "it is silent", fix="Stop it")


class ManualClock:
    time = 0.0

    def now(self) -> float:
        return self.time


def received(*fleet: FleetReport, age_s: float = 0.0, **fields) -> ReceivedReport:
    aged = tuple(r.AgedFleetReport(report, 0.0) for report in fleet)
    return ReceivedReport(r.NodeReport(boot=1, at_ms=0, fleet=aged, **fields), age_s=age_s)


def list_kinds(status) -> set[str]:
    return {problem.kind for problem in status.problems}


def test_cost_and_upgrade_are_unknown_without_reports():
    status = Monitor().run()
    assert (status.cost, status.upgrade) == (None, None)
    assert {(n.provider, n.cost_per_hour, n.format_held) for n in status.nodes} == {(None,) * 3}


def test_total_counts_each_instance_once_and_reports_unknown_costs():
    monitor = Monitor()
    monitor.describe("x", instance="pod-1")
    pods = (Instance("runpod", "pod-1", cost_per_hour=0.5), Instance("runpod", "pod-9", None, 2.0))
    reports = {
        "a": received(FleetReport("scale", 60, pods), provider="hetzner", cost_per_hour=0.25),
        "b": received(FleetReport("providers", 60, pods), cost_per_hour=0.0),
        "x": received(cost_per_hour=9.0),
    }
    status = monitor.run(reports=reports)
    assert status.cost == CostView(per_hour=2.75, known=4, unknown=1)
    assert {member.provider_instance_id for member in status.members} == {"pod-1", None}
    for views in (status.nodes, status.members):
        assert {view.id: (view.provider, view.cost_per_hour) for view in views} == {
            "n": (None, None),
            "a": ("hetzner", 0.25),
            "b": (None, 0.0),
            "x": ("runpod", 0.5),
        }


def test_finding_lasts_until_its_report_expires_or_is_replaced():
    monitor, report = Monitor(), FleetReport("providers", 60, findings=(NOT_JOINED,))
    (problem,) = monitor.run(reports={"a": received(report, age_s=59)}).problems
    assert (problem.kind, problem.subject, summarize_fix(problem)) == (
        NOT_JOINED.kind,
        "cluster",
        "Stop it.",
    )
    assert not monitor.run(2, reports={"a": received(report, age_s=61)}).problems
    moved = {"a": received(report, age_s=30), "b": received(FleetReport("providers", 60))}
    assert not monitor.run(2, reports=moved).problems


@pytest.mark.parametrize(
    "fields",
    [
        {"source": "a b"},
        {"ttl_s": 0},
        {"instances": [{"provider": "vast", "id": "1", "cost_per_hour": -1}]},
        {"findings": [{"kind": "quorum_lost", "what": "no quorum", "because": ""}]},
    ],
)
def test_invalid_report_is_rejected(fields):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"source": "a", "ttl_s": 60} | fields, FleetReport)


def test_inbox_sanitizes_replaces_and_expires_reports():
    clock = ManualClock()
    inbox = FleetInbox(clock)
    inbox.store(FleetReport("a", 10))
    inbox.store(FleetReport("a", 10, (Instance("vast\x1b[2J", "1" * 999),)))
    (instance,) = inbox.list_reports()[0].report.instances
    assert instance.provider.isprintable() and len(instance.id) == r.MAX_TEXT_CHARS
    clock.time = 11
    assert inbox.list_reports() == ()


@pytest.mark.parametrize(("instances", "status"), [(0, 409), (MAX_INSTANCES, 413)])
def test_full_inbox_refuses_reports_and_still_fits_in_a_node_report(instances, status):
    inbox, pods = FleetInbox(ManualClock()), (Instance("runpod", "p" * 60),) * instances
    with pytest.raises(RequestError) as refusal:
        for number in range(r.MAX_FLEET_SOURCES + 1):
            inbox.store(FleetReport(f"source-{number}", 10, pods))
    assert refusal.value.status == status
    report = r.NodeReport(boot=1, at_ms=0, fleet=inbox.list_reports())
    assert r.decode_report(r.encode_report(report), r.NodeReport) == report


def test_upgrade_progress_counts_the_build_that_a_hold_names():
    monitor = Monitor()
    monitor.describe("x", version="new")
    mixed = monitor.run().upgrade
    assert (mixed.builds["new"], mixed.total, mixed.target, mixed.upgraded) == (1, 4, None, None)
    status = monitor.run(reports={"x": received(format_hold=r.FormatHoldReport(60, 14, "new"))})
    assert (status.upgrade.upgraded, status.upgrade.held_by) == (1, ("x",))
    assert [node.id for node in status.nodes if node.format_held] == ["x"]


@pytest.mark.parametrize(
    ("age_s", "supported", "is_reported"),
    [
        (MAX_HOLD_S - 1, NEWEST + 1, False),
        (MAX_HOLD_S, NEWEST + 1, True),
        (MAX_HOLD_S, NEWEST, False),
    ],
)
def test_old_hold_is_reported_if_it_keeps_the_format_back(age_s, supported, is_reported):
    reports = {"a": received(format_hold=r.FormatHoldReport(age_s, supported))}
    assert ("format_held" in list_kinds(Monitor().run(reports=reports))) == is_reported


def test_watcher_is_missed_until_its_report_is_withdrawn():
    restarted = WatchProblem("watch_restarted", "gpu-1", "its node was not running")
    report = FleetReport("watch", 60, watch=WatchReport(180, (restarted,)))
    monitor, clock = Monitor(), ManualClock()
    (problem,) = monitor.run(reports={"a": received(report, age_s=179)}).problems
    assert (problem.kind, problem.what) == ("watch_restarted", "fleet watch restarted gpu-1")
    inbox = FleetInbox(clock)
    inbox.store(report)
    clock.time = 1e6
    old = {"a": received(*(each.report for each in inbox.list_reports()), age_s=1e6)}
    assert list_kinds(monitor.run(2, reports=old)) == {"watch_absent"}
    assert not monitor.run(2, reports=old | {"b": received(FleetReport("watch", 60))}).problems


def test_format_below_the_working_minimum_names_the_outdated_nodes():
    monitor = Monitor()
    assert "format_too_old" not in list_kinds(monitor.run(10))
    old = MIN_WORKING_FORMAT - 1
    state = monitor.ledger.state
    state.parameters.rows["cluster"] = replace(state.parameters.current, format=old)
    row = state.members.rows["x"]
    state.members.rows["x"] = replace(row, boot_record=replace(row.boot_record, supports=old))
    (problem,) = (it for it in monitor.run(10).problems if it.kind == "format_too_old")
    assert f"state format {old}" in problem.because
    assert problem.fix[0].text.startswith("Upgrade x,")
