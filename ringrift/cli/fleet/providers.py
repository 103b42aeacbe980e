"""`ringrift fleet providers`: compare provider accounts with the cluster's members."""

import datetime as dt
import os
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Annotated, Final

import httpx
import msgspec
from cyclopts import Parameter

from ringrift.base.format import plural
from ringrift.capacity.api_keys import KEY_VARIABLES, ApiKeyError
from ringrift.capacity.cluster import ClusterConnection, read_current_status
from ringrift.capacity.provider_checks import Comparison, Match, compare, find_tailscale_problems
from ringrift.capacity.providers import (
    APIS,
    ProviderClient,
    ProviderError,
    ProviderInstance,
    find_accounts,
)
from ringrift.cli.fleet.findings import format_finding, publish_report
from ringrift.cli.shared.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    connect,
    fail,
    parse_duration,
    print_json,
    warn,
)
from ringrift.client import ClientError
from ringrift.present.table import format_table
from ringrift.wire.fleet import Finding
from ringrift.wire.text import printable

MIN_REPORT_TTL_S: Final = 600


@dataclass(frozen=True, slots=True)
class _Check:
    """The result of checking every account once.

    Attributes:
        summaries: One line about each provider and Tailscale.
        findings: The comparison's findings and the nodes' Tailscale problems.
    """

    summaries: dict[str, str]
    comparison: Comparison
    findings: tuple[Finding, ...]
    cluster_error: str | None


def providers(
    *,
    watch: Annotated[
        str | None,
        Parameter(
            help="Repeat at this interval, such as 1m, and publish costs and findings to the "
            "dashboard and `ringrift health`."
        ),
    ] = None,
    ignore: Annotated[
        tuple[str, ...],
        Parameter(
            negative="",
            help="Name or ID of an unrelated instance, with optional wildcards. May be repeated.",
        ),
    ] = (),
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Compare RunPod, Lambda, Vast and Tailscale with the cluster's members."""
    interval_s = (
        None if watch is None else parse_duration(watch, "--watch", minimum="10s", maximum="1h")
    )
    try:
        accounts = find_accounts(os.environ)
    except ApiKeyError as error:
        fail(str(error), 2)
    with httpx.Client() as http:
        clients = [ProviderClient(account, http, time.time, time.sleep) for account in accounts]
        if interval_s is not None:
            _watch(clients, target, ignore, interval_s, as_json)
        check = _check(clients, target, ignore, report_ttl_s=None)
    if as_json:
        print_json(_summarize(check))
    else:
        print(*_format_check(check), sep="\n")
    if check.findings or check.cluster_error:
        raise SystemExit(1)


def _watch(
    clients: Sequence[ProviderClient],
    target: Target,
    ignore: Sequence[str],
    interval_s: int,
    as_json: bool,
) -> None:
    """Check until interrupted. Without `as_json`, print the result only when it changes."""
    previous: list[str] = []
    while True:
        check = _check(clients, target, ignore, max(MIN_REPORT_TTL_S, 3 * interval_s))
        if as_json:
            print_json(_summarize(check))
        elif (lines := _format_check(check)) != previous:
            print(f"{dt.datetime.now():%Y-%m-%d %H:%M:%S}", *lines, "", sep="\n")
            previous = lines
        sys.stdout.flush()
        time.sleep(interval_s)


def _check(
    clients: Sequence[ProviderClient],
    target: Target,
    ignore: Sequence[str],
    report_ttl_s: int | None,
) -> _Check:
    listed: dict[str, list[ProviderInstance]] = {}
    errors: dict[str, str] = {}
    summaries = {name: f"not checked; set {KEY_VARIABLES[name]}" for name in APIS}
    for client in clients:
        try:
            instances = listed[client.provider] = client.list_instances()
            summaries[client.provider] = plural(len(instances), "instance")
        except ProviderError as error:
            errors[client.provider], summaries[client.provider] = str(error), "unreachable"
    with closing(ClusterConnection(lambda: connect(target))) as cluster:
        try:
            status = read_current_status(cluster.client)
        except ClientError as error:
            comparison = compare(listed, errors, None, ignore=ignore, now=time.time())
            summaries["tailscale"] = "unknown"
            return _Check(summaries, comparison, comparison.findings, str(error))
        comparison = compare(listed, errors, status.members, ignore=ignore, now=time.time())
        if report_ttl_s and (
            failure := publish_report(cluster, comparison.build_report(report_ttl_s))
        ):
            warn(failure)
    tailscale = tuple(find_tailscale_problems(status))
    summaries["tailscale"] = "see below" if tailscale else f"{status.name} reports no problem"
    return _Check(summaries, comparison, comparison.findings + tailscale, None)


def _summarize(check: _Check) -> dict[str, object]:
    instances = [
        {**msgspec.structs.asdict(match.instance), "node": match.member and match.member.id}
        for match in check.comparison.matches
    ]
    return {
        "providers": check.summaries,
        "instances": instances,
        "findings": check.findings,
        "cluster_error": check.cluster_error,
    }


def _format_check(check: _Check) -> list[str]:
    def format_row(match: Match) -> list[str]:
        instance, member = match.instance, match.member
        is_running = instance.state not in ("stopped", "terminated")
        price = "unknown" if instance.cost_per_hour is None else f"{instance.cost_per_hour:.2f}"
        no_member = "unknown" if check.cluster_error else "none"
        return [
            instance.provider,
            instance.id,
            instance.name or "",
            instance.status,
            price if is_running else "",
            no_member if member is None else member.name,
        ]

    lines = format_table(("PROVIDER", "STATUS"), check.summaries.items())
    if matches := check.comparison.matches:
        header = ("PROVIDER", "INSTANCE", "NAME", "STATUS", "$/HOUR", "MEMBER")
        lines += ["", *format_table(header, map(format_row, matches), right={"$/HOUR"})]
    problems = [format_finding(finding) for finding in check.findings]
    if check.cluster_error is not None:
        problems.append(printable(f"Cannot read the cluster's members: {check.cluster_error}"))
    return [*lines, "", *(problems or ["No problems found."])]
