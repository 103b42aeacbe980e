"""Create a cluster or join one, for `ringrift init` and `ringrift join`."""

import datetime as dt
import os
import secrets
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from ringrift.base.errors import UserError
from ringrift.base.writing import is_disk_full, remove_abandoned, write_private_file
from ringrift.node.lifecycle import intent
from ringrift.node.lifecycle.convert import convert_standalone, finish_conversion
from ringrift.node.lifecycle.create import (
    create_cluster,
    discard_unused_key,
    has_joined_with_token,
    require_unused,
)
from ringrift.node.lifecycle.recovery import require_identity
from ringrift.node.lifecycle.root_key import find_root_key, read_root_location, record_root_location
from ringrift.ops import Reporter
from ringrift.ops.cluster_search import parse_place, search_clusters
from ringrift.ops.enrollment import (
    USER_ROLES,
    begin_join,
    enroll,
    find_existing_member,
    has_joined,
    redeem_token,
    renew_with_token,
    require_no_unfinished_leave,
    resolve_node_name,
    suggest_import,
)
from ringrift.ops.join_token import TokenSource
from ringrift.ops.local_node import await_starting_node, is_supervised, lock_for_setup
from ringrift.ops.pairing import Pairing, choose_cluster
from ringrift.ops.recovery import choose_root_path
from ringrift.ops.startup import explain_setup_errors
from ringrift.ops.training_plan import describe_training, read_training_settings
from ringrift.registry.connection import format_target_options
from ringrift.settings.directory import (
    Identity,
    NodePaths,
    make_directory,
    read_identity,
    read_profile_name,
    save_profile_name,
)
from ringrift.settings.location.accounts import require_owner
from ringrift.settings.location.contents import holds_node, holds_standalone_node, is_member
from ringrift.settings.location.join_addresses import save_join_address
from ringrift.settings.location.locate import Need, list_other_directories, locate_usable
from ringrift.settings.location.paths import DEFAULT_PROFILE, resolve_data_directory
from ringrift.settings.profile import absolute_profile, load_settings
from ringrift.settings.schema import SettingsError
from ringrift.wire.join import JoinReply, Timing
from ringrift.wire.proxy import parse_proxy


@explain_setup_errors()
def initialize(
    profile: str | None,
    data: Path | None,
    name: str | None,
    timing: Timing,
    root: Path | None,
    reporter: Reporter,
) -> dict[str, object]:
    """Create a cluster, and write its root key, by default to a private directory.

    Returns:
        The result for `--json`.
    """
    paths = _choose_directory(profile, data, reporter)
    require_no_unfinished_leave(paths)
    effective_profile = _resolve_profile(paths, profile)
    load_settings(effective_profile, os.environ)
    node_name = resolve_node_name(effective_profile, name)
    if has_joined(paths) and intent.pending(paths) == "init":
        reporter.info(f"Finished the interrupted init in {paths.data}.")
    else:
        if has_joined(paths):
            require_unused(paths)
        if root is not None and holds_standalone_node(paths) and not find_root_key(paths, root):
            _require_free_root(root)  # Do not restart the node in vain.
        with lock_for_setup(paths, reporter):
            if name is not None and paths.identity.exists() and not has_joined(paths):
                reporter.warn(
                    f"an existing node keeps its name. To change it, set RINGRIFT_NODE_NAME={name}"
                )
            _save_first_profile(paths, profile)
            reporter.info(_initialize_cluster(paths, node_name, timing, root))
    _finish_setup(paths, profile, data, reporter)
    identity = require_identity(paths)
    options = format_target_options(profile, data)
    pipeline = read_training_settings(paths, _resolve_profile(paths, None))
    reporter.info(describe_training(pipeline, options))
    root = root or read_root_location(paths)
    reporter.info(_format_init_steps(paths, root, options))
    intent.clear(paths)  # Last, so that a repeated command still names the root key.
    return _describe_member(identity, paths) | {"root": str(root), "configs": pipeline.configs}


