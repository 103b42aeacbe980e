"""`ringrift fleet scale`: keep a pool of Slurm or dstack workers at its target size.

ringrift fleet scale pool.toml
ringrift fleet scale pool.toml --apply
ringrift fleet scale pool.toml --apply --size 0  # drain and stop all workers
"""

import datetime as dt
import sys
import time
from functools import partial
from pathlib import Path
from typing import Annotated, Final

from cyclopts import Parameter

from ringrift.base.format import format_duration, plural
from ringrift.cli.fleet.findings import format_finding
from ringrift.cli.shared.options import AsJson, flag, number
from ringrift.cli.shared.output import print_json, print_note, warn
from ringrift.cli.shared.target import LOCAL_NODE, Target
from ringrift.deploy.capacity.autoscaler import Action, Round
from ringrift.deploy.capacity.ledger import Launch, Ledger
from ringrift.deploy.capacity.ledger_file import find_ledger_path
from ringrift.deploy.capacity.pool import MAX_TARGET, Pool
from ringrift.deploy.capacity.pool_file import load_pool
from ringrift.deploy.capacity.pool_report import build_report
from ringrift.ops.scaling import preview_pool, scale_pool
from ringrift.present.table import format_table
from ringrift.settings.variables import list_variable_warnings
from ringrift.wire.text import printable

HOLDS: Final = {
    "cluster_unavailable": "the cluster is unavailable",
    "paused": "every game configuration is paused",
    "other_ledger": "instances with this pool's name belong to another ledger",
    "backoff": "the last launch failed",
    "hourly_budget": "another worker at max_price would exceed the hourly budget",
    "total_budget": "the total budget is spent or reserved",
}
REASONS: Final = {
    "surplus": "above the target",
    "budget": "over budget",
    "time_limit": "time limit reached",
    "idle": "idle",
    "silent": "not responding",
    "not_joined": "did not join in time",
    "unlisted": "not listed by the backend",
    "untracked": "missing from the ledger",
    "no_gpu": "cannot use its GPU",
    "ended": "ended",
}


