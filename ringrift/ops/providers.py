"""Compare the instances in provider accounts with the cluster's members."""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Final

import httpx

from ringrift.base.format import plural
from ringrift.client import ClientError
from ringrift.deploy.capacity.api_keys import KEY_VARIABLES
from ringrift.deploy.capacity.cluster import ClusterConnection, read_current_status
from ringrift.deploy.capacity.provider_checks import Comparison, compare, find_tailscale_problems
from ringrift.deploy.capacity.providers import (
    APIS,
    ProviderClient,
    ProviderError,
    ProviderInstance,
    find_accounts,
)
from ringrift.ops.scaling import publish_report
from ringrift.registry.connection import Warn
from ringrift.registry.connection.failover import NodeConnection
from ringrift.wire.fleet import Finding

MIN_REPORT_TTL_S: Final = 600


@dataclass(frozen=True, slots=True)
class ProviderCheck:
    """The result of checking every account once.

    Attributes:
        summaries: One line about each provider and Tailscale.
        findings: The comparison's findings and the nodes' Tailscale problems.
    """

    summaries: dict[str, str]
    comparison: Comparison
    findings: tuple[Finding, ...]
    cluster_error: str | None


def check_providers(
    connect: Callable[[], NodeConnection], ignore: Sequence[str], interval_s: int | None, warn: Warn
) -> Iterator[ProviderCheck]:
    """Check once or, with `interval_s`, repeatedly. Repeated checks are also published."""
    accounts = find_accounts(os.environ)
    # The report outlives two failed checks.
    ttl_s = None if interval_s is None else max(MIN_REPORT_TTL_S, 3 * interval_s)
    with httpx.Client() as http:
        clients = [ProviderClient(account, http, time.time, time.sleep) for account in accounts]
        while True:
            yield _check(clients, connect, ignore, ttl_s, warn)
            if interval_s is None:
                return
            time.sleep(interval_s)


def _check(
    clients: Sequence[ProviderClient],
    connect: Callable[[], NodeConnection],
    ignore: Sequence[str],
    report_ttl_s: int | None,
    warn: Warn,
) -> ProviderCheck:
    listed: dict[str, list[ProviderInstance]] = {}
    errors: dict[str, str] = {}
    summaries = {name: f"not checked; set {KEY_VARIABLES[name]}" for name in APIS}
    for client in clients:
        try:
            instances = listed[client.provider] = client.list_instances()
            summaries[client.provider] = plural(len(instances), "instance")
        except ProviderError as error:
            errors[client.provider] = str(error)
            summaries[client.provider] = "unreachable"
    with closing(ClusterConnection(connect())) as cluster:
        try:
            status = read_current_status(cluster.client)
        except ClientError as error:
            comparison = compare(listed, errors, None, ignore=ignore, now=time.time())
            summaries["tailscale"] = "unknown"
            return ProviderCheck(summaries, comparison, comparison.findings, str(error))
        comparison = compare(listed, errors, status.members, ignore=ignore, now=time.time())
        if report_ttl_s and (
            failure := publish_report(cluster, comparison.build_report(report_ttl_s))
        ):
            warn(failure)
    tailscale = tuple(find_tailscale_problems(status))
    summaries["tailscale"] = "see below" if tailscale else f"{status.name} reports no problem"
    return ProviderCheck(summaries, comparison, comparison.findings + tailscale, None)
