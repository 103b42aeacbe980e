"""The move server's Prometheus metrics. docs/guides/serving.md describes them."""

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    disable_created_metrics,
    generate_latest,
)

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
_BUCKETS_S = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2, 3, 4, 5, 10, 30)


class ServeMetrics:
    """Counts requests, and reads the pool's gauges on each scrape."""

    def __init__(self, pool: WorkerPool) -> None:
        disable_created_metrics()
        self._registry = registry = CollectorRegistry()
        self._requests = Counter(
            "ringrift_serve_requests", "Answered requests.", ("route", "status"), registry=registry
        )
        self._durations = Histogram(
            "ringrift_serve_request_duration_seconds",
            "Time to answer a request, including the queue.",
            ("route",),
            buckets=_BUCKETS_S,
            registry=registry,
        )
        self.null_moves = Counter(
            "ringrift_serve_null_moves",
            "Move requests of the web game that got no move.",
            ("reason",),
            registry=registry,
        )
        for reason in NULL_MOVE_REASONS:  # `increase` misses the first value of a new series.
            self.null_moves.labels(reason)
        self.shortened_searches = Counter(
            "ringrift_serve_shortened_searches",
            "Searches that the time limit ended before they had used their budget.",
            registry=registry,
        )
        for name, description, read in (
            ("queued_requests", "Requests that wait for a worker.", lambda: pool.waiting),
            ("workers", "Workers that can answer requests.", lambda: pool.workers),
        ):
            Gauge(f"ringrift_serve_{name}", description, registry=registry).set_function(read)

    def record_request(self, route: str, status: int, duration_s: float) -> None:
        self._requests.labels(route, status).inc()
        self._durations.labels(route).observe(duration_s)

    def render(self) -> bytes:
        return generate_latest(self._registry)
