"""The detail page of one node: load, GPUs, jobs, background loops, peers, files and log."""

from typing import Final

from ringrift.present import text
from ringrift.present.work import estimate_remaining_s
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page
from ringrift.tui.dashboard.panels import nodes, work
from ringrift.tui.dashboard.panels.circuits import (
    NodeCircuit,
    NodeLoop,
    build_circuit_table,
    build_loop_table,
)
from ringrift.tui.dashboard.panels.logs import draw_log_tail
from ringrift.tui.dashboard.panels.series import HOUR_S, choose_window
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import Samples, draw_area
from ringrift.tui.draw.lines import (
    Content,
    Line,
    align,
    beside,
    dim,
    fit,
    good,
    join,
    panel,
    separate,
    split_width,
    spread,
    stack,
    strong,
    warn,
    wrap,
)
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.details import NodeDetailView
from ringrift.wire.views import NodeView, WorkView

LOAD_WINDOW_S: Final = 6 * HOUR_S
LABEL_WIDTH: Final = 11
MIN_LOG_LINES: Final = 5


def draw(frame: Frame) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    node = data.nodes.get(frame.route.argument)
    if node is None:
        return [join(" ", dim(f"{frame.route.argument} is no longer a node of this cluster."))]
    frame.subjects |= nodes.list_node_subjects(node)
    query = queries.query_node(node.id)
    detail = frame.fetch(query)
    title = join(
        dim(" Nodes › "),
        nodes.format_node_name(data, node),
        "  ",
        nodes.format_node_state(data, node),
    )
    uptime = f" · up {text.age(node.age_s)}" if node.alive else ""
    heading = [spread(title, dim(f"{nodes.describe_role(data, node)}{uptime} "), width)]
    if error := (detail.error if detail else data.errors.get(query, "")):
        heading += wrap(f"Some details are unavailable: {error}", width - 1, theme.DIM, " ")
    height = frame.height - len(heading) - gap - MIN_LOG_LINES - gap
    if frame.is_wide:
        left, right = split_width(width, 1, 1)
        facts = stack(_draw_gpus(node, left), _draw_facts(data, node, detail, left), gap=gap)
        load = _draw_load(frame, node, left, height - len(facts) - gap)
        activity = _draw_activity(frame, node, detail, right, height - 4 * gap)
        peers = _draw_peers(data, detail, right, height - len(activity) - gap)
        body = beside((stack(load, facts, gap=gap), left), (stack(activity, peers, gap=gap), right))
    else:
        facts = stack(_draw_gpus(node, width), _draw_facts(data, node, detail, width), gap=gap)
        activity = _draw_activity(frame, node, detail, width, max(7, height - len(facts)))
        body = stack(activity, facts, gap=gap)
    lines = stack(heading, body, gap=gap)
    size = width, frame.height - len(lines) - gap
    return stack(lines, draw_log_tail(frame, queries.query_log(node.id), "LOG", size), gap=gap)


