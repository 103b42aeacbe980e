"""Polling other nodes for reports, and validating what they return."""

import math
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import pytest
import trio
from trio.testing import MockClock

from ringrift.node.health.reports import build_job_reports
from ringrift.node.net import report_collector as rc
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.wire import reports as r
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import CircuitView, ProgressView
from tests.support.node.virtual_clock import VirtualClock

PROGRESS = ProgressView(3, 9, "rows", 1.5, 0.0, {"policy_loss": 2.5})


class FakePeers:
    """Nodes that respond after 20 ms and whose clocks are 90 s ahead."""

    def __init__(self, count: int) -> None:
        self.clock = VirtualClock()
        self.nodes = [f"n{number}" for number in range(count)]
        self.faults: dict[str, str] = {}
        self.dead: set[str] = set()
        self.queries: Counter[bytes] = Counter()
        self.collector = rc.ReportCollector(
            self, lambda: self.nodes, lambda: self.dead, lambda: {"n0"}, self.clock
        )

    async def request(self, node: str, topic: str, body: bytes) -> bytes:
        self.queries[body] += 1
        await trio.sleep(0.01)
        at_ms = self.clock.wall_ms() + 90_000
        await trio.sleep(math.inf if self.faults.get(node) == "hung" else 0.01)
        if self.faults.get(node) == "old":
            raise RequestError(501, "too old")
        jobs = build_job_reports({(1, 2): PROGRESS} if body == r.ALL_JOBS else {})
        report = r.encode_report(r.NodeReport(1, at_ms, jobs=jobs))
        return b"\xc1" if self.faults.get(node) == "garbage" else report

    async def watch_for(self, seconds: int) -> None:
        for _ in range(seconds):
            await self.collector.watch()
            await trio.sleep(1)


@asynccontextmanager
async def poll(count: int) -> AsyncIterator[FakePeers]:
    async with trio.open_nursery() as nursery:
        peers = FakePeers(count)
        reporter = LoopReporter(LoopRecord(), peers.clock, lambda: None)
        nursery.start_soon(peers.collector.run, reporter)
        yield peers
        nursery.cancel_scope.cancel()


@pytest.mark.extended
async def test_query_rate_is_bounded_in_large_cluster(autojump_clock: MockClock) -> None:
    async with poll(200) as peers:
        await trio.sleep(60)
        assert peers.queries.keys() == {b""} and peers.queries.total() <= 4 * 60 + 1
        assert not any(it.is_stale for it in peers.collector.list_reports().values())

        started = trio.current_time()
        assert await peers.collector.watch()
        assert trio.current_time() - started < rc.CATCH_UP_TIMEOUT_S
        reports = peers.collector.list_reports().values()
        assert len(reports) == 200 and all(it.jobs and it.age_s < 0.5 for it in reports)

        peers.queries.clear()
        await peers.watch_for(5)
        assert peers.queries.total() <= 80 * 5
        assert all(it.age_s < 3 for it in peers.collector.list_reports().values())


@pytest.mark.extended
async def test_reports_stay_valid_when_polling_slows_down(autojump_clock: MockClock) -> None:
    async with poll(12) as peers:
        await peers.collector.watch()
        for _ in range(45):
            await trio.sleep(1)
            assert not any(it.is_stale for it in peers.collector.list_reports().values())
        assert not any(it.jobs for it in peers.collector.list_reports().values())


async def test_faulty_nodes_go_stale_without_affecting_others(autojump_clock: MockClock) -> None:
    async with poll(6) as peers:
        await peers.watch_for(2)
        peers.faults = {"n1": "hung", "n2": "garbage", "n3": "old"}
        peers.dead.add("n4")
        peers.nodes.remove("n5")
        await peers.watch_for(9)
        reports = peers.collector.list_reports()
        assert [node for node, it in reports.items() if not it.is_stale] == ["n0"]
        assert "n5" not in reports
        assert reports["n0"].rtt_ms == pytest.approx(20) and reports["n1"].rtt_ms is None
        assert reports["n0"].clock_offset_s == pytest.approx(90, abs=0.02)


def encode(**fields: object) -> bytes:
    return msgspec.msgpack.encode({"boot": 1, "at_ms": 1, **fields})


@pytest.mark.parametrize(
    "body",
    [
        encode(jobs=[[1, 2, 3, 9, "rows", math.nan, 0.0, {}]]),
        encode(jobs=[[1, 2, 3, 9, "rows", None, 0.0, {"loss": math.inf}]]),
        encode(jobs=[[1, 2, 3, 9, "rows", None, 0.0, {}]] * (r.MAX_JOBS + 1)),
        encode(disk_bytes=2**63),
        encode(padding=bytes(r.MAX_REPORT_BYTES)),
        encode(gates="none"),
        b"",
    ],
    ids=range(7),
)
def test_invalid_report_is_rejected(body: bytes) -> None:
    with pytest.raises(r.ReportError):
        r.decode_report(body, r.NodeReport)


def test_report_text_is_made_printable_and_new_fields_are_ignored() -> None:
    circuit = CircuitView("training\x1b[2J", "open", 1, 0.0, 1.0, "a\nb" * 500)
    [decoded] = r.decode_report(encode(circuits=[circuit], future=1), r.NodeReport).circuits
    assert decoded.name == "training"
    assert decoded.reason.isprintable() and len(decoded.reason) == r.MAX_TEXT_CHARS


def test_report_of_busiest_node_is_valid() -> None:
    metrics = {"diverged": math.nan} | {f"figure_{number}_per_s": 0.1 for number in range(50)}
    job = ProgressView(1, 2, "games", math.inf, 0.0, metrics)
    jobs = build_job_reports({(item, 2**40): job for item in range(1024)})
    report = r.decode_report(r.encode_report(r.NodeReport(1, 1, jobs=jobs)), r.NodeReport)
    assert len(report.jobs) == r.MAX_JOBS
    assert report.jobs[0].rate is None and "diverged" not in report.jobs[0].metrics
