"""Report the findings of the autoscaler and of provider checks."""

from collections.abc import Iterator

from ringrift.node.health.fleet import list_fleet_reports
from ringrift.node.health.scan import Scan
from ringrift.wire.views import FixStep, ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Convert findings to problems. Their fixes are text, never commands to run."""
    for report in list_fleet_reports(scan.observed):
        for finding in report.findings:
            node = finding.node if finding.node in scan.names else None
            yield ProblemView(
                kind=finding.kind,
                severity=finding.severity,
                what=finding.what,
                because=finding.because,
                so=finding.so,
                fix=(FixStep(finding.fix),) if finding.fix else (),
                subject="cluster" if node is None else "node",
                about=node or "",
                key=finding.what,  # `POST /fleet` defines the title as a finding's identity.
            )
