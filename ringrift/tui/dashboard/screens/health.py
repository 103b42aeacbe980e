"""The Health screen: scores, problems, circuit breakers, background loops, voters and backups."""

from collections.abc import Callable
from typing import Any, Final

from ringrift.base.format import plural
from ringrift.base.quorum import count_quorum
from ringrift.present import text
from ringrift.present.nodes import count_up, is_up
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page
from ringrift.tui.dashboard.panels import nodes
from ringrift.tui.dashboard.panels.circuits import (
    NodeCircuit,
    NodeLoop,
    build_circuit_table,
    build_loop_table,
)
from ringrift.tui.dashboard.panels.problems import build_problem_table, draw_problems
from ringrift.tui.dashboard.panels.series import choose_window
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import Samples, draw_bar, draw_sparkline
from ringrift.tui.draw.lines import (
    Content,
    Line,
    Span,
    align,
    bad,
    beside,
    dim,
    good,
    join,
    panel,
    split_width,
    stack,
    strong,
    warn,
)
from ringrift.tui.draw.table import TableView
from ringrift.wire.views import DayView, HealthView, ScoreComponentView

_SCORE_RAMP: Final = (*[theme.RED] * 10, *[theme.AMBER] * 7, *[theme.GOOD] * 3)
_COMPONENT_LABELS: Final = {"coordinator": "leader", "daemons": "loops"}


def draw(frame: Frame) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    status = data.status
    left, right = split_width(width, 1, 1)
    cluster = _draw_score(
        frame, "CLUSTER HEALTH", status.health, left if frame.is_wide else width, lambda v: v.health
    )
    if frame.is_wide:
        title = f"RESILIENCE OF {data.get_name(status.node_id)}"
        local = _draw_score(frame, title, status.resilience, right, lambda view: view.resilience)
        cluster = beside((cluster, left), (local, right))
    cluster = [] if frame.route.problem and not frame.is_tall else cluster
    bottom = beside((_draw_voters(data, left), left), (_draw_data_safety(data, right), right))
    views: list[TableView[Any]] = [_arrange_circuits(frame), _arrange_loops(frame)]
    room = frame.height - len(cluster) - len(bottom) - 2 * gap
    problems: list[Line] = []
    if data.problems and not frame.route.problem and (frame.is_tall or len(bottom) <= 4):
        limit = room // 2 if frame.is_tall else 4
        problems = draw_problems(frame, frame.arrange(build_problem_table(data)), limit)
        room -= len(problems) + gap
    lines = stack(cluster, frame.draw_stacked(views, width, room), problems, bottom, gap=gap)
    return stack(lines, _draw_resolved(frame, frame.height - len(lines) - gap), gap=gap)


def _draw_score(
    frame: Frame,
    title: str,
    view: HealthView | None,
    width: int,
    series: Callable[[DayView], Samples],
) -> list[Line]:
    if view is None:
        return panel(title, [dim("This node's version does not report it.")], width)
    rows = [_format_component(part, 10 if width < 70 else 16) for part in view.parts]
    lines = align(rows)
    if frame.is_tall:
        window = choose_window(frame)
        history = draw_sparkline(window.select(series), width - 13, 1, _SCORE_RAMP)
        lines.append(join(dim(f"{text.about(window.duration_s):<10}"), history))
    score = (strong if view.level == "HEALTHY" else warn)(text.health(view))
    cap = warn(", capped by a problem" if view.is_capped else "")
    return panel(title, lines, width, join(score, dim(" of 100"), cap))


def _format_component(part: ScoreComponentView, bar_width: int) -> list[Content]:
    name, weight = _COMPONENT_LABELS.get(part.name, part.name), round(100 * part.weight)
    if part.value is None:
        return [name, "", dim(f" {text.UNKNOWN}/{weight}"), dim(part.reason)]
    color = theme.GOOD if part.value >= 0.9 else theme.AMBER if part.value >= 0.5 else theme.RED
    points = join(strong(f"{weight * part.value:2.0f}"), dim(f"/{weight}"))
    reason = Span(part.reason, theme.PLAIN if color == theme.GOOD else f"bold {color}")
    return [name, draw_bar(part.value, bar_width, color), points, reason]


