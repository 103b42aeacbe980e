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


class StatusCollector(Collector):
    """Turns the newest `StatusView` into samples; an unknown figure is left out."""

    def __init__(self, newest: StatusView | None) -> None:
        self._newest = newest

    def collect(self) -> Iterator[Metric]:
        status = self._newest
        if status is None:
            return
        yield from _node_samples(status)
        yield from _config_samples(status)
        yield _labelled("ringrift_work_items", "Work items by state", "state", status.work_counts)
        yield _problem_samples(status.problems or ())
        states = Counter(circuit.state for circuit in status.circuits or ())
        yield _labelled("ringrift_circuits", "Circuits by state", "state", states)
        healthy = {x.name: float(x.healthy) for x in status.loops if x.healthy is not None}
        yield _labelled("ringrift_loop_healthy", "1 if the loop is healthy", "loop", healthy)
        failures = {loop.name: loop.failures for loop in status.loops}
        yield _labelled("ringrift_loop_failures", "Failures", "loop", failures, counts=True)


def _node_samples(status: StatusView) -> Iterator[Metric]:
    here = next((node for node in status.nodes if node.id == status.node_id), None)
    samples: tuple[tuple[str, str, float | None], ...] = (
        ("ringrift_voter_quorum_ok", "1 while a quorum holds", float(status.voter_quorum_ok)),
        ("ringrift_ready", "1 while the node is ready", float(status.readiness == "ready")),
        ("ringrift_term", "Leadership epoch", status.term),
        ("ringrift_applied_index", "Newest log entry applied", status.applied_index),
        ("ringrift_uptime_seconds", "Age of the process", status.uptime_s),
        ("ringrift_slots", "Compute slots", here.slots if here else None),
        ("ringrift_slots_busy", "Compute slots at work", here.slots_busy if here else None),
        ("ringrift_memory_percent", "Memory in use", here.memory_percent if here else None),
        ("ringrift_disk_free_bytes", "Disk space left", here.disk_free_bytes if here else None),
        ("ringrift_event_loop_lag_ms", "Lag, p99", here.loop_lag_ms if here else None),
    )
    score = None if status.health is None else status.health.score
    for name, text, value in (*samples, ("ringrift_health_score", "0 to 1", score)):
        if value is not None:
            yield GaugeMetricFamily(name, text, value=value)
    busy = {str(place): load for place, load in enumerate(here.gpus_busy_percent if here else ())}
    yield _labelled("ringrift_gpu_busy_percent", "Load of cards here", "gpu", busy)
    cards = enumerate(here.cards if here else ())
    used = {str(n): it.memory_used_bytes for n, it in cards if it.memory_used_bytes is not None}
    yield _labelled("ringrift_gpu_memory_used_bytes", "Memory of cards in use", "gpu", used)


def _config_samples(status: StatusView) -> Iterator[Metric]:
    games = {config.name: config.games for config in status.configs}
    yield _labelled("ringrift_games", "Games kept", "config", games, counts=True)
    generations = {config.name: config.generation for config in status.configs}
    yield _labelled("ringrift_generation", "Networks published", "config", generations)
    elos = {
        config.name: config.champion_rating.elo
        for config in status.configs
        if config.champion_rating is not None and config.champion_rating.elo is not None
    }
    yield _labelled("ringrift_champion_elo", "Rating of the champion", "config", elos)


def _problem_samples(problems: Sequence[ProblemView]) -> Metric:
    """Problems by severity and kind; a severity that there is none of is 0, of no kind."""
    family = GaugeMetricFamily("ringrift_problems", "What is wrong", labels=("severity", "kind"))
    for severity in get_args(Severity):
        kinds = Counter(problem.kind for problem in problems if problem.severity == severity)
        for kind, count in (kinds or {"": 0}).items():
            family.add_metric((severity, kind), count)
    return family


def _labelled(
    name: str, text: str, label: str, values: Mapping[str, float], *, counts: bool = False
) -> Metric:
    family = (CounterMetricFamily if counts else GaugeMetricFamily)(name, text, labels=[label])
    for key, value in values.items():
        family.add_metric([key], value)
    return family