@explain_setup_errors()
def join(
    source: TokenSource,
    profile: str | None,
    data: Path | None,
    name: str | None,
    at: str | None,
    reporter: Reporter,
) -> dict[str, object]:
    """Join a token's cluster unless this machine is a member. Return the result for `--json`."""
    paths = _choose_directory(profile, data, reporter)
    effective_profile = _resolve_profile(paths, profile)
    _save_first_profile(paths, profile)
    token = begin_join(paths, source)
    place = None
    if at is not None:
        place = parse_place(at, load_settings(effective_profile, os.environ), "--at")
        token = replace(token, places=(place, *token.places))
    siblings = list_other_directories(paths.data) if data is None else []
    for candidate in [paths, *(each for each in siblings if has_joined_with_token(each, token))]:
        if member := find_existing_member(candidate, token, reporter):
            if intent.pending(paths) == "join":
                _finish_interrupted_join(paths, profile, data, reporter)
            intent.clear(paths)
            if place is not None:
                save_join_address(candidate, place)
                reporter.info(f"Saved {place} as an address of the cluster.")
            if renew_with_token(candidate, token, effective_profile, reporter, retry=False):
                return _describe_member(member, candidate) | {"role": None, "changed": True}
            reporter.info(
                f"{member.node_id} in {candidate.data} is already a member of this cluster; "
                f"{'nothing else' if place else 'nothing'} changed. To add another member, choose "
                "another directory with --data."
            )
            return _describe_member(member, candidate) | {"role": None, "changed": False}
    send = redeem_token(token, effective_profile, reporter, retry=False)
    name = resolve_node_name(effective_profile, name)
    reply, own = enroll(paths, token, name, send, reporter, place)
    return _finish_join(reply, own, profile, data if own is paths else own.data, reporter)


@explain_setup_errors()
def request_admission(
    profile: str | None, data: Path | None, name: str | None, at: str | None, reporter: Reporter
) -> dict[str, object]:
    """Find a cluster, and join it with an operator's approval. Return the result for `--json`."""
    await_starting_node(profile, data, Need.NODE, reporter)
    paths = NodePaths(locate_usable(profile, data, reporter.warn))
    require_no_unfinished_leave(paths)
    if not holds_standalone_node(paths) and (member := read_identity(paths)):
        if intent.pending(paths) == "join":
            _finish_interrupted_join(paths, profile, data, reporter)
            return _describe_member(member, paths) | {"role": None, "changed": True}
        raise UserError(
            f"{paths.data} already holds {member.node_id}, a member of cluster "
            f"{member.incarnation[:8]}. To join again, as after a revocation, first run "
            "`ringrift leave`, or choose another directory with --data"
        )
    effective_profile = _resolve_profile(paths, profile)
    settings = load_settings(effective_profile, os.environ)
    name = resolve_node_name(effective_profile, name)
    only = None if at is None else parse_place(at, settings, "--at")
    if not holds_standalone_node(paths):
        _save_first_profile(paths, profile)
        intent.record(paths, "join")
    reporter.note("Searching for clusters.")
    place, info = choose_cluster(search_clusters(settings, only), reporter)
    pairing = Pairing(place, info, parse_proxy(settings.peers.proxy), reporter)
    reply, paths = enroll(paths, pairing.token, name, pairing.send, reporter, place)
    return _finish_join(reply, paths, profile, data, reporter)


def _choose_directory(profile: str | None, data: Path | None, reporter: Reporter) -> NodePaths:
    """Return the machine's node. Beside a member, `--profile` adds a second membership."""
    if profile is not None and data is None:
        own = resolve_data_directory(profile, None)
        if any(map(is_member, list_other_directories(own))):
            require_owner(own)
            return NodePaths(own)
    await_starting_node(profile, data, Need.NODE, reporter)
    return NodePaths(locate_usable(profile, data, reporter.warn))


def _resolve_profile(paths: NodePaths, profile: str | None) -> str:
    return profile or read_profile_name(paths) or DEFAULT_PROFILE


def _save_first_profile(paths: NodePaths, profile: str | None) -> None:
    """Record a new directory's profile first, for a command that is repeated without options."""
    if profile not in (None, DEFAULT_PROFILE) and not holds_node(paths):
        with suppress(SettingsError):  # The caller reports it.
            load_settings(profile, os.environ)
            make_directory(paths)
            save_profile_name(paths, profile)


def _finish_interrupted_join(
    paths: NodePaths, profile: str | None, data: Path | None, reporter: Reporter
) -> None:
    """Perform the steps that follow the storing of a membership, here or beside this node."""
    discard_unused_key(paths)
    if has_joined(paths):
        _finish_setup(paths, profile, data, reporter)
        intent.complete(paths)
        reporter.info(f"Finished the interrupted join in {paths.data}.")
        suggest_import(paths, reporter)


