"""Enroll in a cluster with a join token. Shared by `join`, `node` and `up`."""

import random
import shlex
import sys
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus

from ringrift.base.backoff import compute_backoff_s
from ringrift.cli.shared.target import (
    exit_on_setup_error,
    fail,
    require_settings,
    resolve_node_name,
    warn,
)
from ringrift.client import ClientError, NotRunningError, RefusedError, request_join
from ringrift.node.lifecycle import intent
from ringrift.node.lifecycle.create import build_join_request, complete_join, prepare_to_join
from ringrift.node.lifecycle.known_nodes import save_join_urls
from ringrift.node.net import certificates, credentials
from ringrift.node.runtime.directory import (
    Identity,
    NodePaths,
    PathError,
    lock_data_directory,
    read_identity,
)
from ringrift.ops.join_token import TokenSource
from ringrift.wire.join import JoinReply, Token
from ringrift.wire.proxy import parse_proxy
from ringrift.wire.text import printable

MIN_BACKOFF_S = 2.0
MAX_BACKOFF_S = 30.0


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


def find_existing_member(paths: NodePaths, token: Token) -> Identity | None:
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
        warn(
            f"the cluster ID of this node ({identity.incarnation[:8]}) and of the token "
            f"({token.incarnation[:8]}) differ because of a recovery. If the token is newer, run "
            "the rejoin command that the recovery printed."
        )
    return identity


def enroll(
    paths: NodePaths, token: Token, profile: str, name: str | None, *, retry: bool
) -> JoinReply:
    """Join the token's cluster and store the issued credentials.

    Exits with code 2 on a permanent failure. A transient failure is retried if `retry` is set,
    and exits with code 1 otherwise.
    """
    proxy = parse_proxy(require_settings(profile).peers.proxy)
    name = resolve_node_name(profile, name)
    with exit_on_setup_error(), lock_data_directory(paths):
        prepare_to_join(paths)
        request = partial(request_join, token, build_join_request(paths, token, name), proxy)
        try:
            reply = with_backoff(request, time.sleep, random.Random()) if retry else request()
        except ClientError as error:
            if is_transient(error):
                fail(f"Could not join: {error}", 1)
            fail(f"Could not join: {error} Get a new token from `ringrift token create`", 2)
        complete_join(paths, token, reply)
        if reply.role in ("operator", "viewer"):
            save_join_urls(paths.data, token, reply)
        intent.complete(paths)
    return reply


def is_transient(error: ClientError) -> bool:
    """Return whether the same join request may succeed later."""
    if isinstance(error, RefusedError):
        busy = error.status in (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
        return busy or error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    return isinstance(error, NotRunningError)


def with_backoff(
    request: Callable[[], JoinReply], sleep: Callable[[float], None], rng: random.Random
) -> JoinReply:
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
            message = f"Could not join, retrying in {delay_s:.1f} s: {error}"
            print(printable(message), file=sys.stderr, flush=True)
        sleep(delay_s)
