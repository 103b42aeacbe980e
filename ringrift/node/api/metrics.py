"""Export the status of a node, its cluster and its sentinel as Prometheus metrics."""

import datetime as dt
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import get_args

import trio
from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector
from starlette.requests import Request
from starlette.responses import Response

from ringrift.node.api.metric_catalog import METRICS
from ringrift.wire.http.monitoring import CONTENT_TYPE
from ringrift.wire.job import GAMES_UNIT, SAMPLES_UNIT
from ringrift.wire.views import (
    ModelsView,
    NodeView,
    ProblemView,
    SentinelView,
    Severity,
    StatusView,
)

LOSS_HEADS = ("policy", "value")
"""The exported losses. Jobs may report any name, so a fixed list bounds the label values."""
ALWAYS_LISTED = (
    "ringrift_champion_elo",
    "ringrift_circuits",
    "ringrift_games",
    "ringrift_generation",
    "ringrift_gpu_busy_percent",
    "ringrift_gpu_memory_used_bytes",
    "ringrift_loop_failures",
    "ringrift_loop_healthy",
)
"""Metrics whose HELP and TYPE lines are exported even without samples, as in earlier releases."""

Sample = tuple[str, tuple[str, ...], float | None]
"""A metric's name, its label values, and its value or None if unknown."""


class StatusCollector(Collector):
    """Converts a node's views to Prometheus metrics, omitting unknown values.

    Args:
        view: The node's status, or None while it is starting.
        models: The models, which provide the losses of finished training jobs.
        client_expiry: When the certificate of the requesting client expires, if it has one.
    """

    def __init__(
        self,
        view: StatusView | None,
        models: ModelsView | None = None,
        client_expiry: dt.datetime | None = None,
    ) -> None:
        self._view, self._models, self._client_expiry = view, models, client_expiry

    def collect(self) -> Iterator[Metric]:
        if self._view is not None:
            yield from _group_samples(self._list_samples(self._view), ALWAYS_LISTED)

    def _list_samples(self, status: StatusView) -> Iterator[Sample]:
        yield from _sample_consensus(status)
        yield from _sample_local_node(status)
        yield from _sample_health(status)
        yield from _sample_configs(status)
        yield from _sample_work(status)
        yield from _sample_storage(status)
        for node in status.nodes:
            yield from _sample_node(node)
        for member in status.members:
            if member.machine and not member.revoked and not member.left:
                yield "ringrift_node_ephemeral", (member.id,), member.ephemeral
        if self._models is not None:
            yield from _sample_model_losses(self._models)
        if self._client_expiry is not None:
            remaining_s = self._client_expiry.timestamp() - status.at
            yield "ringrift_scraper_certificate_expiry_seconds", (), remaining_s


class SentinelCollector(Collector):
    """Converts a sentinel's view to Prometheus metrics, omitting unknown values."""

    def __init__(self, view: SentinelView, *, is_ready: bool) -> None:
        self._view, self._is_ready = view, is_ready

    def collect(self) -> Iterator[Metric]:
        view = self._view
        values = {
            "ringrift_sentinel_node_running": view.node_alive,
            "ringrift_sentinel_node_responding": view.node_answers,
            "ringrift_sentinel_node_ready": self._is_ready,
            "ringrift_sentinel_restarts": view.restarts,
            "ringrift_sentinel_resilience_score": view.resilience_score,
        }
        return _group_samples((name, (), value) for name, value in values.items())


def build_metrics_response(collector: Collector) -> Response:
    """Render a collector's metrics in the Prometheus text format."""
    return Response(generate_latest(collector), media_type=CONTENT_TYPE)


async def serve_metrics(
    request: Request, status: StatusView | None, models: ModelsView | None
) -> Response:
    """Respond to `GET /metrics`. A large cluster has thousands of samples, so use a thread."""
    # Only requests on the peer port have a client certificate.
    expiry: dt.datetime | None = getattr(request.state, "certificate_expiry", None)
    collector = StatusCollector(status, models, expiry)
    return await trio.to_thread.run_sync(build_metrics_response, collector)


