"""Decide which workers to launch, drain and stop. The policy is pure.

The pool's size follows a target, not the queue depth: the cluster queues self-play in proportion to
its slots, so every new worker would create demand for another.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from msgspec.structs import replace

from ringrift.base.backoff import compute_backoff_s
from ringrift.deploy.capacity.backend import Instance
from ringrift.deploy.capacity.gpu_requests import requests_gpus
from ringrift.deploy.capacity.ledger import HOUR_S, Condition, Launch, Ledger, Reason
from ringrift.deploy.capacity.pool import Budget, Pool

DRAIN_MARGIN_S: Final = 300
"""How long before its time limit a worker starts to drain."""
UNLISTED_TIMEOUT_S: Final = 300
"""How long a launch may be missing from the backend's list before it is stopped by name."""
STOP_TIMEOUT_S: Final = 600
"""How long an unlisted launch is assumed to be billed after it was stopped."""
MIN_DURATION_S: Final = 1_800
"""The shortest launch that is worth its startup time, unless `max_duration` is shorter."""
MIN_BACKOFF_S: Final = 60
MAX_BACKOFF_S: Final = 3_600
ROUNDING_ERROR: Final = 1e-9

FAILURES: Final[Mapping[Reason, str]] = {
    "idle": "received no work",
    "silent": "stopped responding before it ran a job",
    "not_joined": "did not join within join_timeout",
    "unlisted": "is not listed by the backend",
    "ended": "ended before it ran a job",
    "no_gpu": "cannot use its GPU; check its driver and PyTorch build",
}

Hold = Literal[
    "cluster_unavailable", "paused", "other_ledger", "backoff", "hourly_budget", "total_budget"
]
"""Why the pool stays below its target."""


@dataclass(frozen=True, slots=True)
class Worker:
    """A node that has started at least once.

    Attributes:
        mode: A `drained` node has no jobs, and its disk may be deleted.
        has_gpu: Whether its jobs can use a GPU, or None if unknown.
    """

    node: str
    is_voter: bool
    is_alive: bool
    is_busy: bool
    mode: Literal["active", "draining", "drained"]
    has_gpu: bool | None = None


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """A current view of a cluster that has a leader.

    Attributes:
        workers: The nodes by instance ID, which is the launch's name for the pool's nodes.
        is_paused: Whether every game configuration is paused.
    """

    id: str
    workers: Mapping[str, Worker]
    is_paused: bool


@dataclass(frozen=True, slots=True)
class Plan:
    """The result of one round.

    Attributes:
        ledger: The updated ledger, to be saved before acting.
        closed: The launches that this round removed from the ledger.
        drain, stop: The launches to drain and to stop.
        durations_s: The time limit of each worker to launch.
        hold: Why fewer workers are launched than the target needs.
    """

    ledger: Ledger
    closed: tuple[Launch, ...]
    drain: tuple[Launch, ...]
    stop: tuple[Launch, ...]
    durations_s: tuple[int, ...]
    hold: Hold | None


def plan_round(
    pool: Pool,
    ledger: Ledger,
    instances: Sequence[Instance],
    cluster: ClusterSnapshot | None,
    *,
    overhead_s: int,
    now: float,
) -> Plan:
    """Update the ledger from the latest observations, and decide what to do.

    Args:
        pool: The pool's settings.
        ledger: The ledger after the previous round.
        instances: The backend's list. Instances that this ledger did not launch are left alone.
        cluster: The cluster, or None if it is unreachable or has no leader.
        overhead_s: The backend's billed time beyond a launch's time limit.
        now: The time in Unix seconds.
    """
    ledger = _adopt_untracked(pool, ledger, instances, overhead_s, now)
    ledger = _assume_max_price(pool.budget, ledger)
    without_gpu = _find_workers_without_gpu(pool, cluster)
    ledger = _observe(ledger, instances, cluster, without_gpu, now)
    ledger, closed = _close_finished(ledger, now)
    ledger = _retire_unfit(pool, ledger, cluster, without_gpu, now)
    ledger = _retire_surplus(pool, ledger, now)

    workers: Mapping[str, Worker] = {} if cluster is None else cluster.workers
    retired = [launch for launch in ledger.launches if launch.reason is not None]
    is_overspent = pool.budget is not None and ledger.spent >= pool.budget.total
    stop = tuple(launch for launch in retired if _should_stop(pool, launch, is_overspent, now))
    drain = tuple(
        launch
        for launch in retired
        if launch.condition in ("busy", "idle")
        and not launch.is_voter
        and workers[launch.name].mode == "active"
    )
    durations_s, hold = _plan_launches(pool, ledger, instances, cluster, overhead_s, now)
    return Plan(ledger, closed, drain, stop, durations_s, hold)


