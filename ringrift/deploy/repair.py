"""Restart hung and dead hosts, update and renew others, and describe what needs attention."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final

from ringrift.base.format import plural
from ringrift.deploy.change import RESTART
from ringrift.deploy.enrollment import renew_hosts
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostState
from ringrift.deploy.host_observation import build_observation
from ringrift.deploy.host_rollout import HostRollout, RolloutOptions, resume_interrupted
from ringrift.deploy.membership import compare_members
from ringrift.deploy.repair_plan import Fault, RepairPlanner
from ringrift.deploy.rollout_plan import Wait, plan_step
from ringrift.deploy.upgrade import catch_up
from ringrift.wire.fleet import WatchProblem
from ringrift.wire.problems import kinds

READY_TIMEOUT_S: Final = 180.0
MIN_UPTIME_S: Final = 10.0
RENEWAL_RETRY_S: Final = 300.0
"""Each attempt creates a token, which adds a line to the audit log."""
CAUSES: Final[dict[Fault, str]] = {
    "dead": "its node was not running",
    "hung": "its node did not respond",
    "interrupted": "a change was interrupted",
    "outdated": "it had missed a rollout",
}


class HostRepairer:
    """Checks the hosts in rounds. `record` receives each action, for the audit log."""

    def __init__(self, record: Callable[[str], None]) -> None:
        self._record = record
        self._planner = RepairPlanner()
        self._renew_at: dict[str, float] = {}

    def run_round(self, fleet: Fleet) -> list[WatchProblem]:
        """Restart the hosts that are due, and return the problems that health should show."""
        states = fleet.observe()
        renewal_conflict = self._renew_expired(fleet, states)
        blocked = dict[str, str]()
        conflict = None
        due = self._plan(fleet, states, blocked)
        if due and (conflict := fleet.try_lock(states)) is None:
            states = fleet.observe()  # Another command may have ended just before the lock.
            self._repair(fleet, states, self._plan(fleet, states, blocked))
        problems = list(self._list_problems(fleet, states, blocked))
        if conflict := conflict or renewal_conflict:
            problems.append(WatchProblem(kinds.WATCH_BLOCKED.code, "locks", conflict))
        return problems

    def _renew_expired(self, fleet: Fleet, states: Mapping[str, HostState]) -> str | None:
        """Renew the expired certificates, or return the lock that prevents it."""
        membership = compare_members(fleet.reports, states)
        if membership is None:  # A token needs a leader.
            return None
        now = fleet.runtime.now()
        expired = [
            host
            for host, state in states.items()
            if state.needs_token
            and state.service in ("running", "failed")
            and not state.obstacle
            and host not in membership.revoked_hosts
            and now >= self._renew_at.get(host, now)
        ]
        if (conflict := fleet.try_lock({host: states[host] for host in expired})) or not expired:
            return conflict
        self._renew_at |= dict.fromkeys(expired, now + RENEWAL_RETRY_S)
        renew_hosts(fleet, expired, timeout_s=0)
        for host in fleet.usable(expired):
            self._record(f"{host}: renewed its expired certificate")
        return None

    def _plan(
        self, fleet: Fleet, states: Mapping[str, HostState], blocked: dict[str, str]
    ) -> dict[str, Fault]:
        """Return the restarts that are safe now, and put the reasons for the rest in `blocked`."""
        faults = self._planner.plan(states, fleet.runtime.now())
        membership = compare_members(fleet.reports, states)
        revoked = () if membership is None else membership.revoked_hosts
        observation = build_observation(states, faults, _select(faults, "hung"))
        blocked.clear()
        for host, fault in faults.items():
            if fault != "interrupted" and isinstance(step := plan_step(observation, [host]), Wait):
                blocked[host] = step.reason
        safe = [host for host in fleet.usable(faults) if host not in (*blocked, *revoked)]
        return {host: faults[host] for host in safe}

    def _repair(
        self, fleet: Fleet, states: Mapping[str, HostState], faults: Mapping[str, Fault]
    ) -> None:
        options = RolloutOptions(READY_TIMEOUT_S, hung=_select(faults, "hung"))
        interrupted = _select(faults, "interrupted")
        stop_reason = None
        restarts = [*_select(faults, "dead"), *_select(faults, "hung")]
        upgrade = RolloutOptions(READY_TIMEOUT_S, MIN_UPTIME_S, max_workers=None)
        for repair in (
            partial(resume_interrupted, fleet, states, options, interrupted),
            partial(HostRollout(fleet, RESTART, options).run, restarts),
            partial(catch_up, fleet, states, _select(faults, "outdated"), upgrade),
        ):
            try:
                repair()
            except FleetError as error:
                fleet.runtime.log(str(error))
                stop_reason = str(error)
        for host, fault in faults.items():
            report = fleet.reports[host]
            error = report.error and report.error.splitlines()[0]
            if fault == "outdated" and error is None and stop_reason is not None:
                error = stop_reason
            if error is None and not report.changes:
                continue  # The rollout stopped before its turn, so the next round tries it.
            self._planner.record_attempt(host, fault, error, fleet.runtime.now())
            action = "upgrade" if fault == "outdated" else "restart"
            outcome = f"{action} failed: {error}" if error else ", ".join(report.changes)
            self._record(f"{host}: {outcome} ({CAUSES[fault]})")

    def _list_problems(
        self, fleet: Fleet, states: Mapping[str, HostState], blocked: Mapping[str, str]
    ) -> Iterator[WatchProblem]:
        for host, report in fleet.reports.items():
            attempts = self._planner.attempts.get(host)
            obstacle = states[host].obstacle if host in states else None
            if host in blocked:
                yield WatchProblem(kinds.WATCH_RESTART_FAILS.code, host, blocked[host])
            elif host in states and attempts is not None and attempts.error is not None:
                because = f"{attempts.error} ({plural(attempts.count, 'attempt')})"
                is_behind = attempts.fault == "outdated" and states[host].is_ready
                kind = kinds.WATCH_HOST_OUTDATED if is_behind else kinds.WATCH_RESTART_FAILS
                yield WatchProblem(kind.code, host, because)
            elif error := report.error or obstacle:
                yield WatchProblem(kinds.WATCH_HOST_UNMANAGED.code, host, error.splitlines()[0])
            elif attempts is not None:
                because = f"{CAUSES[attempts.fault]} ({plural(attempts.count, 'recent restart')})"
                yield WatchProblem(kinds.WATCH_RESTARTED.code, host, because)


def _select(faults: Mapping[str, Fault], fault: Fault) -> list[str]:
    return [host for host, found in faults.items() if found == fault]
