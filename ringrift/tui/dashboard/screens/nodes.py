"""The Nodes screen: every node's state and load, or all members with their roles."""

from collections.abc import Callable
from typing import Final

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.present.fleet import describe_cost, format_price, has_hosting, is_upgrading
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page, toggle_alternate
from ringrift.tui.dashboard.panels import nodes
from ringrift.tui.dashboard.panels.logs import draw_log_tail
from ringrift.tui.dashboard.panels.problems import format_problem_title
from ringrift.tui.dashboard.panels.series import HOUR_S, Window, choose_window
from ringrift.tui.dashboard.panels.work import list_running_jobs
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import LEVELS, Samples, draw_area, draw_sparkline, pick
from ringrift.tui.draw.lines import (
    Content,
    Line,
    Span,
    beside,
    dim,
    join,
    measure,
    panel,
    rule,
    separate,
    split_width,
    stack,
    strong,
)
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.views import MemberView, NodeView

MAX_GPUS_LISTED: Final = 4
MAX_JOBS_LISTED: Final = 6
TITLE_WIDTH: Final = 16
"""The part of the table's top rule that the title and its margins need."""


def draw(frame: Frame) -> list[Line]:
    data = frame.data
    if frame.state.alternate:
        return frame.draw(frame.arrange(_build_member_table(data)), frame.width, frame.height)
    window = choose_window(frame, HOUR_S)
    view = frame.arrange(_build_node_table(data, window, frame.width))
    banner = nodes.draw_upgrade(data, frame.width)
    room = frame.height - 3 - frame.gap - (len(banner) + frame.gap if banner else 0)
    table = stack(banner, frame.draw(view, frame.width, room), gap=frame.gap)
    if view.current is None or frame.plain:
        return table
    height = frame.height - len(table) - frame.gap
    return stack(table, _draw_preview(frame, view.current, window, height), gap=frame.gap)


def _get_disk_percent(node: NodeView) -> float | None:
    if node.disk_free_bytes is None or not node.disk_bytes:
        return None
    return 100 * (1 - node.disk_free_bytes / node.disk_bytes)


def _format_gpu_load(node: NodeView) -> Span:
    busy = node.gpus_busy_percent
    if len(busy) > MAX_GPUS_LISTED:
        return Span("".join(pick(LEVELS, percent / 100) for percent in busy), theme.GOOD)
    return nodes.format_optional(" ".join(f"{percent:.0f}" for percent in busy) or text.UNKNOWN)


def _get_gpu_memory(node: NodeView) -> tuple[int, int] | None:
    known = [gpu for gpu in node.cards if gpu.memory_used_bytes is not None and gpu.memory_bytes]
    used = sum(gpu.memory_used_bytes or 0 for gpu in known)
    return (used, sum(gpu.memory_bytes or 0 for gpu in known)) if known else None


def _format_gpu_memory(node: NodeView) -> Span:
    memory = _get_gpu_memory(node)
    if memory is None:
        return dim(text.UNKNOWN)
    return Span(f"{memory[0] / 1e9:.0f}/{memory[1] / 1e9:.0f}")


def _number_column(
    title: str, value: Callable[[NodeView], float | None], drop: int, unit: str = ""
) -> Column[NodeView]:
    def format_cell(node: NodeView) -> Span:
        number = value(node)
        return dim(text.UNKNOWN) if number is None else Span(f"{number:,.0f}{unit}")

    return Column(title, format_cell, value, right=True, drop=drop)


def _summarize_nodes(data: ClusterData, width: int) -> Line:
    """Total the nodes, their cost and, if it fits beside the title, their capacity."""
    brief = separate([dim(plural(len(data.nodes), "node")), describe_cost(data.status)])
    full = separate([brief, nodes.summarize_capacity(data)])
    return full if measure(full) <= width - TITLE_WIDTH else brief


def _build_node_table(data: ClusterData, window: Window, width: int) -> Table[NodeView]:
    def format_jobs(node: NodeView) -> Line:
        return join(text.count(node.items), dim(f"/{node.slots}" if node.slots else ""))

    gpu_columns: list[Column[NodeView]] = [
        Column("GPU %", _format_gpu_load, nodes.get_gpu_percent, right=True, drop=1),
        Column(
            "GPU GB", _format_gpu_memory, lambda n: (_get_gpu_memory(n) or [None])[0], True, drop=6
        ),
    ]
    hosting_columns: list[Column[NodeView]] = [
        Column("PROVIDER", lambda node: dim(node.provider or text.UNKNOWN), drop=5),
        Column(
            "COST/H",
            lambda node: nodes.format_optional(format_price(node.cost_per_hour)),
            lambda node: node.cost_per_hour,
            right=True,
            drop=2,
        ),
    ]
    return Table(
        name="nodes",
        title="NODES",
        columns=[
            Column("NODE", lambda node: nodes.format_node_name(data, node)),
            Column("", lambda node: nodes.format_voter_symbol(data, node.id)),
            Column("STATE", lambda node: nodes.format_node_state(data, node)),
            Column(
                window.label("LOAD"),
                lambda node: draw_sparkline(window.get_load(node.id), 12, 1),
                nodes.get_load_percent,
                drop=2,
            ),
            _number_column("CPU %", lambda node: node.cpu_percent, 3),
            *(gpu_columns if any(node.cards for node in data.status.nodes) else ()),
            _number_column("MEM %", lambda node: node.memory_percent, 4),
            _number_column("DISK %", _get_disk_percent, 5),
            Column("JOBS", format_jobs, lambda node: node.items, right=True),
            Column(
                "GAMES/H",
                lambda node: nodes.format_optional(text.hourly(node.games_per_s)),
                lambda node: node.games_per_s,
                right=True,
            ),
            *(hosting_columns if has_hosting(data.status) else ()),
            _number_column("RTT", lambda node: node.rtt_ms, 8, " ms"),
            Column(
                "UP",
                lambda node: dim(text.about(node.age_s if node.alive else None)),
                lambda node: node.age_s if node.alive else None,
                right=True,
                drop=7,
            ),
            Column(
                "VERSION",
                lambda node: nodes.format_build(data, node),
                drop=1 if is_upgrading(data.status) else 9,
            ),
            Column("HARDWARE", lambda node: dim(nodes.describe_hardware(node)), drop=10),
        ],
        rows=nodes.sort_nodes(data),
        key=lambda node: node.id,
        note=_summarize_nodes(data, width),
        subjects=nodes.list_node_subjects,
        search=lambda node: " ".join(
            (
                node.id,
                node.name,
                nodes.format_node_state(data, node).text,
                nodes.describe_hardware(node),
                nodes.describe_role(data, node),
                node.provider or "",
            )
        ),
        is_fault=lambda node: nodes.has_fault(data, node),
    )