def _group_samples(
    samples: Iterable[Sample], always_listed: Sequence[str] = ()
) -> Iterator[Metric]:
    known = defaultdict[str, list[tuple[tuple[str, ...], float]]](list)
    known.update({name: [] for name in always_listed})
    for name, labels, value in samples:
        if value is not None:
            known[name].append((labels, float(value)))
    for name, series in sorted(known.items()):
        spec = METRICS[name]
        family_type = CounterMetricFamily if spec.is_counter else GaugeMetricFamily
        family = family_type(name, spec.description, labels=spec.labels)
        for labels, value in series:
            family.add_metric(labels, value)
        yield family


def _sample_consensus(status: StatusView) -> Iterator[Sample]:
    values = {
        "ringrift_voter_quorum_ok": status.voter_quorum_ok,
        "ringrift_has_leader": status.leader_id is not None,
        "ringrift_is_leader": status.leader_id == status.node_id,
        "ringrift_term": status.term,
        "ringrift_election_duration_seconds": status.election_s,
        "ringrift_commit_index": status.commit_index,
        "ringrift_applied_index": status.applied_index,
    }
    yield from ((name, (), value) for name, value in values.items())
    if status.nodes:  # Otherwise this node has not received the cluster state.
        yield "ringrift_peers_alive", (), status.alive_peers
        yield "ringrift_voters", (), len(status.voters)
        yield "ringrift_voters_alive", (), status.voters_alive


def _sample_local_node(status: StatusView) -> Iterator[Sample]:
    yield "ringrift_build_info", (status.cluster, status.node_id, status.build or status.version), 1
    yield "ringrift_ready", (), status.readiness == "ready"
    yield "ringrift_uptime_seconds", (), status.uptime_s
    local = next((node for node in status.nodes if node.id == status.node_id), None)
    if local is None:
        return
    yield "ringrift_slots", (), local.slots
    yield "ringrift_slots_busy", (), local.slots_busy
    yield "ringrift_memory_percent", (), local.memory_percent
    yield "ringrift_disk_free_bytes", (), local.disk_free_bytes
    yield "ringrift_event_loop_lag_seconds", (), local.loop_lag_ms and local.loop_lag_ms / 1000
    for index, percent in enumerate(local.gpus_busy_percent):
        yield "ringrift_gpu_busy_percent", (str(index),), percent
    for index, gpu in enumerate(local.cards):
        yield "ringrift_gpu_memory_used_bytes", (str(index),), gpu.memory_used_bytes


def _sample_health(status: StatusView) -> Iterator[Sample]:
    yield "ringrift_health_score", (), None if status.health is None else status.health.score
    yield from _count_problems(status.problems or ())
    for state, count in Counter(circuit.state for circuit in status.circuits or ()).items():
        yield "ringrift_circuits", (state,), count
    for circuit in status.circuits or ():
        yield "ringrift_circuit_tier", (circuit.name,), circuit.tier
    for loop in status.loops:
        yield "ringrift_loop_healthy", (loop.name,), loop.healthy
        yield "ringrift_loop_failures", (loop.name,), loop.failures


def _count_problems(problems: Sequence[ProblemView]) -> Iterator[Sample]:
    """Count problems by severity and kind. An unused severity reports 0 with an empty kind."""
    for severity in get_args(Severity):
        kinds = Counter(problem.kind for problem in problems if problem.severity == severity)
        for kind, count in (kinds or {"": 0}).items():
            yield "ringrift_problems", (severity, kind), count


def _sample_configs(status: StatusView) -> Iterator[Sample]:
    for config in status.configs:
        labels, rating = (config.name,), config.champion_rating
        yield "ringrift_games", labels, config.games
        yield "ringrift_generation", labels, config.generation
        if rating is not None:
            yield "ringrift_champion_elo", labels, rating.elo
            yield "ringrift_champion_elo_standard_error", labels, rating.standard_error
        if (stats := config.game_stats) is not None:
            yield "ringrift_game_length_moves", labels, stats.mean_moves
            for seat, share in enumerate(stats.seat_shares, 1):
                yield "ringrift_seat_win_ratio", (config.name, str(seat)), share
            for victory, games in stats.victories.items():
                yield "ringrift_victory_ratio", (config.name, victory), games / stats.games


