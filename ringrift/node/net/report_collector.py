"""Poll other nodes for their reports, at a rate that depends on whether a client is watching.

Each round spreads one query per node evenly over the polling interval. The interval grows with the
cluster, so a node's query rate has a fixed limit.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, field

import structlog
import trio

from ringrift.base.clock import Clock
from ringrift.node.health.reports import ClaimKey, ReceivedReport
from ringrift.node.net.queries import NodeQueries
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire import reports as r
from ringrift.wire.http.requests import RequestError


@dataclass(frozen=True, slots=True)
class _Pace:
    """A polling mode: the shortest interval, the query rate limit and the query body."""

    min_interval_s: float
    max_queries_per_s: float
    body: bytes

    def compute_interval_s(self, nodes: int) -> float:
        return max(self.min_interval_s, nodes / self.max_queries_per_s)


WATCHED = _Pace(min_interval_s=1.5, max_queries_per_s=80.0, body=r.ALL_JOBS)
IDLE = _Pace(min_interval_s=5.0, max_queries_per_s=4.0, body=b"")
WATCH_DURATION_S = 30.0
"""Time after a client's last request for which the node counts as watched."""
CATCH_UP_SPREAD_S_PER_NODE = 0.001
CATCH_UP_TIMEOUT_S = 0.5
"""The longest time that a client's first request waits for fresh reports."""
QUERY_TIMEOUT_S = 4.0
MAX_CONCURRENT_QUERIES = 64
MISSED_ROUNDS = 2
"""A report is stale once this many further rounds should have replaced it."""
RTT_SAMPLES = 5

log: structlog.stdlib.BoundLogger = structlog.get_logger("reports")


@dataclass(frozen=True, slots=True)
class _Entry:
    report: r.NodeReport
    jobs: dict[ClaimKey, r.JobReport]
    received_at: float
    stale_at: float
    clock_offset_s: float
    round_trips_s: deque[float] = field(default_factory=lambda: deque(maxlen=RTT_SAMPLES))


