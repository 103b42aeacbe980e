"""`ringrift fleet scale`: keep a pool of Slurm or dstack workers at its target size."""

import datetime as dt
import os
import sys
import time
from contextlib import closing
from pathlib import Path
from random import SystemRandom
from typing import Annotated, Final

import httpx
import msgspec
from cyclopts import Parameter

from ringrift.base.format import format_duration, plural
from ringrift.capacity.api_keys import ApiKeyError, read_api_key
from ringrift.capacity.autoscaler import Action, Autoscaler, Round
from ringrift.capacity.backend import Backend
from ringrift.capacity.cluster import ClusterConnection
from ringrift.capacity.dstack import DstackBackend
from ringrift.capacity.ledger import Launch, Ledger
from ringrift.capacity.ledger_file import (
    LedgerError,
    LedgerFile,
    find_ledger_path,
    lock_ledger,
    read_ledger,
)
from ringrift.capacity.pool import MAX_TARGET, Pool
from ringrift.capacity.pool_file import PoolError, load_pool
from ringrift.capacity.pool_report import build_report
from ringrift.capacity.slurm import SlurmBackend
from ringrift.cli.fleet.findings import format_finding, publish_report
from ringrift.cli.shared.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    connect,
    fail,
    flag,
    number,
    print_json,
)
from ringrift.present.table import format_table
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
    """Keep a pool of workers at its target size. Without `--apply`, only show the plan."""
    try:
        pool = _load_pool(file, size)
        path = find_ledger_path(pool)
        with httpx.Client() as http:
            command = _ScaleCommand(target, http, as_json)
            if not apply:
                result = command.preview(pool, read_ledger(path, pool.name))
            else:
                with lock_ledger(path) as store:
                    result = command.apply(pool, read_ledger(path, pool.name), store)
                    while not once and (size != 0 or result.ledger.launches):
                        time.sleep(pool.interval_s)
                        pool = command.reload_pool(pool, file, size)
                        result = command.apply(pool, result.ledger, store)
    except (PoolError, LedgerError, ApiKeyError) as error:
        fail(str(error), 2)
    except KeyboardInterrupt:
        if apply:
            print(
                "Workers keep running until their time limit. To stop them, run this command "
                "with --size 0.",
                file=sys.stderr,
            )
        raise
    needs_cluster = pool.target > 0 or bool(result.ledger.launches)
    has_failed_action = any(action.error for action in result.actions)
    if result.backend_error or has_failed_action or (result.cluster_error and needs_cluster):
        raise SystemExit(1)


def _load_pool(file: Path, size: int | None) -> Pool:
    pool = load_pool(file)
    return pool if size is None else msgspec.structs.replace(pool, target=size)


class _ScaleCommand:
    """Runs rounds and prints them. Repeated rounds print only what has changed."""

    def __init__(self, target: Target, http: httpx.Client, as_json: bool) -> None:
        self._target, self._http, self._as_json = target, http, as_json
        self._printed: set[str] = set()
        self._reload_error: str | None = None

    def preview(self, pool: Pool, ledger: Ledger) -> Round:
        with closing(ClusterConnection(lambda: connect(self._target))) as cluster:
            result = self._create_autoscaler(pool, cluster).preview(ledger)
        if self._as_json:
            print_json(_summarize(pool, result, is_dry_run=True))
            return result
        print(_format_totals(pool, result.ledger))
        print(printable(f"Ledger: {find_ledger_path(pool)}"))
        if result.ledger.launches:
            print("", *_format_workers(result.ledger), sep="\n")
        lines = [_format_action(action, is_dry_run=True) for action in result.actions]
        print(
            "",
            *map(printable, lines + _format_notices(pool, result) or ["Nothing to do."]),
            sep="\n",
        )
        if result.actions:
            print("This was a dry run. Add --apply to act.")
        return result

    def apply(self, pool: Pool, ledger: Ledger, store: LedgerFile) -> Round:
        with closing(ClusterConnection(lambda: connect(self._target))) as cluster:
            result = self._create_autoscaler(pool, cluster).apply(ledger, store.save)
            report = build_report(pool, result, time.time())
            report_error = None if result.cluster_error else publish_report(cluster, report)
        warnings = [text for text in (self._reload_error, report_error) if text is not None]
        if self._as_json:
            print_json({**_summarize(pool, result, is_dry_run=False), "warnings": warnings})
        else:
            self._print_changes(pool, result, warnings)
        sys.stdout.flush()
        return result

    def reload_pool(self, previous: Pool, file: Path, size: int | None) -> Pool:
        """Read the pool file again. If it is invalid, report that and keep `previous`."""
        try:
            pool = _load_pool(file, size)
            if self._identify(pool) != self._identify(previous):
                raise PoolError("Changing the name, state_directory or backend needs a restart")
        except (PoolError, ApiKeyError) as error:
            self._reload_error = f"Keeping the previous settings. {error}"
            return previous
        self._reload_error = None
        return pool

    def _identify(self, pool: Pool) -> tuple[str, Path, str]:
        return pool.name, find_ledger_path(pool), self._create_backend(pool).address

    def _create_autoscaler(self, pool: Pool, cluster: ClusterConnection) -> Autoscaler:
        return Autoscaler(pool, self._create_backend(pool), cluster, time.time, SystemRandom())

    def _create_backend(self, pool: Pool) -> Backend:
        if pool.slurm is not None:
            return SlurmBackend(pool.slurm, os.environ)
        assert pool.dstack is not None
        if (api_token := read_api_key("dstack", os.environ)) is None:
            raise ApiKeyError("Set DSTACK_TOKEN or DSTACK_TOKEN_FILE to your dstack user's token")
        return DstackBackend(pool.dstack, api_token, self._http, time.time)

    def _print_changes(self, pool: Pool, result: Round, warnings: list[str]) -> None:
        states = [*filter(None, map(_describe_state, result.ledger.launches))]
        notices = [*_format_notices(pool, result), *warnings]
        size = _format_size(pool, result.ledger)
        lines = [line for line in states if line not in self._printed]
        lines += [
            _format_action(action, is_dry_run=False)
            for action in result.actions
            if action.reason != "ended" or action.error  # That stop only deletes the join token.
        ]
        lines += [line for line in notices if line not in self._printed]
        if size not in self._printed:
            lines.append(_format_totals(pool, result.ledger))
        self._printed = {*states, *notices, size}
        for line in lines:
            print(f"{dt.datetime.now():%Y-%m-%d %H:%M:%S}  {printable(line)}")


def _summarize(pool: Pool, result: Round, *, is_dry_run: bool) -> dict[str, object]:
    ledger, has_prices = result.ledger, pool.budget is not None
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
