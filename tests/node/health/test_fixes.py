"""Every suggested command is accepted by the CLI and addresses the right node."""

import ast
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

import ringrift
from ringrift.cli.main import build_parser
from ringrift.cluster.state.members import Reach
from ringrift.present.problems import format_problem
from ringrift.wire.fixes import RemoteAccess, resolve_fixes, summarize_fix
from ringrift.wire.join import Place
from ringrift.wire.problems.kinds import BACKUP_FAILED
from ringrift.wire.views import FixStep, ProblemView
from tests.support.node.health.monitor import Monitor, data_of
from tests.support.node.health.observations import report_failure

REMOTE = RemoteAccess("https://x.example:8775", "/home/me/my credentials")


def steps_in(source: str) -> Iterator[FixStep]:
    """Yield each command that a module suggests, with "7" for every computed argument."""
    nodes = list(ast.walk(ast.parse(source)))
    variables = {ast.unparse(it.targets[0]): it.value for it in nodes if isinstance(it, ast.Assign)}
    calls = [node for node in nodes if isinstance(node, ast.Call)]
    for call in calls:
        keywords = {keyword.arg: keyword.value for keyword in call.keywords}
        command = keywords.get("command") or next(iter(call.args[1:]), None)
        if ast.unparse(call.func) != "FixStep" or command is None:
            continue
        words = getattr(variables.get(ast.unparse(command), command), "elts", None)
        if words is None:
            continue  # The command is only known at run time.
        if words and isinstance(words[0], ast.Starred):
            words = [*variables[ast.unparse(words[0].value)].elts, *words[1:]]
        command = tuple(word.value if isinstance(word, ast.Constant) else "7" for word in words)
        # A step that a background loop suggests is directed at its node when it is shown.
        is_directed = "node" in keywords or command[:2] == ("operator", "authority")
        yield FixStep(text="", command=command, node="a" if is_directed else None)


@pytest.mark.extended
@pytest.mark.parametrize("remote", [None, REMOTE])
def test_every_suggested_command_parses(remote: RemoteAccess | None) -> None:
    sources = (path.read_text("utf-8") for path in Path(ringrift.__file__).parent.rglob("*.py"))
    steps = {step for source in sources if "FixStep(" in source for step in steps_in(source)}
    assert len(steps) > 25
    problem = ProblemView(kind="any", severity="warning", what="", because="", fix=tuple(steps))
    status, app = replace(Monitor().run(), problems=(problem,)), build_parser()
    for step in resolve_fixes(status, remote).problems[0].fix:
        arguments = shlex.split(step.shell)[1:]
        app.parse_args(arguments, exit_on_error=False)
        expected = remote.data if remote and not step.node else data_of(step.node or "n")
        assert arguments[arguments.index("--data") + 1] == expected


def test_lost_voter_is_demoted_before_it_is_revoked_through_a_voter() -> None:
    monitor = Monitor("x")
    monitor.describe("n", reach=Reach(addresses=(Place("n.example", 8775),)))
    status = monitor.run(dead="a")
    steps = status.problems[0].fix
    assert [(step.host, shlex.split(step.shell)[1:]) for step in steps] == [
        ("a", ["node", "--data", data_of("a"), "--port-offset", "100"]),
        ("n", ["operator", "role", "a", "node", "--data", data_of("n")]),
        ("n", ["operator", "revoke", "a", "--data", data_of("n")]),
    ]
    printed = "\n".join(line for problem in status.problems for line in format_problem(problem))
    assert all(step.shell in printed for step in steps)
    revoke = resolve_fixes(status, REMOTE).problems[0].fix[-1]
    assert not revoke.host and "--url https://n.example:8775" in revoke.shell


@pytest.mark.parametrize("leader", ["n", None])
def test_problem_uses_the_cause_and_fix_reported_by_the_failing_loop(leader: str | None) -> None:
    failure = BACKUP_FAILED.build("not mounted", fix=[FixStep("", ("backup", "now"))])
    status = Monitor().run(20, reports={"n": report_failure("backup", failure)}, leader_id=leader)
    (problem,) = (each for each in status.problems if each.kind != "no_leader")
    assert (problem.kind, problem.because) == ("backup_failed", "not mounted")
    assert shlex.split(summarize_fix(problem)) == [
        "ringrift",
        "backup",
        "now",
        "--data",
        data_of("n"),
    ]
