"""Remove a member at its own request: drain it, demote it and revoke it.

The member polls `POST /leave` on another voter, and each request takes the next step. The steps
follow from the state, so an interrupted member can continue with any voter. A revoked member gets
the error `member_revoked`, like on every route.
"""

from collections.abc import Awaitable, Callable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.format import join_names, plural
from ringrift.base.quorum import count_quorum
from ringrift.node.net.access import Access, ApiRoute, RequestError, json_response
from ringrift.node.raft.replica import CommitResult, ReplicaError
from ringrift.node.runtime.clock import Clock
from ringrift.node.state import commands as c
from ringrift.node.state.results import Refused
from ringrift.node.state.state import ClusterState
from ringrift.wire.join import LEAVE_PATH, LeaveReply

COMMIT_TIMEOUT_S = 4.0


@dataclass(frozen=True, slots=True)
class LeaveContext:
    """What the voter `me` knows about the cluster.

    Attributes:
        drained: The draining nodes with no work or files left to move.
        sole_copies: The number of files for which each node has the only replica.
    """

    me: str
    state: ClusterState
    unreachable: AbstractSet[str]
    drained: AbstractSet[str]
    sole_copies: Mapping[str, int]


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
        if member not in context.unreachable:
            drain = c.SetNodeMode(node=member, mode="draining", by=me)
            is_draining = row.mode == "draining" and row.deadline_s is None
            return "Waiting for its results and files to be replicated", (
                None if is_draining else drain
            )
        if files := context.sole_copies.get(member):
            raise RequestError(
                503, f"{member} has the only replica of {plural(files, 'file')}; start its node"
            )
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
    if state.members.signers() == [member]:
        raise RequestError(
            409,
            f"Only {member} can sign certificates. First run `ringrift operator authority` with "
            "the root key on another voter",
            "last_signer",
        )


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
