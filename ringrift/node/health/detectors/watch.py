"""Report the problems of `ringrift fleet watch`, and its absence."""

from collections.abc import Iterator

from ringrift.base.format import format_duration
from ringrift.node.health.fleet import list_aged_reports
from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.views import ProblemView

REPORTED_KINDS = {
    kind.code: kind
    for kind in (
        kinds.WATCH_HOST_UNMANAGED,
        kinds.WATCH_RESTARTED,
        kinds.WATCH_RESTART_FAILS,
        kinds.WATCH_BLOCKED,
        kinds.WATCH_HOST_OUTDATED,
        kinds.WATCH_UPGRADE_FAILS,
        kinds.WATCH_TASK_FAILS,
    )
}


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield the watcher's problems or, if its report is overdue, only that."""
    for aged in list_aged_reports(scan.observed):
        if (watch := aged.report.watch) is None:
            continue
        if aged.age_s > watch.overdue_after_s:
            yield kinds.WATCH_ABSENT.build(f"its last report was {format_duration(aged.age_s)} ago")
            continue
        for problem in watch.problems:
            kind = REPORTED_KINDS.get(problem.kind, kinds.WATCH_TASK_FAILS)  # from a newer watcher
            yield kind.build(problem.because, name=problem.name, key=problem.name)
