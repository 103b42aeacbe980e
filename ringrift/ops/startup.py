"""Decide whether `node` and `up` resume an existing node, join a cluster or create a cluster."""

import os
import shlex
from pathlib import Path

from ringrift.cli.shared.target import exit_on_setup_error, fail, warn
from ringrift.node.lifecycle import intent
from ringrift.node.lifecycle.locate import list_sibling_directories
from ringrift.node.runtime.directory import NodePaths
from ringrift.ops.join_token import TokenSource
from ringrift.wire.join import PREFIX, TOKEN_VARIABLE, TokenFormatError


def join_if_needed(directory: Path, source: TokenSource, profile: str) -> None:
    """Join the token's cluster unless already a member. Exit with code 2 on permanent failure."""
    from ringrift.ops.enrollment import begin_join, enroll, find_existing_member, has_joined

    paths = NodePaths(directory)
    with exit_on_setup_error():
        try:
            token = begin_join(paths, source)
        except TokenFormatError as error:
            if not has_joined(paths):
                raise
            warn(f"ignoring the token because this node has already joined a cluster. {error}")
            return
        if find_existing_member(paths, token) is not None:
            return
    reply = enroll(paths, token, profile, None, retry=True)
    print(f"Joined cluster {reply.incarnation[:8]} as {reply.node} ({reply.role}).", flush=True)


def check_start(directory: Path, *, is_default: bool) -> str | None:
    """Exit with code 2 if starting the node would create a cluster unintentionally.

    Args:
        directory: The data directory.
        is_default: Whether `--data` was omitted. If so, also check the directories of other
            profiles for an unfinished join or restore.

    Returns:
        The announcement to print if the node will create a cluster.
    """
    paths = NodePaths(directory)
    with exit_on_setup_error():
        if os.path.lexists(paths.identity):
            if operation := intent.pending(paths):
                warn(
                    f"the last {operation} in {directory} did not finish; starting the existing "
                    f"node. To dismiss this warning, run `rm {shlex.quote(str(paths.intent))}`"
                )
            return None
        from ringrift.node.lifecycle.creation_guard import check_identity

        check_identity(paths, restarted=False)
        for other in list_sibling_directories(directory) if is_default else ():
            intent.require_none_pending(other)
    for name, value in os.environ.items():
        if name.startswith("RINGRIFT_") and "TOKEN" in name and PREFIX in value:
            fail(f"{name} holds a join token. Rename it to {TOKEN_VARIABLE}, or unset it", 2)
    return f"Creating a new cluster in {directory}, with this node as its only member."
