"""Report the nodes that are quarantined because they failed the known-answer check."""

from collections.abc import Iterator

from ringrift.base.format import format_duration
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.pipeline.training.retirement import MAX_REPAIR_S
from ringrift.node.health.scan import Scan
from ringrift.settings.schema import PipelineSettings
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
                *_offer_games(scan, name, failed.at_ms),
                FixStep("Fix its hardware or installation, then restart it", ("restart", name)),
                FixStep("If the alarm is false, start it with RINGRIFT_WORKER_WRONG_ANSWERS=warn"),
            ),
            since_s=scan.observed.age_s(failed.at_ms),
        )


def _offer_games(scan: Scan, name: str, failed_at_ms: int) -> Iterator[FixStep]:
    """Yield the step that restores the withdrawn games, until they are deleted."""
    settings = scan.observed.settings
    pipeline = effective_section(scan.state, settings.pipeline if settings else PipelineSettings())
    kept_s = max(pipeline.undo_grace_s, MAX_REPAIR_S)
    if (left_s := kept_s - (scan.observed.age_s(failed_at_ms) or 0)) > 0:
        yield FixStep(
            f"Its games are deleted in {format_duration(left_s)}, or sooner once it passes. "
            "If they were sound, restore them first",
            ("games", "undrop", "--node", name),
            voter=True,
        )
