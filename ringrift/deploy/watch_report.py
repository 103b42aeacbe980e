"""Publish the problems and actions of `ringrift fleet watch` to the cluster, through its voters."""

import threading
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from ringrift.deploy.fleet import Fleet
from ringrift.deploy.host import HostError, find_cluster_status
from ringrift.wire.actions import MAX_RECORD_CHARS, RecordAction
from ringrift.wire.fleet import MAX_FINDINGS, MAX_TTL_S, FleetReport, WatchProblem, WatchReport
from ringrift.wire.reports import sanitize_text, shorten

SOURCE: Final = "watch"
REPORT_INTERVAL_S: Final = 20.0
OVERDUE_AFTER_S: Final = 180.0
"""Allows for several reports that are delayed by unreachable voters."""
MAX_QUEUED_ACTIONS: Final = 200


class WatchReporter:
    """What the cluster should know about the watcher. Any thread may call these methods."""

    def __init__(self, log: Callable[[str], None]) -> None:
        self._log = log
        self._lock = threading.Lock()
        self._problems: dict[str, list[WatchProblem]] = {}
        self._actions = deque[str]()
        self._error: str | None = None

    def set_problems(self, task: str, problems: Iterable[WatchProblem]) -> None:
        """Replace the problems of one of the watcher's tasks, and log the new ones."""
        current = [
            WatchProblem(each.kind, each.name, shorten(sanitize_text(each.because)))
            for each in problems
        ]
        with self._lock:
            previous = self._problems.get(task, [])
            self._problems[task] = current
        for problem in current:
            if problem not in previous:
                self._log(f"{problem.name}: {problem.because}")

    def record(self, action: str) -> None:
        """Queue a line for the audit log, which may have to wait for a leader."""
        line = shorten(sanitize_text(f"fleet watch: {action}"), MAX_RECORD_CHARS)
        with self._lock:
            is_full = len(self._actions) >= MAX_QUEUED_ACTIONS
            if not is_full:
                self._actions.append(line)
        if is_full:
            self._log(f"Warning: the audit log is unavailable, and will lack: {action}")

    def publish(self, fleet: Fleet) -> None:
        """Send the problems to every responding host, and the queued actions to the leader."""
        with self._lock:
            problems = [problem for each in self._problems.values() for problem in each]
        watch = WatchReport(OVERDUE_AFTER_S, tuple(problems[:MAX_FINDINGS]))
        error = None
        try:
            _send(fleet, FleetReport(SOURCE, MAX_TTL_S, watch=watch))
            self._flush_actions(fleet)
        except HostError as failure:
            error = f"Warning: cannot report to the cluster: {failure}"
        if error not in (None, self._error):
            self._log(str(error))
        self._error = error

    def _flush_actions(self, fleet: Fleet) -> None:
        if not self._actions or (view := find_cluster_status(fleet.observe())) is None:
            return
        while self._actions:
            fleet.act(view[0], RecordAction(text=self._actions[0]))
            self._actions.popleft()


def withdraw_report(fleet: Fleet) -> None:
    """Stop the cluster from expecting a watcher. Raises `HostError`."""
    _send(fleet, FleetReport(SOURCE, MAX_TTL_S))


def _send(fleet: Fleet, report: FleetReport) -> None:
    """Send a report to all hosts, because a node forgets its reports when it restarts."""
    body = msgspec.to_builtins(report)
    fleet.run_on(fleet.reports, lambda host: fleet.call(host, "report_fleet", report=body))
    if not fleet.usable(fleet.reports):
        host, failed = next(iter(fleet.reports.items()))
        raise HostError(f"no voter responds ({host}: {failed.error})")
