"""Lay out the text of `ringrift status`, either on one screen or in full."""

import math
import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace
from rich.cells import cell_len

from ringrift.base.format import plural
from ringrift.present import learning, progress, text
from ringrift.present.game_stats import format_game_stats
from ringrift.present.nodes import build_display_names, format_conditions, format_raft_role
from ringrift.present.problems import format_problem as format_full_problem
from ringrift.present.problems import format_tier
from ringrift.present.status_summary import (
    Topic,
    format_summary,
    list_topics,
    sort_nodes,
)
from ringrift.present.table import clip, format_table
from ringrift.present.work import estimate_remaining_s, format_short_progress, list_stages
from ringrift.wire.fixes import format_fix
from ringrift.wire.views import ProblemView, StatusView, WorkView

LABEL_WIDTH = 11
LINES_WITHOUT_FIX = 18
"""The height of a report with one problem, configuration and job, apart from the problem's fix."""
FIX_INDENT = " " * len("  cause   ")

Block = list[str]


@dataclass(slots=True)
class _Section:
    """A list whose first `shown` entries fit on the screen. `total` may exceed the entries."""

    noun: str
    header: Block
    entries: list[Block]
    total: int
    shown: int = 0

    def render(self) -> Block:
        lines = [line for entry in self.entries[: self.shown] for line in entry]
        return ["", *self.header, *lines] if lines else []


def format_screen(status: StatusView, columns: int, lines: int) -> list[str]:
    """Format the most important facts for a screen of this size, and state what was left out."""
    names = build_display_names(status)
    summary = [clip(format_summary(status), columns)]
    summary += (_fit_topic(topic, columns) for topic in list_topics(status, names))
    running = [item for item in status.work if item.state == "claimed"]
    problems = _Section("problem", [], [], len(status.problems or ()))
    sections = [
        problems,
        _split_table("config", _format_configs(status, columns), len(status.configs)),
        _split_table(
            "job",
            _format_running(running, names, columns),
            status.work_counts.get("claimed", len(running)),
        ),
    ]

    def render() -> Block:
        body = [line for section in sections for line in section.render()]
        return [*summary, *body, *_format_omissions(sections, columns)]

    def fits() -> bool:
        return count_screen_lines(render(), columns) <= lines

    problems.entries = [_fit_problem(each, columns, lines) for each in _sort_problems(status)]
    for section in sections:
        section.shown = len(section.entries)
    if not fits():
        fix_lines = lines - LINES_WITHOUT_FIX
        problems.entries = [
            _fit_problem(each, columns, fix_lines) for each in _sort_problems(status)
        ]
        _fill_sections(sections, fits)
    return render()


def format_full_report(status: StatusView, work: Iterable[WorkView]) -> list[str]:
    """Format the whole status without clipping. `work` must include every running item."""
    names = build_display_names(status)
    summary = [format_summary(status)]
    for topic in list_topics(status, names):
        facts = topic.facts[:1] if topic.label == "Nodes" else topic.facts  # Nodes have a table.
        summary.append(f"{topic.label:<{LABEL_WIDTH}}{' · '.join(facts)}")
    tables = (
        _format_configs(status, None),
        _format_champions(status),
        _format_learning(status),
        format_game_stats(config for config in status.configs if config.game_stats),
        _format_running([item for item in work if item.state == "claimed"], names, None),
        _format_nodes(status, names),
        _format_stages(status),
        _format_loops(status),
        _format_circuits(status),
    )
    blocks = [
        *map(format_full_problem, _sort_problems(status)),
        *(table for table in tables if len(table) > 1),
    ]
    return [*summary, *(line for block in blocks for line in ("", *block))]


def count_screen_lines(lines: Iterable[str], columns: int) -> int:
    """Count the lines that text occupies on a terminal that wraps long lines."""
    return sum(max(1, math.ceil(cell_len(line) / columns)) for line in lines)


def _fill_sections(sections: Sequence[_Section], fits: Callable[[], bool]) -> None:
    """Add one entry to each section in turn, for as long as the report fits."""
    for section in sections:
        section.shown = 0
    growing = list(sections)
    while growing:
        section = growing.pop(0)
        section.shown += 1
        if section.shown <= len(section.entries) and fits():
            growing.append(section)
        else:
            section.shown -= 1


def _split_table(noun: str, table: Block, total: int) -> _Section:
    return _Section(noun, table[:1], [[row] for row in table[1:]], total)


def _format_omissions(sections: Sequence[_Section], columns: int) -> Block:
    omitted = [
        plural(section.total - section.shown, section.noun)
        for section in sections
        if section.total > section.shown
    ]
    if not omitted:
        return []
    return textwrap.wrap(f"Not shown: {', '.join(omitted)}. Use --all for everything.", columns)


def _fit_topic(topic: Topic, columns: int) -> str:
    """Format as many facts as fit on one line, followed by the number of the others."""
    line = ""
    rest = ""
    for shown in range(min(len(topic.facts), columns), 0, -1):
        line = f"{topic.label:<{LABEL_WIDTH}}{' · '.join(topic.facts[:shown])}"
        rest = f" · {len(topic.facts) - shown} more" if shown < len(topic.facts) else ""
        if cell_len(line + rest) <= columns:
            break
    return clip(line, columns - len(rest)) + rest


def _sort_problems(status: StatusView) -> list[ProblemView]:
    return sorted(status.problems or (), key=lambda problem: problem.severity != "problem")


