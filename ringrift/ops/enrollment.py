"""Enroll in a cluster with a join token."""

import os
import random
import shlex
import socket
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from pathlib import Path

from msgspec.structs import replace

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.errors import UserError
from ringrift.base.writing import create_directory, write_private_file
from ringrift.client import (
    ClientError,
    CredentialsError,
    NotRunningError,
    RefusedError,
    request_join,
)
from ringrift.client.known_nodes import save_join_urls
from ringrift.client.renewal import replace_if_expired
from ringrift.node.lifecycle import intent
from ringrift.node.lifecycle.create import (
    build_join_request,
    complete_join,
    discard_unused_key,
    prepare_to_join,
)
from ringrift.node.lifecycle.leave import has_left_with_token
from ringrift.node.lifecycle.restore_target import (
    archive_node_files,
    find_standalone_archive,
    format_import_command,
    is_archive_interrupted,
)
from ringrift.node.net import credentials
from ringrift.ops import Reporter
from ringrift.ops.cluster_search import search_clusters
from ringrift.ops.join_token import TokenSource
from ringrift.ops.local_node import is_supervised, lock_for_setup
from ringrift.ops.startup import explain_setup_errors
from ringrift.registry.connection import Warn
from ringrift.settings.directory import (
    Identity,
    NodePaths,
    PathError,
    lock_data_directory,
    make_directory,
    read_identity,
)
from ringrift.settings.location.contents import holds_standalone_node
from ringrift.settings.profile import load_settings, sanitize_name
from ringrift.settings.schema import Settings
from ringrift.wire import certificates
from ringrift.wire.join import JoinReply, JoinRequest, Place, Token, TokenFormatError
from ringrift.wire.proxy import Proxy, parse_proxy

MIN_BACKOFF_S = 2.0
MAX_BACKOFF_S = 30.0

USER_ROLES = ("operator", "viewer")
UNUSABLE_KEY_CODES = ("key_in_use", "member_exists", "token_role_mismatch")
"""The refusals of a key whose member was revoked, or has a role that the token does not grant."""

SendJoin = Callable[[JoinRequest], JoinReply]


def has_joined(paths: NodePaths) -> bool:
    """Return whether the directory holds an identity with credentials for any cluster."""
    return paths.identity.exists() and (paths.tls / credentials.CHAIN).exists()


def begin_join(paths: NodePaths, source: TokenSource) -> Token:
    """Record a pending join in the data directory, then read the join token.

    Raises:
        PathError: The pending join cannot be recorded.
        TokenFormatError: The token is missing or invalid.
    """
    require_no_unfinished_leave(paths)
    if not has_joined(paths):
        intent.record(paths, "join")
    return source.read()


def require_no_unfinished_leave(paths: NodePaths) -> None:
    """Raise `PathError` if the directory holds parts of two nodes, which only `leave` can sort."""
    if intent.pending(paths) == "leave":
        raise PathError(f"The leave in {paths.data} did not finish. Run `ringrift leave` again")


def find_existing_member(paths: NodePaths, token: Token, reporter: Reporter) -> Identity | None:
    """Return the directory's identity in the token's cluster, or None if it has not joined.

    Raises:
        PathError: The directory belongs to a different cluster.
        CertificateError: Its credentials are damaged.
    """
    identity = read_identity(paths)
    if identity is None or holds_standalone_node(paths):
        return None
    own = credentials.read(paths.tls)
    # Disaster recovery changes the cluster ID but keeps the root certificate.
    if own is None or own.root != certificates.read_certificates(token.root.encode())[0]:
        elsewhere = shlex.quote(f"{paths.data}-{token.incarnation[:8]}")
        raise PathError(
            f"{paths.data} already holds {identity.node_id}, a member of cluster "
            f"{identity.incarnation[:8]}, but the token is for cluster {token.incarnation[:8]}. "
            f"Run `ringrift leave` first, or use another directory, as in `--data {elsewhere}`"
        )
    if identity.incarnation != token.incarnation:
        reporter.warn(
            f"the cluster ID of this node ({identity.incarnation[:8]}) and of the token "
            f"({token.incarnation[:8]}) differ because of a recovery. If the token is newer, run "
            "the rejoin command that the recovery printed."
        )
    return identity


