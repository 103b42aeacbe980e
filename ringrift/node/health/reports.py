"""Build node reports, and convert received reports to views. Performs no I/O."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice

from msgspec.structs import replace

from ringrift.node.health.codes import is_link_circuit
from ringrift.wire import reports as r
from ringrift.wire.reports import JobReport, NodeReport
from ringrift.wire.views import CircuitView, GpuView, LoopView, ProblemView, ProgressView

ClaimKey = tuple[int, int]
"""An item ID and a claim's Raft log index."""


@dataclass(frozen=True, slots=True)
class ReceivedReport:
    """A node's latest report.

    Attributes:
        report: The report.
        jobs: The report's jobs, by claim.
        age_s: Seconds since it was received.
        is_stale: Whether newer reports are overdue, so it no longer describes the node.
        rtt_ms: The round-trip time, if the node is directly connected.
        clock_offset_s: How far the node's clock is ahead of this node's clock.
    """

    report: NodeReport
    jobs: Mapping[ClaimKey, JobReport] = field(default_factory=dict[ClaimKey, JobReport])
    age_s: float = 0.0
    is_stale: bool = False
    rtt_ms: float | None = None
    clock_offset_s: float = 0.0

    def get_progress(self, claim: ClaimKey) -> ProgressView | None:
        """Return the progress of the job that holds a claim, if the report includes it."""
        job = self.jobs.get(claim)
        if job is None:
            return None
        age_s = round(job.age_s + self.age_s, 2)
        return ProgressView(job.done, job.total, job.unit, job.rate, age_s, job.metrics)

    def list_circuits(self) -> tuple[CircuitView, ...]:
        """Return the circuit breakers that are not closed, with their times brought up to date."""
        return tuple(
            replace(
                circuit,
                since_s=round(circuit.since_s + self.age_s, 2),
                retry_in_s=circuit.retry_in_s and round(max(0, circuit.retry_in_s - self.age_s), 2),
            )
            for circuit in self.report.circuits
        )

    def list_failing_loops(self) -> tuple[LoopView, ...]:
        """Return the unhealthy background loops."""
        return tuple(map(summarize_loop, self.report.failing_loops))

    def list_problems(self) -> tuple[ProblemView, ...]:
        """Return the node's own problems, with their ages brought up to date."""
        return tuple(
            replace(problem, since_s=(problem.since_s or 0.0) + self.age_s)
            for problem in self.report.problems or ()
        )

    def list_gpus(self) -> tuple[GpuView, ...]:
        """Return the GPUs and the jobs on each."""
        return tuple(replace(gpu, work=gpu.work[: r.MAX_GPU_JOBS]) for gpu in self.report.gpus)


def build_job_reports(progress: Mapping[ClaimKey, ProgressView]) -> tuple[JobReport, ...]:
    """Convert the first `MAX_JOBS` jobs, omitting values that would invalidate the report."""
    return tuple(
        JobReport(
            item=item,
            claim=claim,
            done=job.done,
            total=job.total,
            unit=r.shorten(job.unit),
            rate=job.rate if job.rate is None or r.is_in_range(job.rate) else None,
            age_s=job.age_s,
            metrics={
                name: value
                for name, value in islice(job.figures.items(), r.MAX_METRICS)
                if r.is_in_range(value)
            },
        )
        for (item, claim), job in islice(progress.items(), r.MAX_JOBS)
        if r.is_in_range(job.done) and r.is_in_range(job.total)
    )


def select_circuits(circuits: Iterable[CircuitView], limit: int) -> tuple[CircuitView, ...]:
    """Return up to `limit` breakers: open before closed, and those of links last in each group."""
    ranked = sorted(circuits, key=lambda each: (each.state == "closed", is_link_circuit(each.name)))
    return tuple(replace(each, reason=r.shorten(each.reason)) for each in ranked[:limit])


def summarize_loop(loop: LoopView) -> LoopView:
    """Shorten a loop's view, and remove its metrics and its advice.

    Advice contains commands, which another node may suggest only through its checked `problems`.
    """
    return replace(loop, reason=r.shorten(loop.reason), figures={}, advice=None)
