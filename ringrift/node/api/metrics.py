"""Export the status view as Prometheus metrics."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import get_args

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from ringrift.wire.views import (
    ProblemView,
    Severity,
    StatusView,
)

DESCRIPTIONS = {
    "ringrift_applied_index": "Index of the last Raft entry applied on this node",
    "ringrift_champion_elo": "Elo rating of each game configuration's champion",
    "ringrift_circuits": "Circuit breakers on this node, by state",
    "ringrift_disk_free_bytes": "Free disk space on this node, in bytes",
    "ringrift_event_loop_lag_ms": "99th percentile of event loop lag, in milliseconds",
    "ringrift_games": "Games registered for each game configuration",
    "ringrift_generation": "Latest model generation of each game configuration",
    "ringrift_gpu_busy_percent": "Utilization of each local GPU, in percent",
    "ringrift_gpu_memory_used_bytes": "Memory in use on each local GPU, in bytes",
    "ringrift_health_score": "Cluster health score, from 0 (worst) to 1 (best)",
    "ringrift_loop_failures": "Background loop failures since this node started",
    "ringrift_loop_healthy": "1 if the background loop is healthy, otherwise 0",
    "ringrift_memory_percent": "Memory usage on this node, in percent",
    "ringrift_problems": "Current problems, by severity and kind",
    "ringrift_ready": "1 if this node is ready, otherwise 0",
    "ringrift_slots": "Compute slots on this node",
    "ringrift_slots_busy": "Compute slots in use on this node",
    "ringrift_term": "Current Raft term",
    "ringrift_uptime_seconds": "Seconds since this node started",
    "ringrift_voter_quorum_ok": "1 if the cluster has a quorum, otherwise 0",
    "ringrift_work_items": "Work items in the cluster queue, by state",
}
"""The help text of every metric. Counters are exported with the suffix `_total`."""


class StatusCollector(Collector):
    """Converts a `StatusView` to Prometheus metrics, omitting unknown values."""

    def __init__(self, view: StatusView | None) -> None:
        self._view = view

    def collect(self) -> Iterator[Metric]:
        status = self._view
        if status is None:
            return
        yield from _collect_node_metrics(status)
        yield from _collect_config_metrics(status)
        yield _build_family("ringrift_work_items", "state", status.work_counts)
        yield _count_problems(status.problems or ())
        states = Counter(circuit.state for circuit in status.circuits or ())
        yield _build_family("ringrift_circuits", "state", states)
        healthy = {x.name: float(x.healthy) for x in status.loops if x.healthy is not None}
        yield _build_family("ringrift_loop_healthy", "loop", healthy)
        failures = {loop.name: loop.failures for loop in status.loops}
        yield _build_family("ringrift_loop_failures", "loop", failures, counter=True)


def _collect_node_metrics(status: StatusView) -> Iterator[Metric]:
    local = next((node for node in status.nodes if node.id == status.node_id), None)
    samples: tuple[tuple[str, float | None], ...] = (
        ("ringrift_voter_quorum_ok", float(status.voter_quorum_ok)),
        ("ringrift_ready", float(status.readiness == "ready")),
        ("ringrift_term", status.term),
        ("ringrift_applied_index", status.applied_index),
        ("ringrift_uptime_seconds", status.uptime_s),
        ("ringrift_slots", local.slots if local else None),
        ("ringrift_slots_busy", local.slots_busy if local else None),
        ("ringrift_memory_percent", local.memory_percent if local else None),
        ("ringrift_disk_free_bytes", local.disk_free_bytes if local else None),
        ("ringrift_event_loop_lag_ms", local.loop_lag_ms if local else None),
    )
    score = None if status.health is None else status.health.score
    for name, value in (*samples, ("ringrift_health_score", score)):
        if value is not None:
            yield GaugeMetricFamily(name, DESCRIPTIONS[name], value=value)
    busy = {str(index): load for index, load in enumerate(local.gpus_busy_percent if local else ())}
    yield _build_family("ringrift_gpu_busy_percent", "gpu", busy)
    gpus = enumerate(local.cards if local else ())
    used = {str(n): gpu.memory_used_bytes for n, gpu in gpus if gpu.memory_used_bytes is not None}
    yield _build_family("ringrift_gpu_memory_used_bytes", "gpu", used)


def _collect_config_metrics(status: StatusView) -> Iterator[Metric]:
    games = {config.name: config.games for config in status.configs}
    yield _build_family("ringrift_games", "config", games, counter=True)
    generations = {config.name: config.generation for config in status.configs}
    yield _build_family("ringrift_generation", "config", generations)
    elos = {
        config.name: config.champion_rating.elo
        for config in status.configs
        if config.champion_rating is not None and config.champion_rating.elo is not None
    }
    yield _build_family("ringrift_champion_elo", "config", elos)


def _count_problems(problems: Sequence[ProblemView]) -> Metric:
    """Count problems by severity and kind. An unused severity reports 0 with an empty kind."""
    name = "ringrift_problems"
    family = GaugeMetricFamily(name, DESCRIPTIONS[name], labels=("severity", "kind"))
    for severity in get_args(Severity):
        kinds = Counter(problem.kind for problem in problems if problem.severity == severity)
        for kind, count in (kinds or {"": 0}).items():
            family.add_metric((severity, kind), count)
    return family


def _build_family(
    name: str, label: str, values: Mapping[str, float], *, counter: bool = False
) -> Metric:
    family = (CounterMetricFamily if counter else GaugeMetricFamily)(
        name, DESCRIPTIONS[name], labels=[label]
    )
    for key, value in values.items():
        family.add_metric([key], value)
    return family
