"""Keep a pool of Slurm or dstack workers at its target size."""

import os
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from random import SystemRandom

import httpx
import msgspec

from ringrift.client import ClientError
from ringrift.deploy.capacity.api_keys import ApiKeyError, read_api_key
from ringrift.deploy.capacity.autoscaler import Autoscaler, Round
from ringrift.deploy.capacity.backend import Backend
from ringrift.deploy.capacity.cluster import ClusterConnection
from ringrift.deploy.capacity.dstack import DstackBackend
from ringrift.deploy.capacity.ledger_file import find_ledger_path, lock_ledger, read_ledger
from ringrift.deploy.capacity.pool import Pool
from ringrift.deploy.capacity.pool_file import PoolError, load_pool
from ringrift.deploy.capacity.pool_report import build_report
from ringrift.deploy.capacity.slurm import SlurmBackend
from ringrift.registry.connection.failover import NodeConnection
from ringrift.wire.fleet import FleetReport

OnRound = Callable[[Pool, Round, list[str]], None]
"""Receives the pool's current settings, the result of a round, and any warnings."""


def preview_pool(
    file: Path, size: int | None, connect: Callable[[], NodeConnection]
) -> tuple[Pool, Round]:
    """Return a pool's settings and its next round, without acting. `size` overrides the target."""
    pool = _load_pool(file, size)
    ledger = read_ledger(find_ledger_path(pool), pool.name)
    with httpx.Client() as http, closing(ClusterConnection(connect())) as cluster:
        return pool, _create_autoscaler(pool, cluster, http).preview(ledger)


def scale_pool(
    file: Path,
    size: int | None,
    connect: Callable[[], NodeConnection],
    on_round: OnRound,
    *,
    once: bool,
) -> tuple[Pool, Round]:
    """Launch and stop workers, and return the last round. The file is read again for each round.

    This returns only with `once`, or when `size` is 0 and all workers have stopped.
    """
    pool = _load_pool(file, size)
    path = find_ledger_path(pool)
    reload_error = None
    with httpx.Client() as http, lock_ledger(path) as store:
        ledger = read_ledger(path, pool.name)
        while True:
            with closing(ClusterConnection(connect())) as cluster:
                result = _create_autoscaler(pool, cluster, http).apply(ledger, store.save)
                report = build_report(pool, result, time.time())
                report_error = None if result.cluster_error else publish_report(cluster, report)
            on_round(pool, result, [*filter(None, (reload_error, report_error))])
            ledger = result.ledger
            if once or (size == 0 and not ledger.launches):
                return pool, result
            time.sleep(pool.interval_s)
            try:
                pool = _reload_pool(pool, file, size, http)
                reload_error = None
            except (PoolError, ApiKeyError) as error:
                reload_error = f"Keeping the previous settings. {error}"


def publish_report(cluster: ClusterConnection, report: FleetReport) -> str | None:
    """Send a report to the cluster. Return a warning if that fails."""
    try:
        cluster.client.report_fleet(report)
    except ClientError as error:
        return f"Cannot publish costs and findings to the dashboard: {error}"
    return None


def _load_pool(file: Path, size: int | None) -> Pool:
    pool = load_pool(file)
    return pool if size is None else msgspec.structs.replace(pool, target=size)


def _reload_pool(previous: Pool, file: Path, size: int | None, http: httpx.Client) -> Pool:
    def identify(pool: Pool) -> tuple[str, Path, str]:
        return pool.name, find_ledger_path(pool), _create_backend(pool, http).address

    pool = _load_pool(file, size)
    if identify(pool) != identify(previous):
        raise PoolError("Changing the name, state_directory or backend needs a restart")
    return pool


def _create_autoscaler(pool: Pool, cluster: ClusterConnection, http: httpx.Client) -> Autoscaler:
    return Autoscaler(pool, _create_backend(pool, http), cluster, time.time, SystemRandom())


def _create_backend(pool: Pool, http: httpx.Client) -> Backend:
    if pool.slurm is not None:
        return SlurmBackend(pool.slurm, os.environ)
    assert pool.dstack is not None
    if (api_token := read_api_key("dstack", os.environ)) is None:
        raise ApiKeyError("Set DSTACK_TOKEN or DSTACK_TOKEN_FILE to your dstack user's token")
    return DstackBackend(pool.dstack, api_token, http, time.time)
