"""Select checks, run them concurrently, and perform their repairs."""

import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from ringrift.client import Remote
from ringrift.doctor.catalog import CHECKS, CheckSpec
from ringrift.doctor.check import (
    Check,
    Finding,
    Installation,
    OnStage,
    PrerequisiteError,
    Repair,
    ScriptError,
    State,
    once,
    skipped,
)
from ringrift.doctor.context import Context
from ringrift.doctor.problems import add_problems
from ringrift.settings.directory import (
    LEGACY_DEFAULT_PROFILE,
    NodePaths,
    PathError,
    read_profile_name,
)

PROGRESS_INTERVAL_S = 1.0
"""Results are reported in batches, so that the quick checks keep their order."""


class CheckResult(msgspec.Struct, frozen=True):
    """A finding, with the names and duration of its check.

    Attributes:
        repairable: Whether `--fix` has a repair for the finding.
        repaired: The changes that `--fix` made before this result was obtained.
        repair_error: Why the repair failed, or an empty string.
        notes: Further lines of the result.
    """

    family: str
    name: str
    state: State
    value: str
    cause: str
    fix: str
    seconds: float
    id: str
    repairable: bool = False
    repaired: tuple[str, ...] = ()
    repair_error: str = ""
    notes: tuple[str, ...] = ()


def resolve_installation(
    data: Path, profile: str | None, port_offset: int, url: Remote | str | None = None
) -> Installation:
    """Return the installation to check, defaulting to the node's own profile."""
    with suppress(OSError, PathError):  # The checks report an unusable directory.
        profile = profile or read_profile_name(NodePaths(data))
    return Installation(profile or LEGACY_DEFAULT_PROFILE, data, port_offset, url)


def build_checks(
    installation: Installation, ids: Collection[str] = (), on_stage: OnStage = lambda _: None
) -> tuple[Check, ...]:
    """Return the checks in `ids`, or all checks, in report order. Each observes only once."""
    context = Context(installation, on_stage)
    specs = [spec for spec in CHECKS if not ids or spec.id in ids]
    for spec in specs:
        context.checks[spec.id] = once(partial(_evaluate, partial(_run_spec, spec, context)))
    return tuple(Check(spec.id, spec.family, spec.name, context.checks[spec.id]) for spec in specs)


def _run_spec(spec: CheckSpec, context: Context) -> Finding:
    finding = skipped("run `ringrift doctor` on the node's machine")
    if context.url is None or spec.remote:
        finding = _evaluate(partial(spec.run, context))
    return add_problems(context, spec.id, finding)


def _evaluate(run: Callable[[], Finding]) -> Finding:
    try:
        return run()
    except PrerequisiteError as error:
        return error.finding
    except Exception as error:  # noqa: BLE001 (one crash must not stop the other checks)
        return Finding(
            "crashed",
            type(error).__name__,
            cause=str(error) or "no error message",
            fix="report this as a bug in `ringrift doctor`",
        )


OnProgress = Callable[[Sequence[CheckResult], Sequence[str]], None]
"""Receives the results since its previous call, and the IDs of the unfinished checks."""


def run_checks(checks: Sequence[Check], on_progress: OnProgress | None = None) -> list[CheckResult]:
    """Run checks concurrently and return their results in the same order."""
    with ThreadPoolExecutor(max_workers=max(1, len(checks))) as pool:
        futures = {pool.submit(_run_check, check): check.id for check in checks}
        pending: list[Future[CheckResult]] = list(futures)
        while pending and on_progress is not None:
            done, _ = wait(pending, PROGRESS_INTERVAL_S)
            results = [future.result() for future in pending if future in done]
            pending = [future for future in pending if future not in done]
            on_progress(results, [futures[future] for future in pending])
        return [future.result() for future in futures]


def _run_check(check: Check) -> CheckResult:
    started = time.monotonic()
    finding = _evaluate(check.run)
    return CheckResult(
        family=check.family,
        name=check.name,
        state=finding.state,
        value=finding.value,
        cause=finding.cause,
        fix=finding.fix,
        seconds=round(time.monotonic() - started, 3),
        id=check.id,
        repairable=finding.repair is not None,
        notes=finding.notes,
    )


def run_and_repair(
    installation: Installation,
    ids: Collection[str],
    on_repair: Callable[[str], object],
    on_progress: OnProgress | None = None,
    on_stage: OnStage = lambda _: None,
) -> list[CheckResult]:
    """Run checks and perform their repairs. If there were any, run the checks again.

    Args:
        installation: The node to check.
        ids: The checks to run. Empty means all.
        on_repair: Called with a check's ID before its repair starts.
        on_progress: Called during the first run of the checks.
        on_stage: Also called during the first run.
    """
    checks = build_checks(installation, ids, on_stage)
    results = run_checks(checks, on_progress)
    outcomes: dict[str, tuple[tuple[str, ...], str]] = {}
    for check in checks:
        if (repair := check.run().repair) is not None:
            on_repair(check.id)
            outcomes[check.id] = _perform(repair)
    if not outcomes:
        return results
    return [
        msgspec.structs.replace(result, repaired=changes, repair_error=error)
        for result in run_checks(build_checks(installation, ids))
        for changes, error in [outcomes.get(result.id, ((), ""))]
    ]


def _perform(repair: Repair) -> tuple[tuple[str, ...], str]:
    """Return a repair's changes and its error message. A failed repair may have made changes."""
    changes: list[str] = []
    try:
        for change in repair():
            changes.append(change)
    except (OSError, ScriptError) as error:
        return tuple(changes), str(error)
    return tuple(changes), ""


def all_passed(results: Sequence[CheckResult]) -> bool:
    """Return whether no check or repair failed or crashed. Warnings count as passing."""
    return not any(each.state in ("failed", "crashed") or each.repair_error for each in results)
