"""Show health problems, and find the page that shows each problem's cause."""

from typing import Final

from ringrift.present import text
from ringrift.present.problems import format_problem
from ringrift.tui.dashboard.page import Frame, Route
from ringrift.tui.dashboard.state import ClusterData, get_problem_key
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    Line,
    Span,
    accent,
    bad,
    dim,
    good,
    join,
    rule,
    separate,
    strong,
    warn,
    wrap,
)
from ringrift.tui.draw.table import Column, Table, TableView
from ringrift.wire.actions import SetNodeMode
from ringrift.wire.fixes import format_fix
from ringrift.wire.views import ProblemView

PROBLEM_TABLE: Final = "problems"
MAX_LISTED: Final = 6
_INDENT: Final = " " * len("  cause  ")


def get_problem_style(problem: ProblemView | None) -> str:
    """Return the style for something that a problem affects."""
    if problem is None:
        return theme.STRONG
    return theme.BAD if problem.severity == "problem" else theme.WARN


def format_problem_title(problem: ProblemView) -> Span:
    return bad(f"▲ {problem.what}") if problem.severity == "problem" else warn(f"△ {problem.what}")


def build_problem_table(data: ClusterData) -> Table[ProblemView]:
    """List the problems in one line each. Copying a row copies its whole fix."""

    def format_heading(problem: ProblemView) -> Line:
        duration = strong(text.age(problem.since_s))
        return separate([format_problem_title(problem), duration, dim(problem.so)], "  ")

    def list_subjects(problem: ProblemView) -> dict[str, str]:
        about = {problem.subject: problem.about} if problem.subject in ("node", "work") else {}
        return {"problem": get_problem_key(problem), **about}

    return Table(
        name=PROBLEM_TABLE,
        title="PROBLEMS",
        columns=[Column("DURATION", format_heading, sort=lambda p: p.since_s, flex=20)],
        rows=data.status.problems or (),
        key=get_problem_key,
        note=join(accent("!"), dim(" next  "), accent("enter"), dim(" cause")),
        subjects=list_subjects,
        to_text=lambda problem: "\n".join(format_problem(problem)),
        headings=False,
    )


def draw_problems(frame: Frame, view: TableView[ProblemView], height: int) -> list[Line]:
    """Draw the problems and the selected one's cause and fix. A text report has every fix."""
    if frame.plain:
        details = [line for it in view.matching for line in describe_problem(it, frame.width - 2)]
        return [rule(view.table.title, frame.width), *(join(" ", line) for line in details)]
    details = [] if view.current is None else _draw_fix(view.current, frame.width - 2)
    if view.current is not None and view.current.remedy and frame.data.access.actions:
        details.append(join(dim(f"{_INDENT}or press "), accent("a")))
    table = frame.draw(view, frame.width, max(2, min(MAX_LISTED + 1, height - len(details))))
    below = 2 + view.state.index - view.state.offset
    table[below:below] = [join(" ", line) for line in details]
    return table[:height]


def _draw_fix(problem: ProblemView, width: int) -> list[Line]:
    lines = wrap(problem.because, width, label="  cause  ")
    for number, step in enumerate(format_fix(problem)):
        lines += wrap(step, width, label=_INDENT if number else "  fix    ")
    return lines


def describe_problem(problem: ProblemView, width: int) -> list[Line]:
    """Describe a problem in full, wrapping long lines."""
    title = join(format_problem_title(problem), "  ", strong(text.age(problem.since_s)))
    return [title, *_draw_fix(problem, width), *wrap(problem.so, width, theme.MUTED, "  effect ")]


def draw_problem_banner(data: ClusterData, key: str, width: int, height: int) -> list[Line]:
    """Keep a problem visible above the page that shows its cause."""
    if not key:
        return []
    problem = data.problems.get(key)
    if problem is None:
        return [join(" ", good("↺ Resolved: "), key.partition(": ")[2]), []]
    return [join(" ", line) for line in describe_problem(problem, width - 2)[:height]] + [[]]


def find_cause(data: ClusterData, problem: ProblemView) -> Route:
    """Return the page that shows the subject of a problem."""
    key = get_problem_key(problem)
    if isinstance(problem.remedy, SetNodeMode):  # Work is pending because this node is drained.
        return Route("node", problem.remedy.node, key)
    if problem.subject == "work" and problem.about.isdecimal():
        return Route("work-item", problem.about, key)
    if problem.subject == "node" and problem.about in data.nodes:
        return Route("node", problem.about, key)
    return Route("learning" if problem.subject == "config" else "health", problem=key)
