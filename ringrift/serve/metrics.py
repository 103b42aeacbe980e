"""The move server's Prometheus metrics. docs/guides/serving.md describes them."""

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


class ServeMetrics:
    """Counts requests, and reads the state of the pool and the models on each scrape."""

    def __init__(
        self, pool: WorkerPool, describe_models: Callable[[], tuple[ModelStatus, ...]]
    ) -> None:
        disable_created_metrics()
        self._pool = pool
        self._describe_models = describe_models
        self._registry = CollectorRegistry()
        self._requests = self._add_counter("requests", "Answered requests.", "route", "status")
        self._durations = Histogram(
            "ringrift_serve_request_duration_seconds",
            "Time to answer a request, including the queue.",
            ("route",),
            buckets=_BUCKETS_S,
            registry=self._registry,
        )
        self.null_moves = self._add_counter(
            "null_moves", "Move requests of the web game that got no move.", "reason"
        )
        self.empty_evaluations = self._add_counter(
            "empty_evaluations", "Evaluations of positions that no model plays."
        )
        self.shortened_searches = self._add_counter(
            "shortened_searches",
            "Searches that the time limit ended before they had used their budget.",
        )
        self.memory_limited_searches = self._add_counter(
            "memory_limited_searches", "Searches whose budget the memory limit reduced."
        )
        self.dropped_connections = self._add_counter(
            "dropped_connections", "Connections that were closed at the connection limit."
        )
        self._worker_restarts = self._add_counter("worker_restarts", "Workers that have failed.")
        self._counted_restarts = 0
        self._queued = self._add_gauge("queued_requests", "Requests that wait for a worker.")
        self._workers = self._add_gauge("workers", "Workers that can answer requests.")
        self._stale = self._add_gauge(
            "model_stale", "Whether a newer model may exist than the one that answers.", "config"
        )
        self._add_gauge("start_time_seconds", "When the server started.").set_to_current_time()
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

    def _add_counter(self, name: str, description: str, *labels: str) -> Counter:
        return Counter(f"ringrift_serve_{name}", description, labels, registry=self._registry)

    def _add_gauge(self, name: str, description: str, *labels: str) -> Gauge:
        return Gauge(f"ringrift_serve_{name}", description, labels, registry=self._registry)
