"""The peer route by which a member leaves: drain it, demote it and revoke it.

The member polls `POST /leave` on another voter, and each request takes the next step. The steps
follow from the state, so an interrupted member can continue with any voter. A revoked member gets
the error `member_revoked`, like on every route.
"""

from collections.abc import Awaitable, Callable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.clock import Clock
from ringrift.base.format import join_names
from ringrift.base.quorum import count_quorum
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.raft.replica import CommitResult, ReplicaError
from ringrift.wire.http.requests import RequestError, json_response
from ringrift.wire.impact import describe_files_at_risk
from ringrift.wire.join import FILES_AT_RISK, LEAVE_PATH, LeaveReply
from ringrift.wire.views import FilesAtRiskView

COMMIT_TIMEOUT_S = 4.0


@dataclass(frozen=True, slots=True)
class LeaveContext:
    """What the voter `me` knows about the cluster.

    Attributes:
        drained: The draining nodes that may go.
        files_at_risk: The files that would be lost with each node's disk.
    """

    me: str
    state: ClusterState
    unreachable: AbstractSet[str]
    drained: AbstractSet[str]
    files_at_risk: Mapping[str, FilesAtRiskView]


def plan_leave(context: LeaveContext, member: str) -> tuple[str, c.Command | None]:
    """Return the description of the next step, and its command unless the member must wait.

    Raises:
        RequestError: The cluster needs this member (409), or this node cannot remove it now (503).
    """
    state = context.state
    me = context.me
    if me == member or me not in state.voters:
        raise RequestError(503, f"{me} is not another voter")
    _require_dispensable(context, member)
    row = state.members.rows[member]
    if row.is_node and row.boot_record is not None and member not in context.drained:
        _require_movable_files(context, member)
        drain = c.SetNodeMode(node=member, mode="draining", by=me)
        is_draining = row.mode == "draining" and row.deadline_s is None
        return "Waiting for its results and files to be replicated", None if is_draining else drain
    if member in context.files_at_risk:
        raise RequestError(503, f"the files of {member} are being counted again")
    if row.role == "voter" or member in state.voters:
        demotion = c.ChangeRole(member=member, role="node", by=me)
        return "Removing it from the voters", demotion if row.role == "voter" else None
    return "Revoking its key", c.RevokeMember(member=member, by=me)


def _require_dispensable(context: LeaveContext, member: str) -> None:
    state = context.state
    remaining = [voter for voter in state.voters if voter != member]
    down = [voter for voter in remaining if voter in context.unreachable]
    if member in state.voters and len(remaining) - len(down) < count_quorum(len(remaining)):
        message = f"The cluster would lose its quorum. First start or remove {join_names(down)}"
        raise RequestError(409, message, "quorum_needed")
    signers = state.members.signers() or []
    # A draining signer may be leaving at the same time.
    others = [state.members.rows[signer] for signer in signers if signer != member]
    if member in signers and all(row.mode == "draining" for row in others):
        undrain = f"undrain {join_names(row.id for row in others)}, or " if others else ""
        raise RequestError(
            409,
            f"No other active node can sign certificates. First {undrain}run `ringrift operator "
            "authority` with the root key on another voter",
            "last_signer",
        )


def _require_movable_files(context: LeaveContext, member: str) -> None:
    if (files := context.files_at_risk.get(member)) is None:
        return
    message = describe_files_at_risk(member, files)
    if files.obstacle is not None:
        raise RequestError(409, message, FILES_AT_RISK)
    if member in context.unreachable:
        raise RequestError(409, f"{message}. First start its node", FILES_AT_RISK)


def build_leave_route(
    observe: Callable[[], LeaveContext],
    propose: Callable[[c.Command], Awaitable[CommitResult]],
    clock: Clock,
) -> ApiRoute:
    """Build the route. It must run behind `AccessControl`, which identifies the member."""

    async def commit(command: c.Command) -> None:
        try:
            with clock.move_on_after(COMMIT_TIMEOUT_S):
                if isinstance(result := (await propose(command)).result, Refused):
                    raise RequestError(409, result.reason, result.code)
                return
        except ReplicaError as error:
            raise RequestError(503, f"the cluster cannot commit the removal: {error}") from error
        raise RequestError(503, "the cluster has no leader")

    async def leave(request: Request) -> Response:
        step, command = plan_leave(observe(), request.state.subject.node)
        if command is not None:
            await commit(command)
        return json_response(LeaveReply(step))

    return ApiRoute("POST", LEAVE_PATH, leave, Access.PEER)