def record_failure(ledger: Ledger, cause: str, now: float) -> Ledger:
    """Count a failed launch and delay the next one exponentially."""
    backoff_s = compute_backoff_s(ledger.failures + 1, MIN_BACKOFF_S, MAX_BACKOFF_S)
    return replace(
        ledger, failures=ledger.failures + 1, last_failure=cause, retry_at=now + backoff_s
    )


def classify(
    launch: Launch, instance: Instance | None, cluster: ClusterSnapshot | None
) -> Condition:
    """Combine what the backend and the cluster report about a launch."""
    if launch.condition == "ended":
        return "ended"
    if instance is not None and instance.state in ("stopping", "ended"):
        return instance.state
    worker = None if cluster is None else cluster.workers.get(launch.name)
    if worker is not None and worker.is_alive:
        if worker.mode == "drained":
            return "drained"
        return "busy" if worker.is_busy else "idle"
    if instance is None:
        return "unlisted"
    has_joined = worker is not None or launch.node is not None
    if instance.state == "queued" and not has_joined:
        return "queued"
    if cluster is None:
        return "unknown"
    return "silent" if has_joined else "starting"


def _adopt_untracked(
    pool: Pool, ledger: Ledger, instances: Sequence[Instance], overhead_s: int, now: float
) -> Ledger:
    """Record this ledger's instances that it does not list, such as after a restore."""
    tracked = {launch.name for launch in ledger.launches}
    for instance in instances:
        is_own = ledger.find_owner(instance.name) == ledger.id
        if is_own and instance.name not in tracked and instance.state != "ended":
            launch = Launch(
                name=instance.name,
                launched_at=now - instance.billed_s,
                duration_s=pool.max_duration_s,
                overhead_s=overhead_s,
                price=None,
                since=now,
            )
            ledger = ledger.with_launch(_retire(launch, "untracked", now))
    return ledger


def _assume_max_price(budget: Budget | None, ledger: Ledger) -> Ledger:
    """Price the launches that were adopted, or started before the pool had a budget."""
    for launch in ledger.launches:
        if budget is not None and launch.price is None:
            ledger = ledger.with_launch(replace(launch, price=budget.max_price))
    return ledger


def _find_workers_without_gpu(pool: Pool, cluster: ClusterSnapshot | None) -> set[str]:
    """Return the live workers that compute on their CPU although the pool pays for GPUs."""
    if cluster is None or not requests_gpus(pool):
        return set()
    workers = cluster.workers.items()
    return {name for name, worker in workers if worker.is_alive and worker.has_gpu is False}


def _observe(
    ledger: Ledger,
    instances: Sequence[Instance],
    cluster: ClusterSnapshot | None,
    without_gpu: Collection[str],
    now: float,
) -> Ledger:
    # If a name is listed twice, the instance that is still billed comes last and wins.
    listed = {each.name: each for each in sorted(instances, key=lambda each: each.state != "ended")}
    launches = tuple(
        _observe_launch(launch, listed.get(launch.name), cluster, now) for launch in ledger.launches
    )
    # A job on the CPU of a GPU worker must not end the backoff.
    launches = tuple(
        replace(launch, has_worked=True)
        if launch.condition == "busy" and launch.name not in without_gpu
        else launch
        for launch in launches
    )
    if any(
        new.has_worked > old.has_worked for old, new in zip(ledger.launches, launches, strict=True)
    ):
        ledger = replace(ledger, failures=0, last_failure="", retry_at=0.0)
    return replace(ledger, launches=launches)