def enroll(
    paths: NodePaths,
    token: Token,
    name: str,
    send: SendJoin,
    reporter: Reporter,
    at: Place | None = None,
) -> tuple[JoinReply, NodePaths]:
    """Join a cluster, and return its reply and the directory that holds the credentials.

    A standalone node keeps running until the cluster has admitted this machine. It is then
    archived, unless the new member is an operator or viewer. The address `at` is kept, for a
    voter that does not advertise it.
    """
    if not holds_standalone_node(paths):
        with lock_data_directory(paths):
            if is_archive_interrupted(paths):
                archive_node_files(paths, set(), keep_key=True)
            prepare_to_join(paths)
            reply = _request_membership(paths, token, name, send)
            _store_membership(paths, token, reply, at)
    else:
        if not is_supervised(paths):
            require_stopped(paths)  # Fail before the token is used.
        reply = _request_membership(paths, token, name, send)
        if reply.role in USER_ROLES:
            return reply, _store_beside_node(paths, token, reply, at)
        with lock_for_setup(paths, reporter):
            intent.record(paths, "join")
            archive_node_files(paths, set(), keep_key=True)
            _store_membership(paths, token, reply, at)
    suggest_import(paths, reporter)
    return reply, paths


def _request_membership(paths: NodePaths, token: Token, name: str, send: SendJoin) -> JoinReply:
    """Join with the key of an interrupted attempt, which the cluster may already have admitted."""
    try:
        return send(build_join_request(paths, token, name))
    except UserError as error:
        cause = error.__cause__
        if not (isinstance(cause, RefusedError) and cause.code in UNUSABLE_KEY_CODES):
            raise
    discard_unused_key(paths)
    return send(build_join_request(paths, token, name))


def suggest_import(paths: NodePaths, reporter: Reporter) -> None:
    """Report how to import the games and models of the standalone node that a join replaced."""
    if command := format_import_command(paths, find_standalone_archive(paths)):
        reporter.info(
            f"The standalone node's games and models are kept. To add them to the cluster, run: "
            f"{command}"
        )


def require_stopped(paths: NodePaths) -> None:
    """Raise `PathError` if a node is running in the directory."""
    with lock_data_directory(paths):
        pass


def _store_membership(paths: NodePaths, token: Token, reply: JoinReply, at: Place | None) -> None:
    if reply.role in USER_ROLES:
        save_join_urls(paths.data, token, reply)
    complete_join(paths, token, reply, at)
    intent.complete(paths)


def _store_beside_node(
    paths: NodePaths, token: Token, reply: JoinReply, at: Place | None
) -> NodePaths:
    """Give an operator's or viewer's credentials a directory beside the standalone node."""
    own = NodePaths(paths.data.with_name(sanitize_name(f"{reply.role}-{reply.node[-6:]}")))
    make_directory(own)
    create_directory(own.tls, 0o700)
    # The key is copied, because a repeated join needs it where it was.
    write_private_file(own.tls / credentials.KEY, (paths.tls / credentials.KEY).read_bytes())
    _store_membership(own, token, reply, at)
    discard_unused_key(paths)
    intent.clear(paths)
    return own


def redeem_token(token: Token, profile: str, reporter: Reporter, *, retry: bool) -> SendJoin:
    """Return the function that joins with a token.

    It retries a transient failure if `retry` is set, and otherwise raises `UserError` with exit
    code 1.
    """
    settings = load_settings(profile, os.environ)

    def send(join: JoinRequest) -> JoinReply:
        def post(token: Token, proxy: Proxy | None) -> JoinReply:
            return request_join(token, join, proxy)

        request = partial(_post_with_discovery, post, token, settings)
        return _send(request, "join", reporter, retry=retry)

    return send


def renew_with_token(
    paths: NodePaths, token: Token, profile: str, reporter: Reporter, *, retry: bool
) -> bool:
    """Replace a member's certificate if it has expired, and return whether it had.

    It takes no lock, because a running node loads the result. Failures are as in `redeem_token`.
    """
    settings = load_settings(profile, os.environ)
    request = partial(
        _post_with_discovery, partial(replace_if_expired, paths.data), token, settings
    )
    is_renewed = _send(request, "renew the expired certificate", reporter, retry=retry)
    if is_renewed:
        reporter.info(f"Renewed the expired certificate in {paths.data}. The ID and data are kept.")
    return is_renewed