def _fit_problem(problem: ProblemView, columns: int, fix_lines: int) -> Block:
    """Format a problem's title and cause, and as many steps of its fix as fit in `fix_lines`."""
    title, cause = format_full_problem(problem)[:2]
    fix: Block = []
    for steps in range(len(problem.fix), -1, -1):
        if steps == len(problem.fix):
            fix = _wrap_fix(problem, columns)
        else:
            fix = _wrap_fix(replace(problem, fix=problem.fix[:steps]), columns)
            omitted = plural(len(problem.fix) - steps, "more step" if steps else "step")
            fix.append(f"… {omitted} in `ringrift health`")
        if count_screen_lines((FIX_INDENT + line for line in fix), columns) <= fix_lines:
            break
    labeled = [f"  {'' if number else 'fix':<8}{line}" for number, line in enumerate(fix)]
    return [clip(title, columns), clip(cause, columns), *labeled]


def _wrap_fix(problem: ProblemView, columns: int) -> Block:
    """Wrap a fix's instructions. Commands stay whole so that they can be pasted."""
    commands = {step.shell for step in problem.fix}
    lines: Block = []
    for line in format_fix(problem):
        is_command = line.strip() in commands
        lines += [line] if is_command else textwrap.wrap(line, columns - len(FIX_INDENT))
    return lines


def _format_configs(status: StatusView, width: int | None) -> Block:
    configs = sorted(status.configs, key=lambda config: (not config.is_scheduled, -config.games))
    return format_table(
        ("CONFIG", "LEARNING", "SERVED", "GAMES/H", "NEXT"),
        (
            (
                config.name,
                progress.format_learning_cell(config),
                progress.format_served(config),
                text.hourly(config.games_per_s),
                progress.format_next_step(config),
            )
            for config in configs
        ),
        right=("GAMES/H",),
        width=width,
    )


def _format_champions(status: StatusView) -> Block:
    return format_table(
        ("CONFIG", "GAMES", "GEN", "CHAMPION", "ELO ±95%"),
        (
            (
                config.name,
                text.count(config.games),
                str(config.generation),
                text.player(config.champion),
                text.elo(config.champion_rating),
            )
            for config in status.configs
        ),
        right=("GAMES", "GEN"),
    )


def _format_learning(status: StatusView) -> Block:
    return format_table(
        ("CONFIG", "TREND", "ELO PER DOUBLING", "NEXT DOUBLING", "VS BUILT-IN"),
        (
            (
                config.name,
                learning.format_learning(config),
                learning.format_gain(learning.get_current_gain(config)),
                learning.describe_doubling(status, config) or text.UNKNOWN,
                learning.format_gain(learning.get_builtin_lead(config)),
            )
            for config in status.configs
            if config.learning is not None
        ),
    )


def _format_running(items: list[WorkView], names: Mapping[str, str], width: int | None) -> Block:
    # Training and evaluation come first, because self-play jobs are many and alike.
    items = sorted(items, key=lambda item: (item.kind == "selfplay", item.id))
    return format_table(
        ("JOB", "KIND", "CONFIG", "NODE", "PROGRESS", "ETA"),
        (
            (
                f"#{item.id}",
                item.kind,
                item.config,
                names.get(item.node or "", item.node or text.UNKNOWN),
                format_short_progress(item),
                text.age(estimate_remaining_s(item.progress)),
            )
            for item in items
        ),
        right=("ETA",),
        width=width,
    )


def _format_nodes(status: StatusView, names: Mapping[str, str]) -> Block:
    return format_table(
        ("NODE", "RAFT", "SLOTS", "GAMES/H", "CPU", "MEMORY", "DISK FREE", "VERSION", "STATUS"),
        (
            (
                names[node.id],
                format_raft_role(status, node),
                f"{text.count(node.slots_busy)}/{text.count(node.slots)}",
                text.hourly(node.games_per_s),
                text.percent(node.cpu_percent),
                text.percent(node.memory_percent),
                text.size(node.disk_free_bytes),
                node.version or text.UNKNOWN,
                format_conditions(status, node) or "healthy",
            )
            for node in sort_nodes(status)
        ),
        right=("SLOTS", "GAMES/H", "CPU", "MEMORY", "DISK FREE"),
    )


def _format_stages(status: StatusView) -> Block:
    return format_table(
        ("STAGE", "STATE", "LAST DONE", "DETAILS"),
        (
            (name, stage.state, text.age(stage.last_done_age_s), stage.reason)
            for name, stage in list_stages(status)
        ),
        right=("LAST DONE",),
    )


def _format_loops(status: StatusView) -> Block:
    health = {False: "unhealthy", None: "unknown", True: "healthy"}
    return format_table(
        ("BACKGROUND LOOP", "STATE", "HEALTH", "FAILURES", "DETAILS"),
        (
            (loop.label, loop.state, health[loop.healthy], text.count(loop.failures), loop.reason)
            for loop in sorted(status.loops, key=lambda loop: list(health).index(loop.healthy))
        ),
        right=("FAILURES",),
    )


def _format_circuits(status: StatusView) -> Block:
    return format_table(
        ("CIRCUIT BREAKER", "STATE", "FAILURES", "TIER", "ERROR"),
        (
            (
                circuit.name,
                circuit.state,
                text.count(circuit.failures),
                format_tier(circuit),
                circuit.reason,
            )
            for circuit in status.circuits or ()
            if circuit.state != "closed"
        ),
        right=("FAILURES",),
    )
