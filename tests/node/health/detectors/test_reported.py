"""A node's own problems show the same cause and fix on every node, and are not trusted."""

from dataclasses import replace as update

import msgspec
import pytest
from msgspec.structs import replace

from ringrift.node.health.problems import ProblemTracker, find_problems
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.health.scan import Scan
from ringrift.wire import reports as r
from ringrift.wire.peer import SoftState
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView
from tests.support.node.health.observations import cluster, observed, report_failure

NO_GPU = kinds.GPU_MISSING.build("no NVIDIA GPU detected")
SICK_HOST = {"x": SoftState(sick_loops=("host",))}
PROMOTE = FixStep("Promote it", ("operator", "role", "x", "voter"), voter=True)


def detect(received: ReceivedReport | None, node: str = "x", **fields) -> list[ProblemView]:
    """Return the problems in a cluster whose voters are n, a and b, given a report from `node`."""
    seen = observed(reports={node: received} if received else {}, **fields)
    return list(find_problems(Scan(cluster("a", "b").state, seen)))


def receive(*problems: ProblemView) -> ReceivedReport:
    """Decode a report whose sender did not sanitize it."""
    body = r.encode_report(r.NodeReport(boot=1, at_ms=0, problems=problems))
    return ReceivedReport(r.decode_report(body, r.NodeReport))


@pytest.mark.extended
@pytest.mark.parametrize(
    "kind", [it for it in kinds.KINDS.values() if it.local], ids=lambda it: it.code
)
def test_problem_is_identical_on_every_node_under_every_leader(kind) -> None:
    received = report_failure("host", kind.build("the cause " * 50, name="Host"))
    (own,) = detect(received, me="x") if not kind.hides_others else detect(received)
    assert (own.kind, own.about, own.because) == (kind.code, "x", "the cause " * 50)
    for me, leader in (("n", "n"), ("a", "n"), ("n", "b")):
        assert detect(received, me=me, leader=leader) == [own]


def test_restart_needs_no_login_on_the_node() -> None:
    (problem,) = detect(report_failure("host", NO_GPU))
    assert (problem.fix[-1].command, problem.fix[-1].node) == (("restart", "x"), None)


def test_crashed_loop_gets_a_repair_for_its_error() -> None:
    (problem,) = detect(report_failure("history", "OSError: No space left on device"))
    assert (problem.kind, problem.loops) == ("loop_fails", ("history",))
    assert "disk space" in problem.fix[0].text
    assert problem.fix[1].command == ("circuits", "reset", "x")


def test_late_report_keeps_its_cause_while_gossip_confirms_it() -> None:
    stale = report_failure("host", NO_GPU, is_stale=True)
    assert [it.kind for it in detect(stale, soft=SICK_HOST)] == ["gpu_missing"]
    assert detect(stale, soft={"x": SoftState(sick_loops=())}) == []


def test_cause_is_unknown_on_an_earlier_release_or_boot() -> None:
    current = report_failure("host", NO_GPU)
    older = update(current, report=replace(current.report, problems=None))
    earlier_boot = report_failure("host", NO_GPU, boot=0, is_stale=True)
    for received in (None, older, earlier_boot):
        (problem,) = detect(received, soft=SICK_HOST)
        assert problem.kind == "loop_fails" and problem.because.startswith("unknown")
        assert (problem.fix[0].command, problem.fix[0].node) == (("health",), "x")


def test_changing_text_does_not_restart_a_problem() -> None:
    tracker = ProblemTracker()
    state = cluster("a", "b").state
    for now in (0.0, 10.0, 20.0):
        reports = {"x": report_failure("host", replace(NO_GPU, what=f"title {now}"))}
        found = tracker.update(state, observed(reports=reports), now)
    assert [(it.kind, it.since_s) for it in found] == [("gpu_missing", 20.0)]


def test_text_is_bounded_redacted_and_inert() -> None:
    text = "\x1b[2Jtoken rr1.abcdefgh\x07ijklmnopqrstuv\n" + "x" * 9_000
    step = FixStep(text, shell="untrusted", host=text)
    sent = ProblemView("new_kind", "warning", text, text, text, fix=(step,) * 9)
    (problem,) = detect(receive(sent))
    shown = [problem.what, problem.because, problem.so, *(it.text for it in problem.fix)]
    assert all(it.isprintable() and "rr1." not in it and "[REDACTED]" in it for it in shown)
    assert max(map(len, shown)) == r.MAX_PROBLEM_CHARS and len(problem.fix) == r.MAX_FIX_STEPS
    assert (problem.kind, problem.fix[0].shell) == ("new_kind", "")


def test_path_that_is_not_utf8_can_be_reported() -> None:
    problem = kinds.FILE_UNUSABLE.build("/data/\udcff is not readable")
    assert "/data/?" in r.encode_report(r.sanitize_problem(problem)).decode(errors="replace")


def test_node_cannot_report_problems_of_other_nodes_or_the_cluster() -> None:
    about_others = (kinds.QUORUM_LOST.build(""), kinds.NODE_AWAY.build("", "a"))
    (problem,) = detect(receive(*about_others, replace(NO_GPU, about="a", key="a")))
    assert (problem.about, problem.key) == ("x", "")


@pytest.mark.parametrize(("node", "expected"), [("x", ()), ("a", PROMOTE.command)])
def test_only_a_voter_may_suggest_any_command(node: str, expected: tuple[str, ...]) -> None:
    (problem,) = detect(receive(kinds.LOG_LOST.build("", fix=[PROMOTE])), node)
    assert problem.fix[0].command == expected


def test_earlier_release_decodes_the_report() -> None:
    fields = [(it.name, it.type, it.default) for it in msgspec.structs.fields(r.NodeReport)[:3]]
    earlier = msgspec.defstruct("NodeReport", fields, bases=r.NodeReport.__bases__, frozen=True)
    assert (
        r.decode_report(r.encode_report(report_failure("host", NO_GPU).report), earlier).boot == 1
    )


@pytest.mark.parametrize(
    ("offsets", "blamed"),
    [
        ({"n": 0, "x": 7200}, "x"),
        ({"n": 0, "x": -90}, "x"),
        ({"n": 90, "a": 0, "b": 1, "x": 0}, "n"),
    ],
)
def test_every_node_blames_the_same_clock(offsets: dict[str, float], blamed: str) -> None:
    state = cluster("a", "b").state
    found = set()
    for me in offsets:
        reports = {
            node: update(receive(), clock_offset_s=offset - offsets[me])
            for node, offset in offsets.items()
        }
        found.add(tuple(find_problems(Scan(state, observed(me=me, reports=reports)))))
    ((problem,),) = found
    assert (problem.kind, problem.about) == ("clock_skew", blamed)