def _post_with_discovery[T](
    post: Callable[[Token, Proxy | None], T], token: Token, settings: Settings
) -> T:
    """Try the token's addresses, then discovered ones. TLS verifies both with the token's root."""
    proxy = parse_proxy(settings.peers.proxy)
    try:
        return post(token, proxy)
    except (NotRunningError, CredentialsError) as error:
        found = search_clusters(settings).list_places(token.incarnation)
        if places := tuple(place for place in found if place not in token.places):
            # The original addresses stay, so that an impostor cannot end the retries.
            return post(replace(token, places=places + token.places), proxy)
        if isinstance(error, CredentialsError):
            raise
        raise NotRunningError(
            f"{error} Check that no firewall blocks port {token.places[0].port}. For a voter "
            "behind NAT, run `ringrift join` with --at HOST. If the voters' addresses have "
            "changed, create a new token."
        ) from error


def _send[T](request: Callable[[], T], purpose: str, reporter: Reporter, *, retry: bool) -> T:
    try:
        if retry:
            return with_backoff(request, time.sleep, random.Random(), reporter.note)
        return request()
    except ClientError as error:
        if is_transient(error):
            raise UserError(f"Could not {purpose}: {error}", exit_code=1) from error
        raise UserError(
            f"Could not {purpose}: {str(error).rstrip('.')}. Get a new token from "
            "`ringrift token create`"
        ) from error


def is_transient(error: ClientError) -> bool:
    """Return whether the same join request may succeed later."""
    if isinstance(error, RefusedError):
        busy = error.status in (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
        return busy or error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    return isinstance(error, NotRunningError)


def with_backoff[T](
    request: Callable[[], T], sleep: Callable[[float], None], rng: random.Random, note: Warn
) -> T:
    """Repeat a request until it succeeds or fails permanently, with jittered backoff."""
    failures = 0
    while True:
        try:
            return request()
        except ClientError as error:
            if not is_transient(error):
                raise
            failures += 1
            ceiling_s = compute_backoff_s(failures, MIN_BACKOFF_S, MAX_BACKOFF_S)
            delay_s = rng.uniform(ceiling_s / 4, ceiling_s)
            note(f"Could not join, retrying in {delay_s:.1f} s: {error}")
        sleep(delay_s)


def resolve_node_name(profile: str, name: str | None) -> str:
    """Return the validated `--name`, the profile's node name or the host name."""
    if name is None:
        return sanitize_name(
            load_settings(profile, os.environ).node.name or socket.gethostname().split(".")[0]
        )
    sanitized = sanitize_name(name)
    if sanitized != name:
        raise UserError(
            f"--name {name!r}: use up to 48 letters, digits, - and _, as in {sanitized!r}"
        )
    return name


@explain_setup_errors()
def join_if_needed(
    directory: Path, source: TokenSource, profile: str, reporter: Reporter, *, is_default: bool
) -> None:
    """Join a cluster or renew an expired certificate, retrying while it is unreachable.

    A standalone node is replaced only if it is stopped, and `--data` was omitted (`is_default`).
    """
    paths = NodePaths(directory)
    was_pending = intent.pending(paths) is not None
    try:
        token = begin_join(paths, source)
    except TokenFormatError as error:
        if not has_joined(paths):
            raise
        reporter.warn(f"ignoring the token because this node has already joined a cluster. {error}")
        return
    member = find_existing_member(paths, token, reporter)
    if member is None:
        if not was_pending and has_left_with_token(paths, token):
            intent.clear(paths)
            raise PathError(
                f"{paths.data} has left the cluster that this token is for. To join it again, run "
                "`ringrift join`"
            )
        if holds_standalone_node(paths) and not is_default:
            raise PathError(
                f"{paths.data} already holds a standalone node. Replace it with `ringrift join`, "
                "or choose another directory with --data"
            )
        require_stopped(paths)
        send = redeem_token(token, profile, reporter, retry=True)
        reply, _ = enroll(paths, token, resolve_node_name(profile, None), send, reporter)
        reporter.info(f"Joined cluster {reply.incarnation[:8]} as {reply.node} ({reply.role}).")
    else:
        try:
            # A voter must not wait, because it may be the signer, and it can renew while running.
            renew_with_token(paths, token, profile, reporter, retry=not member.votes)
        except UserError as error:
            # A service keeps its old token. The running node reports the expiry and awaits the fix.
            reporter.warn(str(error))
