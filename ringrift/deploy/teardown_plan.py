"""Decide whether the cluster can do without some of its nodes. Performs no I/O."""

from collections.abc import Collection

from ringrift.base.format import join_names
from ringrift.base.quorum import count_quorum
from ringrift.wire.rolling import is_available
from ringrift.wire.views import StatusView


def check_stop(status: StatusView, node_ids: Collection[str | None]) -> str | None:
    """Return why stopping these nodes would lose the quorum, or None."""
    return _check_quorum(status, node_ids, len(status.voters))


def check_removal(status: StatusView, node_id: str) -> str | None:
    """Return why the cluster needs this node, or None."""
    if node_id not in status.voters:
        return None
    if len(status.voters) == 1:
        return "It is the only voter. To delete the cluster, run `ringrift fleet destroy`"
    signers = {node.id for node in status.nodes if node.signer and node.votes}
    if signers == {node_id}:
        return "It is the only signer. Run `ringrift fleet deploy` to authorize another"
    return _check_quorum(status, [node_id], len(status.voters) - 1)


def _check_quorum(status: StatusView, leaving: Collection[str | None], total: int) -> str | None:
    if not any(node_id in status.voters for node_id in leaving):
        return None
    others = [node for node in status.nodes if node.id in status.voters and node.id not in leaving]
    ready = sum(map(is_available, others))
    if ready >= count_quorum(total):
        return None
    problem = f"{ready} of {total} voters would be ready, and quorum is {count_quorum(total)}"
    missing = [node.name for node in others if not is_available(node)]
    return f"{problem}. Not ready: {join_names(missing)}" if missing else problem