class ReportCollector:
    """The background loop that keeps the latest report of every other node.

    Args:
        queries: Sends the queries.
        list_nodes: Returns the IDs of the cluster's other nodes.
        dead_nodes: Returns the nodes that are not worth querying.
        connected_peers: Returns the nodes that are directly connected.
        clock: The time source.
    """

    def __init__(
        self,
        queries: NodeQueries,
        list_nodes: Callable[[], Sequence[str]],
        dead_nodes: Callable[[], AbstractSet[str]],
        connected_peers: Callable[[], AbstractSet[str]],
        clock: Clock,
    ) -> None:
        self._queries, self._clock = queries, clock
        self._list_nodes, self._dead_nodes = list_nodes, dead_nodes
        self._connected_peers = connected_peers
        self._entries: dict[str, _Entry] = {}
        self._in_flight: set[str] = set()
        self._capacity = trio.Semaphore(MAX_CONCURRENT_QUERIES)
        self._watched_until = -math.inf
        self._round_scope = trio.CancelScope()
        self._caught_up = trio.Event()
        self._caught_up.set()
        self._invalid_reports = 0

    def list_reports(self) -> dict[str, ReceivedReport]:
        """Return the latest report of each node that has sent one."""
        now, connected = self._clock.now(), self._connected_peers()
        return {
            node: ReceivedReport(
                report=entry.report,
                jobs=entry.jobs,
                age_s=now - entry.received_at,
                is_stale=now > entry.stale_at,
                # The fastest response is the one least affected by queueing.
                rtt_ms=round(1000 * min(entry.round_trips_s), 1) if node in connected else None,
                clock_offset_s=entry.clock_offset_s,
            )
            for node, entry in self._entries.items()
        }

    async def watch(self) -> bool:
        """Poll at the faster rate for a while, because a client is reading the cluster view.

        Returns:
            Whether the node was idle, in which case this call has waited for fresh reports.
        """
        now = self._clock.now()
        was_idle, self._watched_until = now > self._watched_until, now + WATCH_DURATION_S
        if not was_idle or not self._list_nodes():
            return False
        self._caught_up = trio.Event()
        self._round_scope.cancel()
        with self._clock.move_on_after(CATCH_UP_TIMEOUT_S):
            await self._caught_up.wait()
        return True

    async def run(self, reporter: LoopReporter) -> None:
        """Poll the other nodes until cancelled."""
        reporter.ready()
        async with trio.open_nursery() as nursery:
            while True:
                with trio.CancelScope() as self._round_scope:
                    await self._run_round(nursery, reporter)

    async def _run_round(self, nursery: trio.Nursery, reporter: LoopReporter) -> None:
        members, dead, started_at = self._list_nodes(), self._dead_nodes(), self._clock.now()
        for node in self._entries.keys() - set(members):
            del self._entries[node]
        nodes = [node for node in members if node not in dead]
        pace = WATCHED if started_at <= self._watched_until else IDLE
        interval_s = pace.compute_interval_s(len(nodes))
        fresh = sum(entry.stale_at >= started_at for entry in self._entries.values())
        reporter.report(
            {"reporting": fresh, "invalid": self._invalid_reports},
            f"{fresh} of {len(nodes)} peers are reporting; polling every {interval_s:.3g} s",
        )
        is_catching_up = not self._caught_up.is_set()
        gap_s = CATCH_UP_SPREAD_S_PER_NODE if is_catching_up else interval_s / max(1, len(nodes))
        # Allow for the idle interval, because the next round may already use it.
        is_last = started_at + interval_s > self._watched_until
        next_interval_s = IDLE.compute_interval_s(len(nodes)) if is_last else interval_s
        lifetime_s = MISSED_ROUNDS * next_interval_s + QUERY_TIMEOUT_S
        finished: list[trio.Event] = []
        for position, node in enumerate(nodes):
            await self._sleep_until(started_at + position * gap_s)
            if node not in self._in_flight:
                await self._capacity.acquire()
                self._in_flight.add(node)
                finished.append(trio.Event())
                nursery.start_soon(self._poll, node, pace.body, lifetime_s, finished[-1])
        if is_catching_up:
            with self._clock.move_on_after(CATCH_UP_TIMEOUT_S):
                for event in finished:
                    await event.wait()
            self._caught_up.set()
        await self._sleep_until(started_at + interval_s)

    async def _sleep_until(self, deadline: float) -> None:
        await self._clock.sleep(max(0.0, deadline - self._clock.now()))

    async def _poll(self, node: str, body: bytes, lifetime_s: float, finished: trio.Event) -> None:
        try:
            # Gossip and health reports cover nodes that are unreachable or too old to respond.
            with self._clock.move_on_after(QUERY_TIMEOUT_S), suppress(RequestError):
                sent_at = self._clock.now()
                response = await self._queries.request(node, r.REPORT_TOPIC, body)
                self._store(node, r.decode_report(response, r.NodeReport), sent_at, lifetime_s)
        except r.ReportError as error:
            self._invalid_reports += 1
            log.debug("invalid node report", peer=node, reason=str(error))
        finally:
            self._in_flight.discard(node)
            self._capacity.release()
            finished.set()

    def _store(self, node: str, report: r.NodeReport, sent_at: float, lifetime_s: float) -> None:
        now, previous = self._clock.now(), self._entries.get(node)
        round_trip_s = now - sent_at
        entry = self._entries[node] = _Entry(
            report=report,
            jobs={(job.item, job.claim): job for job in report.jobs},
            received_at=now,
            stale_at=now + lifetime_s,
            clock_offset_s=round(
                (report.at_ms - self._clock.wall_ms()) / 1000 + round_trip_s / 2, 2
            ),
        )
        entry.round_trips_s.extend([*(previous.round_trips_s if previous else ()), round_trip_s])
