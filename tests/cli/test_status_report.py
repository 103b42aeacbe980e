"""`ringrift status` fits one screen and accounts for everything that it leaves out."""

import random
import re

import pytest

from ringrift.present.status_report import count_screen_lines, format_full_report, format_screen
from ringrift.present.table import format_table
from ringrift.wire.views import FixStep, StatusView, WaitCountView, WaitReasonView
from tests.support import dashboard
from tests.support.dashboard import change

LONG_COMMAND = "ringrift work retry 57 --url https://gpu-1:8775 --data /home/operator/" + "x" * 30


def build_status(nodes: int, configs: int, problems: int, jobs: int) -> StatusView:
    machines = tuple(
        change(dashboard.NODE, id=f"n{n}-abc", name=f"gpu-{n}-{'x' * (n % 40)}", alive=n % 9 != 8)
        for n in range(nodes)
    )
    fix = (FixStep(text="", command=("work", "retry", "57"), shell=LONG_COMMAND),)
    running = tuple(change(dashboard.WORK[0], id=n, node=machines[-1].id) for n in range(jobs))
    reasons = [WaitReasonView(code=str(n), text=f"reason {n}", blocked=n == 7) for n in range(8)]
    return change(
        dashboard.STATUS,
        nodes=machines,
        members=(),
        voters=tuple(node.id for node in machines[:3]),
        leader_id=machines[0].id,
        configs=tuple(change(dashboard.LEARNS, name=f"config{n}_2p") for n in range(configs)),
        problems=tuple(
            change(
                dashboard.PROBLEMS[0],
                what=f"fault {n};",
                because="a long cause " * 20,
                severity="problem" if n == problems - 1 else "warning",
                fix=fix,
            )
            for n in range(problems)
        ),
        work=running[:100],
        work_counts={"claimed": jobs, "pending": 80},
        wait_reasons=tuple(WaitCountView(reason=reason, count=10) for reason in reasons),
    )


def count_omitted(report: str, noun: str) -> int:
    match = re.search(rf"Not shown:.*?([\d,]+) {noun}", report)
    return 0 if match is None else int(match[1].replace(",", ""))


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(30))
def test_report_fits_and_counts_what_it_omits(seed: int) -> None:
    rng = random.Random(seed)
    nodes, configs = rng.choice((1, 5, 200)), rng.choice((0, 1, 12))
    problems, jobs = rng.choice((0, 1, 2, 60)), rng.choice((0, 3, 1500))
    columns, height = rng.choice(((80, 23), (60, 23), (120, 39)))
    lines = format_screen(build_status(nodes, configs, problems, jobs), columns, height)
    report = "\n".join(lines)
    assert count_screen_lines(lines, columns) <= height
    assert all(len(line) <= columns or line.endswith(LONG_COMMAND) for line in lines)
    for noun, pattern, total in (
        ("problem", r"^[▲△] fault", problems),
        ("config", r"^config\d", configs),
        ("job", r"^#\d", jobs),
    ):
        shown = len(re.findall(pattern, report, re.MULTILINE))
        assert shown + count_omitted(report, noun) == total
        assert shown or not total


def test_crowded_screen_shows_the_worst_facts_first() -> None:
    report = "\n".join(format_screen(build_status(200, 12, 60, 1500), 80, 23))
    assert "▲ fault 59;" in report and LONG_COMMAND in report
    assert re.search(r"^Pending +10 blocked: reason 7 .* \d more$", report, re.MULTILINE)
    assert re.search(r"^Nodes +178/200 up · 22 unreachable .* \d+ more$", report, re.MULTILINE)


@pytest.mark.parametrize(("jobs", "steps_shown"), [(0, 4), (100, 2)])
def test_long_fix_is_shortened_only_on_a_crowded_screen(jobs: int, steps_shown: int) -> None:
    status = build_status(1, 1, 1, jobs)
    [problem] = status.problems or ()
    status = change(status, problems=(change(problem, fix=problem.fix * 4),))
    report = "\n".join(format_screen(status, 80, 23))
    assert report.count(LONG_COMMAND) == steps_shown
    assert ("2 more steps" in report) == (steps_shown == 2)


def test_full_report_omits_nothing() -> None:
    status = build_status(200, 12, 60, 100)
    report = "\n".join(format_full_report(status, status.work))
    names = [each.name for each in (*status.nodes, *status.configs, *status.loops)]
    assert all(name in report for name in names)
    assert all(problem.what in report for problem in status.problems or ())
    assert "#99" in report and "reason 6" in report and "…" not in report


def test_lost_quorum_and_unknown_speed_are_not_shown_as_normal() -> None:
    status = change(dashboard.STATUS, voter_quorum_ok=False, configs=(dashboard.NEW,))
    report = "\n".join(format_screen(status, 80, 23))
    assert "no leader" in report and "– games/h" in report


def test_table_aligns_wide_characters_and_removes_control_codes() -> None:
    lines = format_table(("A", "N"), [("日本", "1"), ("\x1b[2Jx", "22")], right=("N",))
    assert lines == ["A      N", "日本   1", "x     22"]
