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
from typing import TypeVar

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.errors import UserError
from ringrift.client import ClientError, NotRunningError, RefusedError, request_join
from ringrift.client.known_nodes import save_join_urls
from ringrift.client.renewal import replace_if_expired
from ringrift.connection import Warn
from ringrift.node.lifecycle import intent
from ringrift.node.lifecycle.create import build_join_request, complete_join, prepare_to_join
from ringrift.node.net import credentials
from ringrift.node.runtime.directory import (
    Identity,
    NodePaths,
    PathError,
    lock_data_directory,
    read_identity,
)
from ringrift.node.runtime.profile import load_settings, sanitize_name
from ringrift.ops import Reporter
from ringrift.ops.join_token import TokenSource
from ringrift.ops.startup import explain_setup_errors
from ringrift.wire import certificates
from ringrift.wire.join import JoinReply, Token, TokenFormatError
from ringrift.wire.proxy import parse_proxy

MIN_BACKOFF_S = 2.0
MAX_BACKOFF_S = 30.0

T = TypeVar("T")


def has_joined(paths: NodePaths) -> bool:
    """Return whether the directory holds an identity with credentials for any cluster."""
    return paths.identity.exists() and (paths.tls / credentials.CHAIN).exists()


def begin_join(paths: NodePaths, source: TokenSource) -> Token:
    """Record a pending join in the data directory, then read the join token.

    Raises:
        PathError: The pending join cannot be recorded.
        TokenFormatError: The token is missing or invalid.
    """
    if not has_joined(paths):
        intent.record(paths, "join")
    return source.read()


def find_existing_member(paths: NodePaths, token: Token, reporter: Reporter) -> Identity | None:
    """Return the directory's identity in the token's cluster, or None if it has no identity.

    Raises:
        PathError: The directory belongs to a different cluster.
        CertificateError: Its credentials are damaged.
    """
    identity = read_identity(paths)
    if identity is None:
        return None
    own = credentials.read(paths.tls)
    # Disaster recovery changes the cluster ID but keeps the root certificate.
    if own is None or own.root != certificates.read_certificates(token.root.encode())[0]:
        kind = "a standalone node" if own is None else "a member"
        elsewhere = shlex.quote(f"{paths.data}-{token.incarnation[:8]}")
        raise PathError(
            f"{paths.data} already holds {identity.node_id}, {kind} of cluster "
            f"{identity.incarnation[:8]}, but the token is for cluster {token.incarnation[:8]}. "
            f"Join in another directory, for example with `--data {elsewhere}`"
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
    profile: str,
    name: str | None,
    reporter: Reporter,
    *,
    retry: bool,
) -> JoinReply:
    """Join the token's cluster and store the issued credentials.

    A transient failure is retried if `retry` is set, and raises `UserError` with exit code 1
    otherwise.
    """
    proxy = parse_proxy(load_settings(profile, os.environ).peers.proxy)
    name = resolve_node_name(profile, name)
    with lock_data_directory(paths):
        prepare_to_join(paths)
        request = partial(request_join, token, build_join_request(paths, token, name), proxy)
        reply = _send(request, "join", reporter, retry=retry)
        complete_join(paths, token, reply)
        if reply.role in ("operator", "viewer"):
            save_join_urls(paths.data, token, reply)
        intent.complete(paths)
    return reply


def renew_with_token(
    paths: NodePaths, token: Token, profile: str, reporter: Reporter, *, retry: bool
) -> bool:
    """Replace a member's certificate if it has expired, and return whether it had.

    This takes no lock, because a running node loads the result. Failures are as for `enroll`.
    """
    proxy = parse_proxy(load_settings(profile, os.environ).peers.proxy)
    request = partial(replace_if_expired, paths.data, token, proxy)
    is_renewed = _send(request, "renew the expired certificate", reporter, retry=retry)
    if is_renewed:
        reporter.info(f"Renewed the expired certificate in {paths.data}. The ID and data are kept.")
    return is_renewed


def _send(request: Callable[[], T], purpose: str, reporter: Reporter, *, retry: bool) -> T:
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


def with_backoff(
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
def join_if_needed(directory: Path, source: TokenSource, profile: str, reporter: Reporter) -> None:
    """Join a cluster or renew an expired certificate, retrying while it is unreachable."""
    paths = NodePaths(directory)
    try:
        token = begin_join(paths, source)
    except TokenFormatError as error:
        if not has_joined(paths):
            raise
        reporter.warn(f"ignoring the token because this node has already joined a cluster. {error}")
        return
    member = find_existing_member(paths, token, reporter)
    if member is None:
        reply = enroll(paths, token, profile, None, reporter, retry=True)
        reporter.info(f"Joined cluster {reply.incarnation[:8]} as {reply.node} ({reply.role}).")
    else:
        try:
            # A voter must not wait, because it may be the signer, and it can renew while running.
            renew_with_token(paths, token, profile, reporter, retry=not member.votes)
        except UserError as error:
            # A service keeps its old token. The running node reports the expiry and awaits the fix.
            reporter.warn(str(error))
