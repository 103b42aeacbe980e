"""Print and publish the findings of `ringrift fleet scale` and `ringrift fleet providers`."""

from ringrift.capacity.cluster import ClusterConnection
from ringrift.client import ClientError
from ringrift.wire.fleet import Finding, FleetReport
from ringrift.wire.text import printable


def format_finding(finding: Finding) -> str:
    """Format a finding on one line."""
    sentences = filter(None, (finding.what, finding.because, finding.so, finding.fix))
    text = " ".join(f"{sentence.removesuffix('.')}." for sentence in sentences)
    return printable(f"{finding.severity.capitalize()}: {text}")


def publish_report(cluster: ClusterConnection, report: FleetReport) -> str | None:
    """Send a report to the cluster. Return a warning if that fails."""
    try:
        cluster.client.report_fleet(report)
    except ClientError as error:
        return f"Cannot publish costs and findings to the dashboard: {error}"
    return None