def _draw_load(frame: Frame, node: NodeView, width: int, height: int) -> list[Line]:
    window = choose_window(frame, LOAD_WINDOW_S)
    series: list[tuple[str, float | None, Samples]] = [
        ("CPU", node.cpu_percent, window.select(lambda view: view.load.get(node.id)))
    ]
    if node.cards:
        gpu = window.select(lambda view: view.gpu_load.get(node.id))
        series.append(("GPU", nodes.get_gpu_percent(node), gpu))
    rows = max(1, min(10, (height - 1) // len(series)))
    body: list[Line] = []
    for name, percent, values in series:
        label = join(dim(f"{name} "), strong(f"{text.percent(percent):>5}"))
        area = draw_area(values, width - LABEL_WIDTH - 2, rows, 1)
        body += [join(fit("" if n else label, LABEL_WIDTH), line) for n, line in enumerate(area)]
    return panel(window.label("LOAD,"), body, width, nodes.describe_hardware(node))


def _draw_gpus(node: NodeView, width: int) -> list[Line]:
    rows: list[list[Content]] = [
        [
            str(index),
            strong(text.percent(gpu.busy_percent)),
            f"{text.size(gpu.memory_used_bytes)} of {text.size(gpu.memory_bytes)}",
            ", ".join(gpu.work)
            or dim(f"idle: {gpu.idle_reason}" if gpu.idle_reason else "no jobs"),
        ]
        for index, gpu in enumerate(node.cards)
    ]
    return panel("GPUS", align(rows), width, node.cards[0].name) if rows else []


def _draw_facts(
    data: ClusterData, node: NodeView, detail: NodeDetailView | None, width: int
) -> list[Line]:
    memory = f"{text.percent(node.memory_percent)} of {text.size(node.memory_bytes)}"
    disk = f"{text.size(node.disk_free_bytes)} free"
    rows: list[list[Content]] = [[dim("memory"), join(memory, dim(" · disk "), disk)]]
    if detail is not None and detail.files is not None:
        sole: Content = ""
        if detail.sole_files is not None and len(data.nodes) > 1:
            sole = (
                warn(f"{detail.sole_files:,} at risk")
                if detail.sole_files
                else good("all replicated")
            )
        files = f"{detail.files:,}, {text.size(detail.file_bytes)}"
        rows.append([dim("files"), separate([files, sole])])
    if hosting := nodes.describe_hosting(data, node):
        rows.append([dim("hosting"), hosting])
    if data.status.upgrade is not None:
        hold = dim("holds the state format" if node.format_held else "")
        rows.append([dim("build"), separate([nodes.format_build(data, node), hold])])
    if node.certificate_expires_s is not None:
        expiry = f"expires in {text.about(node.certificate_expires_s)}"
        rows.append([dim("certificate"), separate([expiry, dim("signer" if node.signer else "")])])
    if detail is not None and detail.profile is not None:
        changed = [f"{n}={value}" for n, value in (detail.settings or {}).items()]
        rows.append([dim("profile"), separate([detail.profile, dim(" ".join(changed))])])
    return panel("MACHINE", align(rows), width, node.id)


def _draw_activity(
    frame: Frame, node: NodeView, detail: NodeDetailView | None, width: int, height: int
) -> list[Line]:
    """Draw the node's jobs, circuit breakers and background loops."""
    data = frame.data
    circuits = (detail and detail.circuits) or node.circuits or ()
    loops = (detail and detail.loops) or node.failing_loops or ()
    known = tuple(i for i in data.work.values() if i.state == "claimed" and i.node == node.id)
    jobs = frame.arrange(_build_job_table(node, known if detail is None else detail.work))
    circuit_rows = [NodeCircuit(node.id, circuit) for circuit in circuits]
    loop_rows = [NodeLoop(node.id, loop) for loop in loops]
    views = [
        jobs,
        frame.arrange(build_circuit_table(data, circuit_rows, node.circuit_count, show_node=False)),
        frame.arrange(build_loop_table(data, loop_rows, node.loop_count, show_node=False)),
    ]
    return frame.draw_stacked(views, width, height)


def _build_job_table(node: NodeView, items: tuple[WorkView, ...]) -> Table[WorkView]:
    return Table(
        name="jobs",
        title="RUNNING JOBS",
        columns=[
            Column("ID", lambda item: dim(f"#{item.id}"), lambda item: item.id),
            Column("KIND", work.format_kind),
            Column("CONFIG", lambda item: strong(item.config)),
            Column(
                "PROGRESS", lambda item: work.format_work_state(item, 12), work.get_fraction_done
            ),
            Column("LEFT", work.format_short_status, lambda i: estimate_remaining_s(i.progress)),
            Column("STATUS", work.format_work_status, flex=24, drop=1),
        ],
        rows=items,
        key=lambda item: str(item.id),
        note=f"{text.count(node.slots_busy)} of {node.slots} slots" if node.slots else "",
        empty="Unknown" if node.items else "This node runs no jobs" if node.kinds == () else "None",
        subjects=lambda item: {"work": str(item.id)},
        headings=False,
    )


def _draw_peers(
    data: ClusterData, detail: NodeDetailView | None, width: int, height: int
) -> list[Line]:
    if detail is None or not detail.peers or height < 2:
        return []
    cells = [
        fit(
            join(
                fit(strong(data.get_name(peer.node)), 12),
                dim(" –" if peer.rtt_ms is None else f" {peer.rtt_ms:.0f} ms"),
            ),
            (width - 1) // 2,
        )
        for peer in detail.peers
    ]
    rows = [join(*cells[start : start + 2]) for start in range(0, len(cells), 2)]
    return panel("PEERS", rows, width, f"{len(cells)} connected · round trip", height)


PAGE: Final = Page(
    "node",
    "Node",
    draw,
    actions=("drain", "undrain", "restart", "reset", "cancel", "elect"),
    rare_actions=("release",),
    parent="nodes",
)
