"""Leave a cluster, or undo its creation, for `ringrift leave`."""

import secrets
import time
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.base.format import join_names
from ringrift.client import ClientError, NotRunningError, RefusedError, Remote
from ringrift.client.addresses import peer_url
from ringrift.client.enrollment import post_with_failover
from ringrift.client.known_nodes import list_fallback_urls
from ringrift.connection import format_target_options
from ringrift.connection.addresses import load_proxy
from ringrift.location.accounts import require_owner
from ringrift.location.contents import holds_standalone_node, is_unserved
from ringrift.location.join_addresses import load_join_addresses
from ringrift.location.locate import Need, locate_usable
from ringrift.node.lifecycle import intent
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.lifecycle.leave import inspect_sole_voter, undo_membership
from ringrift.node.lifecycle.recovery import require_identity
from ringrift.node.lifecycle.restore_target import format_import_command
from ringrift.node.runtime.directory import NodePaths, lock_data_directory, read_profile_name
from ringrift.ops import Reporter
from ringrift.ops.enrollment import has_joined
from ringrift.ops.local_node import await_starting_node
from ringrift.ops.node_processes import stop_node
from ringrift.ops.sentinel import STOP_TIMEOUT_S
from ringrift.ops.startup import explain_setup_errors
from ringrift.wire.impact import format_removal
from ringrift.wire.join import LEAVE_PATH, MEMBER_REVOKED, LeaveReply

POLL_INTERVAL_S = 0.5
OUTAGE_TIMEOUT_S = 30.0
"""How long a started removal waits for a voter. Demoting the leader causes an election."""


@explain_setup_errors()
def leave(
    profile: str | None,
    data: Path | None,
    confirm: Callable[[str], None],
    reporter: Reporter,
    *,
    force: bool,
) -> dict[str, object]:
    """Remove this machine from its cluster, and stop its node. Return the result for `--json`.

    Args:
        profile: The value of `--profile`.
        data: The value of `--data`.
        confirm: Receives what is about to happen, and cancels it by raising an error.
        reporter: Receives the progress and the result.
        force: Continue if no voter can remove the member.
    """
    await_starting_node(profile, data, Need.ACCESS, reporter)
    paths = NodePaths(locate_usable(profile, data, reporter.warn, Need.ACCESS))
    require_owner(paths.data)
    unfinished = intent.pending(paths)
    if unfinished == "leave" and is_unserved(paths.socket):
        with lock_data_directory(paths):
            finish_cluster_switch(paths)  # Otherwise a sole voter's log cannot be read.
    if has_joined(paths):
        _prepare_cluster(paths, confirm, reporter, force=force)
    elif unfinished != "leave":
        if unfinished is not None and not holds_standalone_node(paths):
            raise UserError(f"The {unfinished} in {paths.data} did not finish. First run it again")
        reporter.info(f"{paths.data} is not in a cluster; nothing changed.")
        return {"data": str(paths.data), "changed": False}
    stop_node(paths.data, int(STOP_TIMEOUT_S), lambda: None, reporter)
    with lock_data_directory(paths):
        if has_joined(paths):
            _is_alone(paths)  # A machine may have joined since the first check.
        intent.record(paths, "leave")
        archive = undo_membership(paths, secrets.token_hex(16), time.time_ns() // 1_000_000)
        intent.clear(paths)
    reporter.info(_format_result(paths, archive, format_target_options(profile, data)))
    return {"data": str(paths.data), "changed": True}


def _prepare_cluster(
    paths: NodePaths, confirm: Callable[[str], None], reporter: Reporter, *, force: bool
) -> None:
    """Make sure that no cluster depends on this member, while its node can still vote."""
    identity = require_identity(paths)
    cluster = identity.incarnation[:8]
    if _is_alone(paths):
        confirm(f"This ends cluster {cluster}, and makes {identity.node_id} standalone.")
        return
    confirm(f"This permanently removes {identity.node_id} from cluster {cluster}.")
    try:
        _request_removal(paths, reporter)
    except ClientError as error:
        if isinstance(error, RefusedError) and error.status == HTTPStatus.CONFLICT:
            raise UserError(f"Not leaving: {error}") from error
        removal = f"on a voter, run {format_removal(identity.node_id, is_voter=identity.votes)}"
        if not force:
            raise UserError(
                f"Could not leave: {str(error).rstrip('.')}.\nTry again when the cluster has a "
                f"leader. To leave without it, add --force and, {removal}",
                exit_code=1,
            ) from error
        reporter.warn(f"the cluster may still list this member. If so, {removal}.")


def _is_alone(paths: NodePaths) -> bool:
    """Return whether this is the only node. Raises `UserError` for the only voter of others."""
    # A running node's status may be too old to list a machine that has just joined.
    if (found := inspect_sole_voter(paths)) is None:
        return False
    identity = found.identity
    if others := [row.id for row in found.state.members.nodes() if row.id != identity.node_id]:
        raise UserError(
            f"Not leaving: {identity.node_id} is the only voter, so {join_names(others)} would "
            "lose the quorum. First add a voter with `ringrift operator role NODE voter`, or run "
            "`ringrift leave` on the other machines"
        )
    return True


def _request_removal(paths: NodePaths, reporter: Reporter) -> None:
    """Return once a voter reports that this member is revoked. Raises `ClientError`."""
    context = Remote("", paths.data).context()
    proxy = load_proxy(read_profile_name(paths))
    urls = [*map(peer_url, load_join_addresses(paths)), *list_fallback_urls(paths.data)]
    reported = None
    deadline = time.monotonic()
    while True:
        try:
            step = post_with_failover(context, urls, LEAVE_PATH, b"", LeaveReply, proxy).step
        except RefusedError as error:
            if error.code == MEMBER_REVOKED:
                return
            raise
        except NotRunningError:
            if time.monotonic() >= deadline:
                raise
        else:
            deadline = time.monotonic() + OUTAGE_TIMEOUT_S
            if step != reported:
                reported = step
                reporter.note(f"{step}.")
        time.sleep(POLL_INTERVAL_S)


def _format_result(paths: NodePaths, archive: Path | None, options: str) -> str:
    lines = [f"{paths.data} is no longer in a cluster."]
    if paths.identity.exists():
        lines.append(
            f"Its standalone node keeps its games and models. Next: ringrift node{options}"
        )
    if command := format_import_command(paths, archive):
        lines.append(
            f"Its replicas of the cluster's games and models are kept. To add them to a running "
            f"node, run: {command}"
        )
    return "\n".join(lines)
