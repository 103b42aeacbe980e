"""Format the findings of `ringrift fleet scale` and `ringrift fleet providers`."""

from ringrift.wire.fleet import Finding
from ringrift.wire.text import printable


def format_finding(finding: Finding) -> str:
    """Format a finding on one line."""
    sentences = filter(None, (finding.what, finding.because, finding.so, finding.fix))
    text = " ".join(f"{sentence.removesuffix('.')}." for sentence in sentences)
    return printable(f"{finding.severity.capitalize()}: {text}")
