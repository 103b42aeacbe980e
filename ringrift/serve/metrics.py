"""The move server's Prometheus metrics. docs/reference/metrics.md is generated from them."""

from collections.abc import Callable
from itertools import product

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    disable_created_metrics,
    generate_latest,
)

from ringrift.serve.messages import ModelStatus
from ringrift.serve.pool import WorkerPool
from ringrift.wire.http.monitoring import MetricSpec

NULL_MOVE_REASONS = (
    "unknown_config",
    "invalid_position",
    "game_over",
    "no_move",
    "loading",
    "queue_full",
    "no_worker",
    "internal",
)
MOVE_ROUTES = ("/move", "/ai/move")
_ERROR_STATUSES = (400, 401, 403, 408, 413, 422, 429, 499, 500, 503)
_BUCKETS_S = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2, 3, 4, 5, 10, 30)

PREFIX = "ringrift_serve_"
COUNTERS = {
    "requests": MetricSpec("Answered requests", ("route", "status")),
    "null_moves": MetricSpec("Move requests of the web game that got no move", ("reason",)),
    "empty_evaluations": MetricSpec("Evaluations of positions that no model plays"),
    "shortened_searches": MetricSpec("Searches that the time limit ended early"),
    "memory_limited_searches": MetricSpec("Searches whose budget the memory limit reduced"),
    "dropped_connections": MetricSpec("Connections closed at the limit, which follows --max-queue"),
    "worker_restarts": MetricSpec("Workers that have failed"),
}
GAUGES = {
    "queued_requests": MetricSpec("Requests that wait for a worker"),
    "workers": MetricSpec("Workers that can answer requests"),
    "model_stale": MetricSpec("1 while a model is not being updated", ("config",)),
    "start_time_seconds": MetricSpec("When the server started"),
}
HISTOGRAMS = {
    "request_duration_seconds": MetricSpec("Response time, including the queue", ("route",)),
}


class ServeMetrics:
    """Counts requests, and reads the state of the pool and the models on each scrape."""

    def __init__(
        self, pool: WorkerPool, describe_models: Callable[[], tuple[ModelStatus, ...]]
    ) -> None:
        disable_created_metrics()
        self._pool = pool
        self._describe_models = describe_models
        self._registry = CollectorRegistry()
        self._requests = self._add_counter("requests")
        self._durations = self._add_histogram("request_duration_seconds")
        self.null_moves = self._add_counter("null_moves")
        self.empty_evaluations = self._add_counter("empty_evaluations")
        self.shortened_searches = self._add_counter("shortened_searches")
        self.memory_limited_searches = self._add_counter("memory_limited_searches")
        self.dropped_connections = self._add_counter("dropped_connections")
        self._worker_restarts = self._add_counter("worker_restarts")
        self._counted_restarts = 0
        self._queued = self._add_gauge("queued_requests")
        self._workers = self._add_gauge("workers")
        self._stale = self._add_gauge("model_stale")
        self._add_gauge("start_time_seconds").set_to_current_time()
        # `increase` misses the first value of a new series.
        for reason in NULL_MOVE_REASONS:
            self.null_moves.labels(reason)
        for route, status in product(MOVE_ROUTES, _ERROR_STATUSES):
            self._requests.labels(route, status)

    def record_request(self, route: str, status: int, duration_s: float) -> None:
        self._requests.labels(route, status).inc()
        self._durations.labels(route).observe(duration_s)

    def render(self) -> bytes:
        self._queued.set(self._pool.waiting)
        self._workers.set(self._pool.workers)
        self._worker_restarts.inc(self._pool.restarts - self._counted_restarts)
        self._counted_restarts = self._pool.restarts
        for status in self._describe_models():
            if status.model is not None:
                self._stale.labels(status.model.config).set(status.stale)
        return generate_latest(self._registry)

    def _add_counter(self, name: str) -> Counter:
        spec = COUNTERS[name]
        return Counter(PREFIX + name, spec.description, spec.labels, registry=self._registry)

    def _add_gauge(self, name: str) -> Gauge:
        spec = GAUGES[name]
        return Gauge(PREFIX + name, spec.description, spec.labels, registry=self._registry)

    def _add_histogram(self, name: str) -> Histogram:
        spec = HISTOGRAMS[name]
        return Histogram(
            PREFIX + name,
            spec.description,
            spec.labels,
            buckets=_BUCKETS_S,
            registry=self._registry,
        )