def scale(
    file: Annotated[Path, Parameter(help="Pool file in TOML format.")],
    /,
    *,
    apply: Annotated[bool, flag("Launch and stop workers until interrupted.")] = False,
    once: Annotated[bool, flag("With --apply, exit after one round.")] = False,
    size: Annotated[
        int | None,
        number(
            "Use this size instead of the file's target. With --apply and 0, exit when all "
            "workers have stopped.",
            0,
            MAX_TARGET,
        ),
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Keep a pool of Slurm or dstack workers at a target size within a budget.

    Only shows the plan unless --apply is given. Workers keep running when the command exits, until
    their time limit. Exits 1 if a request in the last round failed.
    """
    for warning in list_variable_warnings(load_pool(file).env):
        warn(f"{file}: {warning}")
    if apply:
        on_round = _print_json_round if as_json else partial(_print_changes, set())
        try:
            pool, result = scale_pool(file, size, target.create_connection, on_round, once=once)
        except KeyboardInterrupt:
            print_note(
                "Workers keep running until their time limit. To stop them, run this command "
                "with --size 0."
            )
            raise
    else:
        pool, result = preview_pool(file, size, target.create_connection)
        if as_json:
            print_json(_summarize(pool, result, is_dry_run=True))
        else:
            _print_preview(pool, result)
    needs_cluster = pool.target > 0 or bool(result.ledger.launches)
    has_failed_action = any(action.error for action in result.actions)
    if result.backend_error or has_failed_action or (result.cluster_error and needs_cluster):
        raise SystemExit(1)


def _print_preview(pool: Pool, result: Round) -> None:
    print(_format_totals(pool, result.ledger))
    print(printable(f"Ledger: {find_ledger_path(pool)}"))
    if result.ledger.launches:
        print("", *_format_workers(result.ledger), sep="\n")
    lines = [_format_action(action, is_dry_run=True) for action in result.actions]
    lines += _format_notices(pool, result)
    print("", *map(printable, lines or ["Nothing to do."]), sep="\n")
    if result.actions:
        print("This was a dry run. Add --apply to act.")


def _print_json_round(pool: Pool, result: Round, warnings: list[str]) -> None:
    print_json({**_summarize(pool, result, is_dry_run=False), "warnings": warnings})
    sys.stdout.flush()


def _print_changes(printed: set[str], pool: Pool, result: Round, warnings: list[str]) -> None:
    """Print what differs from `printed`, the facts of the previous round, and update them."""
    states = [*filter(None, map(_describe_state, result.ledger.launches))]
    notices = [*_format_notices(pool, result), *warnings]
    size = _format_size(pool, result.ledger)
    lines = [line for line in states if line not in printed]
    lines += [
        _format_action(action, is_dry_run=False)
        for action in result.actions
        if action.reason != "ended" or action.error  # That stop only deletes the join token.
    ]
    lines += [line for line in notices if line not in printed]
    if size not in printed:
        lines.append(_format_totals(pool, result.ledger))
    printed.clear()
    printed.update(states, notices, [size])
    for line in lines:
        print(f"{dt.datetime.now():%Y-%m-%d %H:%M:%S}  {printable(line)}", flush=True)


def _summarize(pool: Pool, result: Round, *, is_dry_run: bool) -> dict[str, object]:
    ledger = result.ledger
    has_prices = pool.budget is not None
    return {
        "pool": pool.name,
        "dry_run": is_dry_run,
        "target": pool.target,
        "budget": pool.budget,
        "cost_per_hour": ledger.rate if has_prices else None,
        "spent": ledger.spent if has_prices else None,
        "reserved": ledger.committed - ledger.spent if has_prices else None,
        "workers": ledger.launches,
        "actions": result.actions,
        "hold": result.hold,
        "cluster_error": result.cluster_error,
        "backend_error": result.backend_error,
        "findings": build_report(pool, result, time.time()).findings,
    }


def _describe_state(launch: Launch) -> str | None:
    match launch.condition:
        case "unlisted" | "unknown":
            return None
        case "busy" | "idle":  # A healthy worker alternates between these.
            return f"{launch.name} is running"
        case "silent":
            return f"{launch.name} is not responding"
        case "ended":
            return f"{launch.name} has ended ({launch.detail})"
        case _:
            return f"{launch.name} is {launch.condition}"


def _format_size(pool: Pool, ledger: Ledger) -> str:
    count = sum(launch.condition != "ended" for launch in ledger.launches)
    return f"Pool {pool.name}: {plural(count, 'instance')}, target {pool.target}"


def _format_totals(pool: Pool, ledger: Ledger) -> str:
    size = _format_size(pool, ledger)
    if pool.budget is None:
        return f"{size}, no budget"
    return (
        f"{size}, ${ledger.rate:.2f} of ${pool.budget.hourly:.2f} per hour, ${ledger.spent:.2f} "
        f"spent and ${ledger.committed - ledger.spent:.2f} reserved of ${pool.budget.total:.2f}"
    )


def _format_workers(ledger: Ledger) -> list[str]:
    def format_row(launch: Launch) -> list[str]:
        retiring = f", retiring ({REASONS[launch.reason]})" if launch.reason else ""
        return [
            launch.name,
            launch.provider or "unknown",
            launch.instance_id or "unknown",
            "unknown" if launch.price is None else f"{launch.price:.2f}",
            f"{format_duration(launch.billed_s)} of {format_duration(launch.duration_s)}",
            launch.condition + retiring,
        ]

    header = ("WORKER", "PROVIDER", "INSTANCE", "$/HOUR", "TIME", "STATUS")
    return format_table(header, map(format_row, ledger.launches), right={"$/HOUR"})


def _format_action(action: Action, *, is_dry_run: bool) -> str:
    if action.duration_s is not None:
        subject = f"{action.name or 'a worker'} for at most {format_duration(action.duration_s)}"
    else:
        subject = f"{action.name} ({REASONS[action.reason or 'ended']})"
    if action.error is not None:
        return f"Cannot {action.kind} {subject}: {action.error}"
    if is_dry_run:
        return f"Would {action.kind} {subject}"
    label = {"launch": "Launched", "drain": "Draining", "stop": "Stopping"}[action.kind]
    return f"{label} {subject}"


def _format_notices(pool: Pool, result: Round) -> list[str]:
    lines = [format_finding(each) for each in build_report(pool, result, time.time()).findings]
    if result.cluster_error is not None:
        lines.append(f"Cannot read the cluster: {result.cluster_error}")
    if result.hold is not None:
        lines.append(f"Staying below the target, because {HOLDS[result.hold]}.")
    return lines
