"""Derive providers and costs from the fleet reports on all nodes. Performs no I/O."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.observed import Observation
from ringrift.wire.fleet import FleetReport, Instance
from ringrift.wire.reports import AgedFleetReport
from ringrift.wire.views import CostView


@dataclass(frozen=True, slots=True)
class Hosting:
    """Where a node runs and its price in US dollars. Unknown values are None."""

    provider: str | None = None
    cost_per_hour: float | None = None
    instance_id: str | None = None


@dataclass(frozen=True, slots=True)
class FleetSummary:
    """The hosting of each current node, and the total cost if any cost is known."""

    nodes: Mapping[str, Hosting]
    cost: CostView | None


def list_aged_reports(observed: Observation) -> list[AgedFleetReport]:
    """Return the latest report of each source, unless it has expired. The newest is last."""
    aged = [
        AgedFleetReport(each.report, each.age_s + received.age_s)
        for received in observed.reports.values()
        for each in received.report.fleet
    ]
    latest: dict[str, AgedFleetReport] = {}
    for each in sorted(aged, key=lambda each: each.age_s):
        latest.setdefault(each.report.source, each)
    return [each for each in reversed(latest.values()) if each.report.is_current(each.age_s)]


def list_fleet_reports(observed: Observation) -> list[FleetReport]:
    """Return the reports of `list_aged_reports` without their ages."""
    return [each.report for each in list_aged_reports(observed)]


def summarize_fleet(state: ClusterState, observed: Observation) -> FleetSummary:
    """Match instances to nodes. A reported price takes precedence over a node's own setting."""
    nodes: dict[str, Hosting] = {}
    by_instance_id: dict[str, str] = {}
    for row in state.members.nodes():
        received = observed.reports.get(row.id)  # A node that is down may still be billed.
        own = None if received is None else received.report
        nodes[row.id] = Hosting() if own is None else Hosting(own.provider, own.cost_per_hour)
        if row.boot_record is not None and row.boot_record.instance:
            by_instance_id[row.boot_record.instance] = row.id
    unjoined: dict[tuple[str, str], float | None] = {}
    joined = set[tuple[str, str]]()
    for instance in _list_instances(observed):
        key = (instance.provider, instance.id)
        node = instance.node
        node = node or by_instance_id.get(instance.id)
        if node in nodes:
            joined.add(key)
            cost = _get_cost(instance, nodes[node].cost_per_hour)
            nodes[node] = Hosting(instance.provider, cost, instance.id)
        else:
            unjoined[key] = _get_cost(instance, unjoined.get(key))
    costs = [hosting.cost_per_hour for hosting in nodes.values()]
    costs += [cost for key, cost in unjoined.items() if key not in joined]
    known = [cost for cost in costs if cost is not None]
    total = CostView(round(sum(known), 4), len(known), len(costs) - len(known))
    return FleetSummary(nodes, total if known else None)


def _list_instances(observed: Observation) -> Iterator[Instance]:
    for report in list_fleet_reports(observed):
        yield from report.instances


def _get_cost(instance: Instance, default: float | None) -> float | None:
    return default if instance.cost_per_hour is None else instance.cost_per_hour
