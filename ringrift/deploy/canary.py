"""Decide whether a restarted node can still do its work."""

from collections.abc import Collection, Iterable

from ringrift.base.format import join_names
from ringrift.deploy.fleet import Fleet
from ringrift.deploy.host import HostState
from ringrift.wire.work_kinds import WORK_KINDS


def run_test_jobs(fleet: Fleet, host: str, kinds: Collection[str]) -> None:
    """Complete a real job of each kind on a host. Raises `HostError`."""
    ordered = [kind for kind in WORK_KINDS if kind in kinds]
    fleet.runtime.log(f"{host}: running test jobs: {join_names(ordered)}")
    for warning in fleet.call(host, "check_jobs", kinds=ordered):
        fleet.runtime.log(f"{host}: warning: {warning}")


def find_new_job_failure(before: HostState | None, after: HostState) -> str | None:
    """Return the error of a kind of queued job that fails after a restart but did not before.

    Test jobs bypass the node's worker, so this catches the faults that are in the worker.
    """
    known = {} if before is None else _list_failing_kinds(before)
    for kind, reason in _list_failing_kinds(after).items():
        if kind not in known:
            return f"its {kind} jobs fail: {reason}"
    return None


def collect_kinds(states: Iterable[HostState]) -> set[str]:
    """Return the kinds of jobs that any of the responding nodes runs."""
    return {kind for state in states for kind in state.kinds}


def _list_failing_kinds(state: HostState) -> dict[str, str]:
    circuits = (state.status and state.status.circuits) or ()
    # Job breakers are named "kind" or "kind:configuration".
    reasons = {each.name.partition(":")[0]: each.reason for each in circuits if each.failures}
    return {kind: reason for kind, reason in reasons.items() if kind in WORK_KINDS}