def _observe_launch(
    launch: Launch, instance: Instance | None, cluster: ClusterSnapshot | None, now: float
) -> Launch:
    condition = classify(launch, instance, cluster)
    if condition != launch.condition:
        launch = replace(launch, condition=condition, since=now)
    if instance is not None:
        launch = replace(
            launch,
            billed_s=max(launch.billed_s, instance.billed_s),
            price=launch.price if instance.price is None else instance.price,
            provider=instance.provider or launch.provider,
            instance_id=instance.id or launch.instance_id,
            detail=instance.detail,
        )
        if instance.is_provisioning:  # The budget has reserved only the overhead for this.
            launch = replace(launch, provisioning_s=min(launch.billed_s, launch.overhead_s))
    if cluster is not None and (worker := cluster.workers.get(launch.name)) is not None:
        launch = replace(launch, node=worker.node, is_voter=worker.is_voter)
    return launch


def _close_finished(ledger: Ledger, now: float) -> tuple[Ledger, tuple[Launch, ...]]:
    """Replace the reservations of finished launches with their final cost."""
    remaining: list[Launch] = []
    closed: list[Launch] = []
    for launch in ledger.launches:
        if launch.condition == "ended" and launch.stopped_at is not None:
            closed.append(launch)
        elif (
            launch.condition == "unlisted"
            and launch.stopped_at is not None
            and now - max(launch.stopped_at, launch.since) >= STOP_TIMEOUT_S
        ):
            # The backend reported no final cost, so charge for all the time that it may have run.
            possible_s = min(now - launch.launched_at, launch.duration_s + launch.overhead_s)
            closed.append(replace(launch, billed_s=max(launch.billed_s, possible_s)))
        else:
            remaining.append(launch)
    settled = ledger.settled + sum(launch.cost for launch in closed)
    return replace(ledger, launches=tuple(remaining), settled=settled), tuple(closed)


def _retire(launch: Launch, reason: Reason, now: float) -> Launch:
    return replace(launch, reason=reason, retired_at=now)


def _retire_unfit(
    pool: Pool,
    ledger: Ledger,
    cluster: ClusterSnapshot | None,
    without_gpu: Collection[str],
    now: float,
) -> Ledger:
    """Retire launches that have ended, failed or reached a limit."""
    margin = ledger.rate * DRAIN_MARGIN_S / HOUR_S
    is_budget_spent = pool.budget is not None and ledger.spent + margin >= pool.budget.total
    is_paused = cluster is not None and cluster.is_paused
    failure = None
    for launch in ledger.launches:
        if launch.reason is not None or _is_protected(launch, now):
            continue
        reason = "budget" if is_budget_spent else _find_fault(pool, launch, now)
        if reason is None and launch.name in without_gpu:
            reason = "no_gpu"
        if reason is None:
            continue
        ledger = ledger.with_launch(_retire(launch, reason, now))
        has_failed = not is_paused if reason == "idle" else not launch.has_worked
        if (has_failed or reason == "no_gpu") and reason in FAILURES:
            detail = f" ({launch.detail})" if reason == "ended" and launch.detail else ""
            failure = f"{launch.name} {FAILURES[reason]}{detail}"
    return ledger if failure is None else record_failure(ledger, failure, now)


def _is_protected(launch: Launch, now: float) -> bool:
    """Return whether the launch is a voter that may still be running."""
    if launch.condition == "unlisted":
        return launch.is_voter and now - launch.since < launch.duration_s + launch.overhead_s
    return launch.is_voter and launch.condition != "ended"


def _find_fault(pool: Pool, launch: Launch, now: float) -> Reason | None:
    elapsed_s = now - launch.since
    match launch.condition:
        case "stopping" | "ended":
            return "ended"
        case "unlisted" if elapsed_s >= UNLISTED_TIMEOUT_S:
            return "unlisted"
        case "starting" if launch.billed_s - launch.provisioning_s >= pool.join_timeout_s:
            return "not_joined"
        case "silent" if elapsed_s >= pool.silent_timeout_s:
            return "silent"
        case "idle" | "drained" if elapsed_s >= pool.idle_timeout_s:
            return "idle"
        case _:
            return "time_limit" if launch.billed_s + DRAIN_MARGIN_S >= launch.duration_s else None


