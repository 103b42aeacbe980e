"""Predict whether an operator action would fail, lose the quorum or stop work."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from ringrift.base.format import plural
from ringrift.base.quorum import count_quorum
from ringrift.wire.actions import (
    ActionRequest,
    ApproveJoin,
    ChangeRole,
    DenyJoin,
    DropGames,
    ResetCircuits,
    RestartNode,
    RevokeMember,
    SetChampion,
    SetNodeMode,
    SetTiming,
    TransferLeadership,
)
from ringrift.wire.views import FilesAtRiskView, JoinRequestView, NodeView, StatusView
from ringrift.wire.work_kinds import WORK_KINDS


@dataclass(frozen=True, slots=True)
class ActionWarning:
    """A consequence that the operator should see before an action is submitted."""

    code: Literal["quorum", "last_worker", "unreachable", "last_champion", "replacement"]
    message: str


def find_obstacle(status: StatusView, action: ActionRequest) -> str | None:
    """Return why `action` cannot succeed now, or None.

    An unreachable node can still be drained, demoted and revoked, in order to remove it.
    """
    match action:
        case DenyJoin() | DropGames(dry_run=True):
            return None  # These commit nothing.
        case _ if not status.voter_quorum_ok:
            return _describe_missing_quorum(status)
        case TransferLeadership(to=str(given)) | RestartNode(node=given):
            node = _find_node(status, given)
            if node is not None and is_unreachable(node):
                return f"{node.name} is unreachable. Start it, or run `ringrift doctor` on it."
        case _:
            pass
    return None


def is_unreachable(node: NodeView) -> bool:
    """Return whether a node is down, other than for a planned restart."""
    return (node.alive is False or node.silent) and not node.restarting


def _describe_missing_quorum(status: StatusView) -> str:
    total = len(status.voters)
    down = [node.name for node in _list_voters(status) if not _is_available(node)]
    if not down or total - len(down) >= count_quorum(total):
        return "The cluster has no leader. Try again shortly, or run `ringrift health`."
    return (
        f"The cluster has no quorum, which needs {count_quorum(total)} of {total} voters. "
        f"Start or reconnect {', '.join(down)}."
    )


def _list_voters(status: StatusView) -> list[NodeView]:
    return [node for node in status.nodes if node.id in status.voters]


def _is_available(node: NodeView) -> bool:
    return bool(node.alive) and not (node.restarting or node.silent)


def action_warnings(status: StatusView, action: ActionRequest) -> tuple[ActionWarning, ...]:
    """Return the warnings for `action`, given the nodes that are reachable in `status`.

    An action on an unknown or ambiguous node has no warnings, because the node rejects it.
    """
    return (
        *_check_quorum_loss(status, action),
        *_check_last_worker(status, action),
        *_check_delay(status, action),
        *_check_last_champion(status, action),
        *_check_replacement(status, action),
    )


def stop_warnings(status: StatusView) -> tuple[ActionWarning, ...]:
    """Return the warnings for stopping the node that reported `status`."""
    if len(status.nodes) <= 1:
        return ()
    node = status.node_id
    return (
        *_check_quorum_loss(status, RestartNode(node=node), verb="Stopping"),
        *_check_last_worker(status, SetNodeMode(node=node, mode="draining")),
    )


def _find_node(status: StatusView, given: str) -> NodeView | None:
    matches = [node for node in status.nodes if node.id == given]
    matches = matches or [node for node in status.nodes if node.name == given]
    return matches[0] if len(matches) == 1 else None


def _check_quorum_loss(
    status: StatusView, action: ActionRequest, verb: str = "Restarting"
) -> Iterator[ActionWarning]:
    if len(status.nodes) <= 1:
        return
    voters = _list_voters(status)
    available = list(filter(_is_available, voters))
    total = len(status.voters)
    match action:
        case RestartNode(node=given):
            node = _find_node(status, given)
            if node is None or node not in available:
                return
            effect = f"{verb} {node.name} loses the quorum until it is back"
        case ChangeRole(member=given, role="node") | RevokeMember(member=given):
            node = _find_node(status, given)
            if node is None or node not in available or total == 1:
                return
            total -= 1
            effect = f"Removing voter {node.name} would lose the quorum"
        case SetTiming(timing=timing) if timing != status.timing and available:
            effect = "A timing change restarts every voter, and each restart loses the quorum"
        case _:
            return
    remaining, required = len(available) - 1, count_quorum(total)
    if remaining < required:
        message = f"{effect}: {remaining} of {total} voters would be up, and quorum is {required}."
        if missing := [node.name for node in voters if node not in available]:
            message += f" Unavailable now: {', '.join(missing)}."
        yield ActionWarning("quorum", message)


def _check_last_worker(status: StatusView, action: ActionRequest) -> Iterator[ActionWarning]:
    match action:
        case SetNodeMode(node=given, mode="draining") | RevokeMember(member=given):
            node = _find_node(status, given)
        case _:
            return
    if node is None:
        return
    covered = {kind for other in status.nodes if other is not node for kind in _active_kinds(other)}
    if lost := [kind for kind in _active_kinds(node) if kind not in covered]:
        work = " and ".join(lost) if covered else "all work"
        role = f"node that runs {work}" if covered else "worker"
        yield ActionWarning(
            "last_worker", f"{node.name} is the last active {role}, so {work} will stop."
        )


def _check_delay(status: StatusView, action: ActionRequest) -> Iterator[ActionWarning]:
    match action:
        case (
            SetNodeMode(node=given)
            | ResetCircuits(node=given)
            | ChangeRole(member=given, role="voter")
        ):
            node = _find_node(status, given)
        case _:
            return
    if node is not None and is_unreachable(node):
        message = f"{node.name} is unreachable, and applies the change only after it reconnects."
        yield ActionWarning("unreachable", message)


def _active_kinds(node: NodeView) -> tuple[str, ...]:
    if not node.alive or node.mode != "active":
        return ()
    return WORK_KINDS if node.kinds is None else node.kinds


def _check_last_champion(status: StatusView, action: ActionRequest) -> Iterator[ActionWarning]:
    if not isinstance(action, SetChampion) or action.model is not None:
        return
    config = next((each for each in status.configs if each.name == action.config), None)
    if config is None or config.champion is None or config.champion_before is not None:
        return
    if action.title != "cpu-champion" or config.cpu_champion == config.champion:
        yield ActionWarning(
            "last_champion",
            f"{config.name} has no previous champion. A rollback leaves it without one, and "
            "rejects every model trained from the current champion.",
        )


def _check_replacement(status: StatusView, action: ActionRequest) -> Iterator[ActionWarning]:
    for request in status.join_requests or ():
        if isinstance(action, ApproveJoin) and request.code == action.code:
            for message in describe_replaced_members(status, request):
                yield ActionWarning("replacement", message)


def describe_replaced_members(status: StatusView, request: JoinRequestView) -> Iterator[str]:
    """Name each unreachable member with a joining machine's name or address, and how to remove it.

    A reinstalled voter would otherwise count twice, and its old self would use up a failure.
    """
    down = {node.id for node in status.nodes if is_unreachable(node)}
    for member in status.members:
        hosts = {address.rpartition(":")[0].strip("[]") for address in member.addresses}
        has_address = request.address in hosts
        if (
            member.id in down
            and not member.ephemeral
            and (has_address or member.name == request.name)
        ):
            removal = format_removal(member.id, is_voter=member.role == "voter")
            yield (
                f"{request.name} seems to replace {member.id}, which is unreachable and has the "
                f"same {'address' if has_address else 'name'}. If so, run {removal}."
            )


def format_removal(member: str, *, is_voter: bool) -> str:
    """Return the commands that remove a member from its cluster."""
    demotion = f"`ringrift operator role {member} node`, then " if is_voter else ""
    return f"{demotion}`ringrift operator revoke {member}`"


def describe_files_at_risk(node: str, files: FilesAtRiskView) -> str:
    """Name the files that keep a node from going, and the fix if no other node can take them."""
    examples = ", ".join(files.examples) + (", ..." if files.count > len(files.examples) else "")
    text = f"{node} has the only safe copy of {plural(files.count, 'file')} ({examples})"
    if files.obstacle is None:
        return text
    return f"{text}, and no other node can take over. First {files.obstacle}"


def find_revocation_obstacle(status: StatusView, member: str) -> str | None:
    """Return why revoking a running node would lose files that a drain can still save, or None."""
    node = _find_node(status, member)
    if node is None or node.files_at_risk is None or is_unreachable(node) or node.quarantined:
        return None
    reason = describe_files_at_risk(node.name, node.files_at_risk)
    return (
        f"{reason}. Run `ringrift drain {node.id}` before you revoke it. If it is compromised, "
        f"run `ringrift operator revoke {node.id} --force`."
    )


def find_drain_obstacle(node: NodeView) -> str | None:
    """Return why a node's files cannot be copied to a node that is staying, or None."""
    files = node.files_at_risk
    if files is None:
        return None
    if files.obstacle is not None:
        return describe_files_at_risk(node.id, files)
    if is_unreachable(node):
        return f"{describe_files_at_risk(node.id, files)}, and is unreachable. First start it"
    return None
