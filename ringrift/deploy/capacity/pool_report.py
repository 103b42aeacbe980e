"""Describe a pool's instances and problems for the cluster's dashboard and health checks."""

from collections.abc import Iterator
from typing import Final

from ringrift.deploy.capacity.autoscaler import Round
from ringrift.deploy.capacity.ledger import Launch
from ringrift.deploy.capacity.pool import Pool
from ringrift.wire.fleet import MAX_FINDINGS, MAX_INSTANCES, Finding, FleetReport, Instance

SLOW_STOP_S: Final = 1_800
"""How long a retired worker may keep running before it is reported."""
MIN_REPORT_TTL_S: Final = 600
"""Long enough for a slow round, and for rounds that cron starts every five minutes."""


def build_report(pool: Pool, result: Round, now: float) -> FleetReport:
    """Return the report of one round."""
    instances = [
        Instance(launch.provider, launch.instance_id, launch.node, launch.price)
        for launch in result.ledger.launches
        if launch.provider and launch.instance_id and launch.condition not in ("queued", "ended")
    ]
    findings = [*_check_pool(pool, result)]
    for launch in result.ledger.launches:
        findings += _check_launch(launch, now)
    return FleetReport(
        source=f"scale:{pool.name}",
        ttl_s=MIN_REPORT_TTL_S + pool.interval_s,
        instances=tuple(instances[:MAX_INSTANCES]),
        findings=tuple(findings[:MAX_FINDINGS]),
    )


def _check_pool(pool: Pool, result: Round) -> Iterator[Finding]:
    ledger = result.ledger
    if result.backend_error is not None:
        yield Finding(
            "provider_unreachable",
            f"The autoscaler cannot list the instances of pool {pool.name}",
            result.backend_error,
            so="No worker is launched or stopped. Running workers end at their time limit.",
        )
    if result.hold == "total_budget" and pool.budget is not None:
        yield Finding(
            "budget_reached",
            f"Pool {pool.name} has reached its total budget",
            f"${ledger.spent:.2f} of ${pool.budget.total:.2f} is spent, and running workers "
            f"reserve another ${ledger.committed - ledger.spent:.2f}.",
            so="The pool stays below its target.",
            fix="Raise budget.total or lower target in the pool file.",
        )
    if result.hold == "other_ledger":
        yield Finding(
            "autoscaler_conflict",
            f"Instances of pool {pool.name} belong to another ledger",
            "Another autoscaler uses this pool name, or the ledger was deleted or moved.",
            so="No worker is launched while they run.",
            fix="Restore the ledger, rename this pool, or stop those instances manually.",
            severity="problem",
        )
    if ledger.failures and result.hold == "backoff":
        yield Finding(
            "launch_failed",
            f"Workers of pool {pool.name} fail to start",
            ledger.last_failure,
            so="The autoscaler tries one worker at a time, up to an hour apart.",
            fix="Check the worker's log in Slurm or dstack, and the pool file.",
        )


def _check_launch(launch: Launch, now: float) -> Iterator[Finding]:
    if launch.condition == "ended":
        return
    if launch.is_voter:
        yield Finding(
            "instance_is_voter",
            f"{launch.name} is a voter on an instance with a time limit",
            "Its role was changed after the autoscaler launched it.",
            so="The autoscaler leaves it alone, but the backend ends it at its time limit.",
            fix="Change its role back to node.",
            node=launch.node,
        )
    elif launch.retired_at is not None and now - launch.retired_at >= SLOW_STOP_S:
        yield Finding(
            "instance_not_stopped",
            f"{launch.name} was retired but is still running",
            "It cannot replicate its files, or the backend does not stop it.",
            so="It is billed until its time limit.",
            fix="Check the voters' free disk space, and the instance in Slurm or dstack.",
            node=launch.node,
        )
