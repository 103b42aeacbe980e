"""Generate the problem reference from the catalogs of problem kinds and doctor checks."""

import math

from ringrift.base.format import format_duration
from ringrift.doctor.catalog import CHECKS
from ringrift.wire.problems.kinds import KINDS
from ringrift.wire.problems.model import ProblemKind
from tools.docgen.markdown import fill_template, format_names, format_table

HEADER = ("Kind", "Severity", "Reported when", "Timing", "Doctor check")


def render_page() -> str:
    """Return the contents of problems.md."""
    rows = {kind.code: _describe_kind(kind) for kind in KINDS.values()}
    return fill_template(
        "problems.md",
        derived=format_table(HEADER, sorted(rows[code] for code in rows if not KINDS[code].local)),
        local=format_table(HEADER, sorted(rows[code] for code in rows if KINDS[code].local)),
        blockers=format_names(code for code, kind in KINDS.items() if kind.blocks_work),
        checks=format_table(
            ("Check", "Verifies", "With `--url`"),
            ((f"`{c.id}`", c.description, "runs" if c.remote else "skipped") for c in CHECKS),
        ),
    )


def _describe_kind(kind: ProblemKind) -> tuple[str, ...]:
    description = kind.description
    if kind.root_causes:
        description += f" Merged into {format_names(cause.code for cause in kind.root_causes)}."
    can_escalate = kind.severity == "warning" or kind.subject == "work"
    delays = {
        "reported": kind.report_after_s,
        "a problem": kind.escalate_after_s if can_escalate else 0.0,
        "cleared": kind.clear_after_s,
    }
    timing = ", ".join(
        f"{event} after {format_duration(delay_s)}"
        for event, delay_s in delays.items()
        if 0 < delay_s < math.inf
    )
    check = "health" if kind.local and kind.check == "problems" else kind.check
    return f"`{kind.code}`", kind.severity, description, timing, f"`{check}`"