def _describe_member_state(data: ClusterData, member: MemberView) -> Span:
    if member.revoked or member.left:
        return dim("✗ revoked" if member.revoked else "· left")
    node = data.nodes.get(member.id)
    return dim(text.UNKNOWN) if node is None else nodes.format_node_state(data, node)


def _build_member_table(data: ClusterData) -> Table[MemberView]:
    def list_subjects(member: MemberView) -> dict[str, str]:
        node = data.nodes.get(member.id)
        return {"member": member.id} if node is None else nodes.list_node_subjects(node)

    members = data.status.members
    return Table(
        name="members",
        title="MEMBERS",
        columns=[
            Column("MEMBER", lambda m: (dim if m.revoked else strong)(data.get_name(m.id))),
            Column("", lambda member: nodes.format_voter_symbol(data, member.id)),
            Column("ROLE", lambda member: member.role),
            Column("STATE", lambda member: _describe_member_state(data, member)),
            Column("VERSION", lambda member: dim(member.version or text.UNKNOWN), drop=1),
            Column("ID", lambda member: dim(member.id), drop=2),
            Column("ADDRESSES", lambda member: dim(" ".join(member.addresses)), flex=20),
        ],
        rows=sorted(members, key=lambda m: (m.revoked or m.left, not m.machine, m.name, m.id)),
        key=lambda member: member.id,
        note=join(dim(f"{plural(len(members), 'member')} · "), nodes.describe_quorum(data)),
        subjects=list_subjects,
    )


def _draw_preview(frame: Frame, node: NodeView, window: Window, height: int) -> list[Line]:
    """Draw as much about the selected node as fits below the table."""
    data, width = frame.data, frame.width
    facts = separate([dim(nodes.describe_hardware(node)), dim(nodes.describe_role(data, node))])
    lines = [rule(data.get_name(node.id), width, facts)]
    if hosting := nodes.describe_hosting(data, node):
        lines.append(join(" ", dim(hosting)))
    if (problem := data.worst_problems.get(node.id)) is not None:
        lines.append(join(" ", format_problem_title(problem), dim(": "), problem.because))
    if height >= 14:
        lines += _draw_load_charts(node, window, width, min(8, height // 4))
    jobs = [item for item in data.work.values() if item.state == "claimed" and item.node == node.id]
    jobs = jobs[: max(0, min(MAX_JOBS_LISTED, height - len(lines) - 1))]
    body: list[Content] = list(list_running_jobs(jobs, width - 1))
    if node.items > len(jobs):
        body.append(dim(f"+ {plural(node.items - len(jobs), 'running job')}"))
    if height < 14:
        lines += [join(" ", line) for line in body or [dim("No running jobs")]]
    else:
        lines = stack(lines, panel("RUNNING JOBS", body or [dim("None")], width))
    room = height - len(lines) - frame.gap
    log = draw_log_tail(frame, queries.query_log(node.id), "LOG", (width, room))
    return stack(lines, log, gap=frame.gap)


def _draw_load_charts(node: NodeView, window: Window, width: int, height: int) -> list[Line]:
    memory = f" · memory {text.percent(node.memory_percent)} of {text.size(node.memory_bytes)}"
    charts: list[tuple[Line, Samples]] = [
        (
            join(dim("CPU "), strong(text.percent(node.cpu_percent)), dim(memory)),
            window.select(lambda view: view.load.get(node.id)),
        )
    ]
    if node.cards:
        label = join(dim("GPU "), strong(text.percent(nodes.get_gpu_percent(node))))
        label += join(dim(" · memory "), _format_gpu_memory(node), dim(" GB"))
        charts.insert(0, (label, window.select(lambda view: view.gpu_load.get(node.id))))
    widths = split_width(width - 2, *[1] * len(charts))
    blocks = [
        ([label, *draw_area(values, columns, height, 1)], columns)
        for (label, values), columns in zip(charts, widths, strict=True)
    ]
    return [join(" ", line) for line in beside(*blocks)]


PAGE: Final = Page(
    "nodes",
    "Nodes",
    draw,
    actions=("drain", "undrain", "restart", "elect"),
    rare_actions=("voter", "non-voter", "revoke", "release", "reset", "reset-all"),
    keys=(toggle_alternate("m", "members"),),
)