def _sample_work(status: StatusView) -> Iterator[Sample]:
    for state, count in status.work_counts.items():
        yield "ringrift_work_items", (state,), count
    waiting = Counter[str]()
    for entry in status.wait_reasons or ():
        waiting[entry.reason.code] += entry.count
    for code, count in waiting.items():
        yield "ringrift_work_items_waiting", (code,), count
    yield "ringrift_selfplay_games_per_second", (), status.games_per_s

    running = [item for item in status.work if item.state == "claimed"]
    training = {
        item.config: item.progress
        for item in running
        if item.kind == "training" and item.progress and item.progress.unit == SAMPLES_UNIT
    }
    for config, progress in training.items():
        completed = progress.done / progress.total if progress.total else None
        yield "ringrift_training_progress_ratio", (config,), completed
        yield "ringrift_training_samples_per_second", (config,), progress.rate
        for head in LOSS_HEADS:
            yield "ringrift_training_loss", (config, head), progress.figures.get(f"{head}_loss")

    # Training and evaluation are listed first, so they are complete if any other item follows.
    fills_list = sum(item.kind != "selfplay" for item in running) == len(status.work)
    if fills_list and len(running) < status.work_counts.get("claimed", 0):
        return  # A sum over the truncated list could be too low.
    speeds = defaultdict[str, float](float)
    for item in running:
        progress = item.progress if item.kind == "evaluation" else None
        if progress is not None and progress.unit == GAMES_UNIT and progress.rate is not None:
            speeds[item.config] += progress.rate
    for config, speed in speeds.items():
        yield "ringrift_evaluation_games_per_second", (config,), speed


def _sample_model_losses(models: ModelsView) -> Iterator[Sample]:
    newest = {model.config: model.training for model in models.models if model.training}
    for config, training in newest.items():
        losses = {
            ("policy", "training"): training.policy_loss,
            ("value", "training"): training.value_loss,
            ("policy", "validation"): training.holdout_policy_loss,
            ("value", "validation"): training.holdout_value_loss,
        }
        for (head, split), loss in losses.items():
            yield "ringrift_model_loss", (config, head, split), loss


def _sample_storage(status: StatusView) -> Iterator[Sample]:
    if (replicas := status.replicas) is not None:
        yield "ringrift_files_required", (), replicas.files
        yield "ringrift_files_under_replicated", (), replicas.under_replicated
        yield "ringrift_files_unavailable", (), replicas.unavailable
        yield "ringrift_replicas_target", (), replicas.wanted
        yield "ringrift_replicas_min", (), replicas.fewest
    for backup in status.backups or ():
        yield "ringrift_backup_age_seconds", (backup.node,), backup.age_s
        yield "ringrift_backup_interval_seconds", (backup.node,), backup.interval_s


def _sample_node(node: NodeView) -> Iterator[Sample]:
    values = {
        "ringrift_node_up": node.alive,
        "ringrift_node_voter": node.votes,
        "ringrift_node_slots": node.slots,
        "ringrift_node_slots_busy": node.slots_busy,
        "ringrift_node_cpu_usage_ratio": _to_ratio(node.cpu_percent),
        "ringrift_node_memory_usage_ratio": _to_ratio(node.memory_percent),
        "ringrift_node_disk_free_bytes": node.disk_free_bytes,
        "ringrift_node_disk_size_bytes": node.disk_bytes,
        "ringrift_node_selfplay_games_per_second": node.games_per_s,
        "ringrift_node_certificate_expiry_seconds": node.certificate_expires_s,
    }
    yield from ((name, (node.id,), value) for name, value in values.items())
    for index, gpu in enumerate(node.cards):
        labels = (node.id, str(index))
        yield "ringrift_node_gpu_usage_ratio", labels, _to_ratio(gpu.busy_percent)
        yield "ringrift_node_gpu_memory_used_bytes", labels, gpu.memory_used_bytes
        yield "ringrift_node_gpu_memory_size_bytes", labels, gpu.memory_bytes


def _to_ratio(percent: float | None) -> float | None:
    return None if percent is None else percent / 100