def _finish_join(
    reply: JoinReply, paths: NodePaths, profile: str | None, data: Path | None, reporter: Reporter
) -> dict[str, object]:
    _finish_setup(paths, profile, data, reporter)
    reporter.info(_format_join_reply(reply, paths, format_target_options(profile, data)))
    member = {"member": reply.node, "cluster": reply.incarnation, "data": str(paths.data)}
    return {**member, "role": reply.role, "changed": True}


def _describe_member(identity: Identity, paths: NodePaths) -> dict[str, object]:
    return {"member": identity.node_id, "cluster": identity.incarnation, "data": str(paths.data)}


def _initialize_cluster(paths: NodePaths, name: str, timing: Timing, root: Path | None) -> str:
    """Create a cluster or convert a standalone node in a locked directory; return a summary."""
    now = dt.datetime.now(dt.UTC)
    saved = find_root_key(paths, root)  # by an interrupted attempt

    def keep_root(pem: bytes) -> None:
        if saved is None:
            _write_root_key(paths, root, pem)
        else:
            intent.record(paths, "init")

    if finish_conversion(paths, int(now.timestamp() * 1000)):
        return f"Finished the interrupted init in {paths.data}."
    identity = read_identity(paths)
    if identity is None or has_joined(paths):
        require_unused(paths)
        identity = create_cluster(
            paths,
            name,
            timing,
            lambda count: secrets.token_hex(count)[:count],
            now,
            keep_root,
            saved,
        )
        summary = f"{identity.node_id} created cluster {identity.incarnation[:8]} in {paths.data}."
    else:
        convert_standalone(paths, identity, timing, now, keep_root, saved)
        summary = (
            f"{identity.node_id} in {paths.data} is now the first voter of a cluster that other "
            "machines can join. It keeps its games, models and ratings."
        )
    return summary


def _require_free_root(path: Path) -> None:
    if os.path.lexists(path):
        raise UserError(f"{path} exists; choose another file with --root")


def _write_root_key(paths: NodePaths, path: Path | None, pem: bytes) -> None:
    path = path or choose_root_path(pem)
    _require_free_root(path)
    intent.record(paths, "init")
    record_root_location(paths, path, pem)
    try:
        remove_abandoned(path.parent)
        write_private_file(path, pem)
    except OSError as error:
        if not is_disk_full(error):  # Nothing has changed, so a node may start here.
            intent.clear(paths)
        problem = f"The root key cannot be written to {path} ({error.strerror})"
        raise UserError(f"{problem}; choose another file with --root") from error


def _finish_setup(
    paths: NodePaths, profile: str | None, data: Path | None, reporter: Reporter
) -> None:
    """Save a non-default profile name, and warn if this machine has other cluster memberships."""
    if profile is not None and is_supervised(paths):
        if absolute_profile(profile) != read_profile_name(paths):
            reporter.warn("the running node keeps its profile until you start it with another.")
    elif profile is not None and profile != DEFAULT_PROFILE:
        save_profile_name(paths, profile)
    if data is None and is_member(paths):
        for other in filter(is_member, list_other_directories(paths.data)):
            reporter.warn(
                f"this machine has another membership in {other.data}. Use --data to choose one."
            )


def _format_init_steps(paths: NodePaths, root: Path, options: str) -> str:
    start = "" if is_supervised(paths) else f"`ringrift node{options}` here, then "
    return (
        f"Next: {start}`ringrift join` on each other machine, and `ringrift tui{options}` here to "
        f"admit them. For an unattended machine, use `ringrift token create{options}`.\n"
        f"The root key is in {root}. While it is there, each new voter can sign certificates too. "
        "Once the voters have joined, move it to a safe place off this machine."
    )


def _format_join_reply(reply: JoinReply, paths: NodePaths, options: str) -> str:
    joined = f"{reply.node} joined cluster {reply.incarnation[:8]} as {reply.role}."
    if reply.role not in USER_ROLES:
        return f"{joined} Next: ringrift {'tui' if is_supervised(paths) else 'node'}{options}"
    return (
        f"{joined} Next: ringrift tui{options}\n"
        f"Commands connect to the cluster's nodes automatically; see `ringrift remote{options}`. "
        f"Keep the credentials in {paths.tls} private. They are valid for 30 days, and any command "
        "renews them once they are a day old."
    )
