"""`ringrift health` and `ringrift circuits`: how the cluster is, and what rests after failures."""

from typing import Annotated, get_args

from cyclopts import App, Parameter

from ringrift.cli.submit import NodeName, submit_action
from ringrift.cli.target import LOCAL_NODE, AsJson, Target, fail, flag, open_client, print_json
from ringrift.tui.health import details, unsettled
from ringrift.wire.actions import ResetCircuits
from ringrift.wire.views import HealthView

UNSUPPORTED_MESSAGE = "this node is of a version that does not say; upgrade it"


def health(
    *,
    explain: Annotated[bool, flag("Say what the scores are made of.")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Show the health score of the cluster, and each problem with its fix.

    Exits 1 if there is a problem, there is no leader or health is not known yet. Warnings exit 0.
    """
    with open_client(target) as client:
        status = client.status()
    if status.health is None or status.problems is None:
        fail(UNSUPPORTED_MESSAGE, 1)
    condition = unsettled(status)
    if as_json:
        told_of = {"health": status.health, "resilience": status.resilience}
        print_json({**told_of, "problems": status.problems, "readiness": status.readiness})
    else:
        for of, score in (("the cluster", status.health), ("this node", status.resilience)):
            if score is not None and (explain or score is status.health):
                print(f"{of}: {format_health_score(score)}")
            for part in score.parts if explain and score is not None else ():
                got = "  ?" if part.value is None else f"{100 * part.weight * part.value:3.0f}"
                print(f"  {part.name:<12}{got} of {100 * part.weight:.0f}  {part.reason}")
        if condition not in ("", "unknown"):
            print(f"this node is not ready: {condition}")
        if restarting := [node.name for node in status.nodes if node.restarting]:
            print(f"restarting as planned: {', '.join(restarting)}")
        for problem in status.problems:
            print("\n" + "\n".join(details(problem)))
    has_problem = any(problem.severity == "problem" for problem in status.problems)
    raise SystemExit(1 if has_problem or condition else 0)


def format_health_score(health: HealthView) -> str:
    """The score and its level in words."""
    if health.score is None or health.level is None:
        return "not known yet"
    return f"{100 * health.score:.0f} of 100: {health.level.lower()}"


circuits = App(name="circuits")


@circuits.default
def show(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show what a node does not do for a while because it failed, and when it tries again."""
    with open_client(target) as client:
        found = client.status().circuits
    if found is None:
        fail(UNSUPPORTED_MESSAGE, 1)
    if as_json:
        print_json(found)
        return
    failing = [circuit for circuit in found if circuit.state != "closed"]
    for circuit in failing:
        retry = f"{circuit.retry_in_s:.0f} s" if circuit.retry_in_s else "now"
        print(f"{circuit.name}: {circuit.state}, failed {circuit.failures} times, next try {retry}")
        print(f"  {circuit.reason}")
    print(f"{len(failing)} open, {len(found) - len(failing)} closed")


@circuits.command
def reset(
    node: NodeName = None,
    /,
    *,
    only: Annotated[
        str | None, Parameter(help="Only the circuit of this name, such as training.")
    ] = None,
    everywhere: Annotated[bool, flag("On every node of the cluster.", "--all")] = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Have a node try at once what it does not do now because it failed."""
    from ringrift.node.state.work import Kind

    if node is not None and everywhere:
        fail("Name a node or give --all, not both.", 2)
    with open_client(target) as client:
        status = client.status()
    known = {*get_args(Kind), *(circuit.name for circuit in status.circuits or ())}
    # Which links another node has, this one cannot know.
    if only is not None and only not in known and not only.startswith("link to "):
        fail(f"--only: there is no circuit {only!r}; there are {', '.join(sorted(known))}", 2)
    nodes = [each.id for each in status.nodes] if everywhere else [node or status.node_id]
    for each in nodes:
        submit_action(target, ResetCircuits(node=each, circuit=only))