def _arrange_circuits(frame: Frame) -> TableView[NodeCircuit]:
    status = frame.data.status
    peers = [node for node in status.nodes if node.id != status.node_id]
    rows = [NodeCircuit(status.node_id, circuit) for circuit in status.circuits or ()]
    total = len(rows) + sum(node.circuit_count or 0 for node in peers)
    rows += [NodeCircuit(node.id, circuit) for node in peers for circuit in node.circuits or ()]
    unlisted = sum(max(0, (n.open_circuit_count or 0) - len(n.circuits or ())) for n in peers)
    table = build_circuit_table(frame.data, rows, total, show_node=True, unlisted=unlisted)
    return frame.arrange(table)


def _arrange_loops(frame: Frame) -> TableView[NodeLoop]:
    status = frame.data.status
    peers = [node for node in status.nodes if node.id != status.node_id]
    rows = [NodeLoop(status.node_id, loop) for loop in status.loops]
    total = len(rows) + sum(node.loop_count or 0 for node in peers)
    rows += [NodeLoop(node.id, loop) for node in peers for loop in node.failing_loops or ()]
    return frame.arrange(build_loop_table(frame.data, rows, total, show_node=True))


def _draw_voters(data: ClusterData, width: int) -> list[Line]:
    status = data.status
    rows: list[list[Content]] = []
    for voter in sorted(status.voters, key=lambda voter: voter != status.leader_id):
        node, note = data.nodes.get(voter), dim("")
        if node is not None and not is_up(node):
            note = nodes.format_node_state(data, node)
        elif voter == status.leader_id:
            note = dim(f"leader, term {status.term}")
        elif node is not None and node.rtt_ms is not None:
            note = dim(f"{node.rtt_ms:.0f} ms")
        rows.append([join(nodes.format_voter_symbol(data, voter), " ", data.get_name(voter)), note])
    lines, total = align(rows), len(status.voters)
    if total and total % 2 == 0:
        lines.append(join(dim(f"{total} voters tolerate no more failures than {total - 1}.")))
    if (lag := status.commit_index - status.applied_index) > 0:
        lines.append(join(dim(f"This replica is {lag:,} entries behind.")))
    summary = f"{count_up(status, voters=True)} of {total} up · quorum {count_quorum(total)}"
    return panel("VOTERS", lines, width, summary)


def _draw_data_safety(data: ClusterData, width: int) -> list[Line]:
    status = data.status
    replicas: Content = dim(text.UNKNOWN)
    if (view := status.replicas) is not None:
        if view.unavailable:
            replicas = bad(f"{view.unavailable:,} of {view.files:,} files unavailable")
        elif view.under_replicated:
            replicas = warn(
                f"{view.under_replicated:,} of {view.files:,} files below {view.wanted}"
            )
        elif not view.wanted:
            replicas = f"{plural(view.files, 'file')}, no active node"
        else:
            replicas = f"{plural(view.files, 'file')} × {view.wanted}"
    backup: Content = dim(text.UNKNOWN if status.backups is None else "not configured")
    if status.backups:
        ages = [each.age_s for each in status.backups if each.age_s is not None]
        backup = f"{text.about(min(ages))} ago" if ages else warn("none completed")
    rows: list[list[Content]] = [[dim("replicas"), replicas], [dim("backup"), backup]]
    signers = [node for node in status.nodes if node.signer]
    if signers:
        count = plural(len(signers), "signer")
        rows.append(
            [dim("certificates"), warn(count) if len(signers) == 1 < len(status.voters) else count]
        )
    return panel("DATA SAFETY", align(rows), width)


def _draw_resolved(frame: Frame, height: int) -> list[Line]:
    if height < 2:
        return []
    events = [e for e in frame.fetch(queries.NOTABLE) or () if e.name == "PROBLEM_ENDED"]
    rows: list[list[Content]] = [
        [
            join(good("↺ "), dim(text.recent_time(event.at, frame.data.status.at))),
            str(event.fields.get("what", event.text)),
            dim(f"lasted {text.age(float(event.fields.get('seconds') or 0))}"),
        ]
        for event in events[::-1][: height - 1]
    ]
    return panel("RECENTLY RESOLVED", align(rows) or [dim("None")], frame.width)


PAGE: Final = Page("health", "Health", draw, actions=("reset", "reset-all", "elect"))
