"""`ringrift init` and `ringrift join`: create or join a cluster."""

import datetime as dt
import os
import secrets
import shlex
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.writing import write_private_file
from ringrift.cli.json_result import json_result
from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    AsJson,
    DataDirectory,
    Profile,
    exit_on_setup_error,
    fail,
    format_target_options,
    require_settings,
    resolve_node_name,
    resolve_profile_directory,
    warn,
)
from ringrift.ops.join_token import JoinFile, TokenSource
from ringrift.wire.join import JoinReply, Timing

if TYPE_CHECKING:
    from ringrift.node.runtime.directory import Identity, NodePaths

ROOT_FILE = "ringrift-root.pem"

Name = Annotated[str | None, Parameter(help="Name of this member. Default: the host name.")]


def init(
    *,
    name: Name = None,
    timing: Annotated[
        Timing, Parameter(help="Network latency class, which determines all timeouts.")
    ] = "lan",
    root: Annotated[
        Path, Parameter(help="Where to write the root key; move it off this machine.")
    ] = Path(ROOT_FILE),
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Create a cluster that other machines can join, with this machine as its first voter."""
    from ringrift.node.lifecycle import intent
    from ringrift.node.runtime.directory import NodePaths, lock_data_directory, read_identity

    paths = NodePaths(resolve_profile_directory(profile, data))
    require_settings(profile)
    with json_result(as_json) as result:
        with exit_on_setup_error(), lock_data_directory(paths):
            node_name = resolve_node_name(profile, name)
            print(_initialize_cluster(paths, node_name, timing, root, renames=name is not None))
            intent.clear(paths)
            _finish_setup(paths, profile, data)
            identity = read_identity(paths)
        assert identity is not None
        result.update(_describe_member(identity, paths), root=str(root))
        here = format_target_options(profile, data)
        print(
            f"Next: ringrift node{here}, then ringrift token create --role voter{here}\n"
            "Only this voter can sign certificates: while it is down, no machine can join or "
            "renew. Once a second voter has joined, copy the root key to it and run there: "
            f"ringrift operator authority --root {shlex.quote(root.name)}"
        )


def _describe_member(identity: "Identity", paths: "NodePaths") -> dict[str, object]:
    return {"member": identity.node_id, "cluster": identity.incarnation, "data": str(paths.data)}


def _initialize_cluster(
    paths: "NodePaths", name: str, timing: Timing, root: Path, *, renames: bool
) -> str:
    """Create a cluster or convert a standalone node in a locked directory; return a summary."""
    from ringrift.node.lifecycle.convert import convert_standalone, finish_conversion
    from ringrift.node.lifecycle.create import create_cluster, require_unused
    from ringrift.node.runtime.directory import read_identity
    from ringrift.ops.enrollment import has_joined

    now, keep_root = dt.datetime.now(dt.UTC), partial(_write_root_key, root)
    if finish_conversion(paths, int(now.timestamp() * 1000)):
        return f"Finished the interrupted init in {paths.data}. Keep the root key that it wrote."
    identity = read_identity(paths)
    if identity is None or has_joined(paths):
        require_unused(paths)
        identity = create_cluster(
            paths, name, timing, lambda count: secrets.token_hex(count)[:count], now, keep_root
        )
        summary = f"{identity.node_id} created cluster {identity.incarnation[:8]} in {paths.data}."
    else:
        convert_standalone(paths, identity, timing, now, keep_root)
        if renames:
            warn(f"an existing node keeps its name. To change it, set RINGRIFT_NODE_NAME={name}")
        summary = (
            f"{identity.node_id} in {paths.data} is now the first voter of a cluster that other "
            "machines can join. It keeps its games, models and ratings."
        )
    return f"{summary}\nThe root key is in {root}: move it to a safe place off this machine."


def _write_root_key(path: Path, pem: bytes) -> None:

    if os.path.lexists(path):
        fail(f"{path} exists; choose another file with --root", 2)
    try:
        write_private_file(path, pem)
    except OSError as error:
        problem = f"The root key cannot be written to {path} ({error.strerror})"
        fail(f"{problem}; choose another file with --root", 2)


def _finish_setup(paths: "NodePaths", profile: str, data: Path | None) -> None:
    """Save a non-default profile name, and warn if this machine has other cluster memberships."""
    from ringrift.node.lifecycle.locate import is_member, list_sibling_directories
    from ringrift.node.runtime.directory import save_profile_name

    if profile != DEFAULT_PROFILE:
        save_profile_name(paths, profile)
    if data is None and is_member(paths):
        for other in filter(is_member, list_sibling_directories(paths.data)):
            warn(f"this machine has another membership in {other.data}. Use --data to choose one.")


def join(
    # Variadic, because the shell splits a wrapped token in `ringrift join $(cat token)`.
    *token: Annotated[
        str,
        Parameter(
            help="The output of `ringrift token create`, a file with it, or - for standard input.",
            allow_leading_hyphen=True,
        ),
    ],
    join_file: JoinFile = None,
    name: Name = None,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
    as_json: AsJson = False,
) -> None:
    """Join a cluster as a node, operator or viewer. Does nothing if already a member."""
    from ringrift.node.lifecycle import intent
    from ringrift.node.lifecycle.create import has_joined_with_token
    from ringrift.node.lifecycle.locate import list_sibling_directories
    from ringrift.node.runtime.directory import NodePaths
    from ringrift.ops.enrollment import begin_join, enroll, find_existing_member

    paths = NodePaths(resolve_profile_directory(profile, data))
    with json_result(as_json) as result, exit_on_setup_error():
        parsed = begin_join(paths, TokenSource.take(join_file, " ".join(token) if token else None))
        siblings = list_sibling_directories(paths.data) if data is None else []
        for candidate in [
            paths,
            *(other for other in siblings if has_joined_with_token(other, parsed)),
        ]:
            if member := find_existing_member(candidate, parsed):
                intent.clear(paths)
                print(
                    f"{member.node_id} in {candidate.data} is already a member of this cluster; "
                    "nothing changed. To add another member, choose another directory with --data."
                )
                result.update(_describe_member(member, candidate), role=None, changed=False)
                return
        reply = enroll(paths, parsed, profile, name, retry=False)
        _finish_setup(paths, profile, data)
        print(_format_join_reply(reply, paths, format_target_options(profile, data)))
        result.update(member=reply.node, cluster=reply.incarnation, data=str(paths.data))
        result.update(role=reply.role, changed=True)


def _format_join_reply(reply: JoinReply, paths: "NodePaths", options: str) -> str:
    joined = f"{reply.node} joined cluster {reply.incarnation[:8]} as {reply.role}."
    if reply.role in ("node", "voter"):
        return f"{joined} Next: ringrift node{options}"
    return (
        f"{joined} Next: ringrift tui{options}\n"
        f"Commands connect to the cluster's nodes automatically; see `ringrift remote{options}`. "
        f"Keep the credentials in {paths.tls} private. They are valid for 30 days, and any command "
        "run after 20 days renews them."
    )
