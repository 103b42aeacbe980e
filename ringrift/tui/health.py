"""How well the cluster is: in a word for every screen, and as lists of what is wrong and why."""

from collections.abc import Sequence
from typing import Final

from ringrift.tui import rows, text
from ringrift.tui.columns import Cell, Column, Listing
from ringrift.tui.rows import listing
from ringrift.wire.fixes import format_fix
from ringrift.wire.text import printable
from ringrift.wire.views import CircuitView, HealthView, ProblemView, ScoreComponentView, StatusView

NOT_TOLD: Final = "the node is of a version that does not tell this"
BAR_WIDTH: Final = 20
_CIRCUITS: dict[str, Cell] = {
    "open": Cell("■ open", "bad"),
    "half open": Cell("◐ half open", "warn"),
    "closed": Cell("□ closed", "dim"),
}


def unsettled(status: StatusView) -> str:
    """Return why the cluster cannot be called healthy even if no problem is listed, or ""."""
    if not status.voter_quorum_ok:
        return "no leader"
    if status.readiness is not None and status.readiness not in ("ready", "stopping"):
        return status.readiness.replace("_", " ")
    return "unknown" if status.health is None or status.health.score is None else ""


def verdict(status: StatusView) -> tuple[Cell, ...]:
    """Whether all is well in the cluster, or how much is not, and the score."""
    if status.problems is None:
        return (rows.health(status.voter_quorum_ok and status.healthy),)
    grave = sum(problem.severity == "problem" for problem in status.problems)
    others = len(status.problems) - grave
    found = [Cell(f"▲ {grave} problem{'s' if grave > 1 else ''}", "bad")] if grave else []
    found += [Cell(f"△ {others} warning{'s' if others > 1 else ''}", "warn")] if others else []
    level = None if status.health is None else status.health.level
    score = None if status.health is None else status.health.score
    if not grave and (condition := unsettled(status)):
        found.insert(0, Cell(f"○ {condition}", "warn"))
    elif not found and level != "HEALTHY":
        found = [Cell(f"△ {str(level).lower()}", "warn")]
    elif not found:
        found = [Cell("● all is well", "good") if status.healthy else rows.health(status.healthy)]
    return (*found, Cell(f"health {text.UNKNOWN if score is None else f'{100 * score:.0f}'}"))


def key_of(problem: ProblemView) -> str:
    """What a problem is known by from one look to the next."""
    return f"{problem.kind}: {problem.what}"


def problems(views: Sequence[ProblemView] | None) -> Listing:
    """What is wrong, the gravest first, each with its cause and what mends it."""

    def sign(problem: ProblemView) -> Cell:
        grave = problem.severity == "problem"
        return Cell(f"{'▲' if grave else '△'} {problem.what}", "bad" if grave else "warn")

    return listing(
        views or (),
        key_of,
        {
            Column("PROBLEM"): sign,
            Column("FOR", right=True): lambda v: text.age(v.since_s),
            Column("CAUSE", flex=True, least=30): lambda v: v.because,
            Column("FIX", flex=True, least=24, drop=1): lambda v: Cell(v.cure, "accent"),
        },
        NOT_TOLD if views is None else "no problems reported",
    )


def meaning(problem: ProblemView) -> str:
    """What follows from a problem and what mends it, in full."""
    follows = f"{problem.so[:1].upper()}{problem.so[1:]}. " if problem.so else ""
    return f"{follows}Fix: {problem.cure}" if problem.cure else follows.rstrip()


def details(problem: ProblemView) -> list[str]:
    """Format a problem in full, with each suggested command on its own line."""
    symbol = "▲" if problem.severity == "problem" else "△"
    lines = [f"{symbol} {problem.what}, for {text.age(problem.since_s)}"]
    lines.append(f"  cause   {problem.because}")
    if problem.so:
        lines.append(f"  effect  {problem.so}")
    for number, line in enumerate(format_fix(problem)):
        lines.append(f"  {'' if number else 'fix':<8}{line}")
    return [printable(line) for line in lines]


def parts(title: str, view: HealthView | None) -> Listing:
    """What a score is made of."""

    def bar(part: ScoreComponentView) -> Cell:
        if part.value is None:
            return Cell(text.UNKNOWN, "dim")
        full = round(BAR_WIDTH * part.value)
        tone = "good" if part.value == 1 else "warn" if part.value >= 0.5 else "bad"
        return Cell("━" * full + "╌" * (BAR_WIDTH - full), tone)

    def got(part: ScoreComponentView) -> str:
        weight = round(100 * part.weight)
        return text.UNKNOWN if part.value is None else f"{weight * part.value:.0f}/{weight}"

    return listing(
        () if view is None else view.parts,
        lambda v: v.name,
        {
            Column(title): lambda v: Cell(v.name, "strong"),
            Column("", drop=1): bar,
            Column("SCORE", right=True): got,
            Column("WHY", flex=True, least=30): lambda v: v.reason,
        },
        NOT_TOLD,
    )


def circuits(views: Sequence[CircuitView] | None) -> Listing:
    """What the node that is asked does not do for a while because it failed."""
    failing = [view for view in views or () if view.state != "closed"]
    closed = len(views or ()) - len(failing)

    def again(view: CircuitView) -> str:
        return f"in {text.age(view.retry_in_s)}" if view.retry_in_s else "now"

    return listing(
        failing,
        lambda v: v.name,
        {
            Column("CIRCUIT"): lambda v: Cell(v.name, "strong"),
            Column("STATE"): lambda v: _CIRCUITS[v.state],
            Column("FAILED", right=True, drop=1): lambda v: f"{v.failures} ×",
            Column("TRIES AGAIN", right=True): again,
            Column("WHY", flex=True, least=30): lambda v: v.reason,
        },
        NOT_TOLD if views is None else f"0 of {closed} open on this node",
    )
