"""Turn the steps of a suggested fix into commands that work when pasted into a shell."""

import shlex
from dataclasses import dataclass

from msgspec.structs import replace

from ringrift.wire.views import FixStep, ProblemView, StatusView

COMMANDS_WITH_PORTS = ("node", "up", "doctor")


@dataclass(frozen=True, slots=True)
class RemoteAccess:
    """The `--url` and `--data` with which an operator reaches a node from another machine."""

    url: str
    data: str


def resolve_fixes(status: StatusView, remote: RemoteAccess | None = None) -> StatusView:
    """Return `status` with complete commands in the `fix` of each problem.

    Args:
        status: The status of a node.
        remote: How the operator reaches that node, or None if they are on its machine.
    """

    def resolve(problem: ProblemView) -> ProblemView:
        steps = tuple(_resolve_step(step, status, remote) for step in problem.fix)
        return replace(problem, fix=steps)

    if not status.problems:
        return status
    return replace(status, problems=tuple(map(resolve, status.problems)))


def format_fix(problem: ProblemView) -> list[str]:
    """Format a resolved fix with each command on its own line."""
    lines: list[str] = []
    for step in problem.fix:
        if instruction := _format_instruction(step):
            lines.append(instruction)
        if step.shell:
            lines.append(f"  {step.shell}" if lines else step.shell)
    return lines


def summarize_fix(problem: ProblemView) -> str:
    """Format a resolved fix on one line."""
    steps = problem.fix
    if len(steps) == 1 and not _format_instruction(steps[0]):
        return steps[0].shell
    return " ".join(
        f"{_format_instruction(step)} `{step.shell}`.".lstrip()
        if step.shell
        else _format_instruction(step)
        for step in steps
    )


def _format_instruction(step: FixStep) -> str:
    text = step.text.rstrip(".:")
    if step.host:
        text = f"{text} (on {step.host})" if text else f"On {step.host}"
    return text and f"{text}{':' if step.shell else '.'}"


def _resolve_step(step: FixStep, status: StatusView, remote: RemoteAccess | None) -> FixStep:
    if not step.command:
        return step
    node = step.node or status.node_id
    if step.voter and node not in status.voters:
        node = status.leader_id or node
    member = next((member for member in status.members if member.id == node), None)

    if remote is not None and step.node is None:
        url = remote.url
        if node != status.node_id and member is not None and member.addresses:
            url = f"https://{member.addresses[0]}"
        arguments = ["ringrift", *step.command, "--url", url, "--data", remote.data]
        return replace(step, shell=shlex.join(arguments), host="")

    location = status if node == status.node_id else member
    host = node if location is None else location.name
    arguments = ["ringrift", *step.command]
    if location is None or location.data is None:
        if step.command == ("node",):  # In the wrong directory, this would create a new cluster.
            return step
        host += ", adding its --data if it has one"
    else:
        arguments += ["--data", location.data]
        if location.port_offset and step.command[0] in COMMANDS_WITH_PORTS:
            arguments += ["--port-offset", str(location.port_offset)]
    is_here = remote is None and node == status.node_id
    return replace(step, shell=shlex.join(arguments), host="" if is_here else host)