def _retire_surplus(pool: Pool, ledger: Ledger, now: float) -> Ledger:
    """Retire the least useful launches that exceed the target or the hourly budget."""

    def rank(launch: Launch) -> tuple[bool, bool, bool, float]:
        is_responding = launch.condition in ("busy", "idle")
        return (
            not launch.is_voter,
            not is_responding,
            launch.condition != "busy",
            launch.launched_at,
        )

    rate = 0.0
    kept = sorted((launch for launch in ledger.launches if launch.reason is None), key=rank)
    for position, launch in enumerate(kept):
        rate += launch.rate
        if launch.is_voter:
            continue
        if position >= pool.target:
            ledger = ledger.with_launch(_retire(launch, "surplus", now))
        elif pool.budget is not None and rate > pool.budget.hourly + ROUNDING_ERROR:
            ledger = ledger.with_launch(_retire(launch, "budget", now))
    return ledger


def _should_stop(pool: Pool, launch: Launch, is_overspent: bool, now: float) -> bool:
    """Return whether to send a stop request for a retired launch in this round."""
    if _is_protected(launch, now):
        return False
    match launch.condition:
        case "ended" | "stopping":  # The request also deletes the join token.
            return launch.stopped_at is None
        case "unlisted":
            return launch.stopped_at is None and now - launch.since >= UNLISTED_TIMEOUT_S
        case "queued" | "starting" | "drained":
            return True
        case "silent" if now - launch.since >= pool.silent_timeout_s:
            return True
        case _:  # It may hold the only replica of a file, so only a hard limit stops it.
            return is_overspent or launch.billed_s >= launch.duration_s


def _plan_launches(
    pool: Pool,
    ledger: Ledger,
    instances: Sequence[Instance],
    cluster: ClusterSnapshot | None,
    overhead_s: int,
    now: float,
) -> tuple[tuple[int, ...], Hold | None]:
    kept = [launch for launch in ledger.launches if launch.reason is None]
    count = pool.target - len(kept)
    if count <= 0:
        return (), None
    if cluster is None:
        return (), "cluster_unavailable"
    if cluster.is_paused:
        return (), "paused"
    owners = {ledger.find_owner(each.name) for each in instances if each.state != "ended"}
    if owners - {None, ledger.id}:
        return (), "other_ledger"
    hold: Hold | None = None
    if ledger.failures:
        # After a failure, try one worker at a time until one runs a job.
        is_trying = any(not launch.has_worked for launch in kept)
        if is_trying or now < ledger.retry_at:
            return (), "backoff"
        count, hold = 1, "backoff" if count > 1 else None
    max_duration_s = pool.max_duration_s // 60 * 60
    if pool.budget is None:
        return (max_duration_s,) * count, hold
    durations_s, limit = _fit_budget(pool.budget, ledger, count, max_duration_s, overhead_s)
    return durations_s, limit or hold


def _fit_budget(
    budget: Budget, ledger: Ledger, wanted: int, max_duration_s: int, overhead_s: int
) -> tuple[tuple[int, ...], Hold | None]:
    """Share the uncommitted budget equally among as many launches as both budgets allow."""
    affordable_s = (budget.total - ledger.committed) / budget.max_price * HOUR_S
    by_total = int(affordable_s // (min(MIN_DURATION_S, max_duration_s) + overhead_s))
    by_rate = int((budget.hourly - ledger.rate + ROUNDING_ERROR) // budget.max_price)
    count = max(0, min(wanted, by_total, by_rate))
    hold: Hold | None = None
    if count < wanted:
        hold = "total_budget" if by_total <= by_rate else "hourly_budget"
    if count == 0:
        return (), hold
    duration_s = min(max_duration_s, int(affordable_s / count - overhead_s) // 60 * 60)
    return (duration_s,) * count, hold
