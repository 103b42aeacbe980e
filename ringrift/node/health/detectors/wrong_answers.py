"""Report the nodes that are quarantined because they failed the known-answer check."""

from collections.abc import Iterator

from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.reports import sanitize_text
from ringrift.wire.views import FixStep, ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield a problem for each node with a failed check."""
    for row in scan.state.members.nodes():
        if (failed := row.failed_check) is None:
            continue
        name = scan.names[row.id]
        yield kinds.WRONG_ANSWERS.build(
            sanitize_text(failed.error),
            row.id,
            name,
            fix=(
                FixStep("Repeat the check", ("doctor", "answers"), node=row.id),
                FixStep("Fix its hardware or installation, then restart it", ("restart", name)),
                FixStep(
                    "If its games were sound, restore them",
                    ("games", "undrop", "--node", name),
                    voter=True,
                ),
            ),
            since_s=scan.observed.age_s(failed.at_ms),
        )
