"""`ringrift fleet providers`: compare provider accounts with the cluster's members.

ringrift fleet providers
ringrift fleet providers --watch 1m --ignore 'notebook-*'
"""

import datetime as dt
import sys
from typing import Annotated

import msgspec
from cyclopts import Parameter

from ringrift.cli.fleet.findings import format_finding
from ringrift.cli.shared.options import AsJson, parse_duration
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.target import LOCAL_NODE, Target
from ringrift.deploy.capacity.provider_checks import Match
from ringrift.ops.providers import ProviderCheck, check_providers
from ringrift.present.table import format_table
from ringrift.wire.text import printable

IgnoredInstances = Annotated[
    tuple[str, ...],
    Parameter(
        negative="",
        help="Name or ID of an unrelated instance, with optional wildcards. May be repeated.",
    ),
]


def providers(
    *,
    watch: Annotated[
        str | None,
        Parameter(
            help="Repeat at this interval, such as 1m, and publish costs and findings to the "
            "dashboard and `ringrift health`."
        ),
    ] = None,
    ignore: IgnoredInstances = (),
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Compare RunPod, Lambda, Vast and Tailscale with the cluster's members.

    Checks each provider whose key is in RUNPOD_API_KEY, LAMBDA_API_KEY or VAST_API_KEY, or in a
    file named by the same variable with _FILE appended. Changes nothing at a provider. Exits 1 if
    there is a finding or the cluster is unavailable.
    """
    interval_s = (
        None if watch is None else parse_duration(watch, "--watch", minimum="10s", maximum="1h")
    )
    previous: list[str] = []
    for check in check_providers(target.create_connection, ignore, interval_s, warn):
        lines = _format_check(check)
        if as_json:
            print_json(_summarize(check))
        elif interval_s is None:
            print(*lines, sep="\n")
        elif lines != previous:
            print(f"{dt.datetime.now():%Y-%m-%d %H:%M:%S}", *lines, "", sep="\n")
        previous = lines
        sys.stdout.flush()
        if interval_s is None and (check.findings or check.cluster_error):
            raise SystemExit(1)


def _summarize(check: ProviderCheck) -> dict[str, object]:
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


def _format_check(check: ProviderCheck) -> list[str]:
    def format_row(match: Match) -> list[str]:
        instance = match.instance
        member = match.member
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
