"""Join without a token: choose a discovered cluster, compare a code and wait for the approval."""

import secrets
import time
from contextlib import suppress

import msgspec

from ringrift.base.errors import UserError
from ringrift.base.signals import exit_on_termination
from ringrift.client import ClientError
from ringrift.client.addresses import peer_url
from ringrift.client.enrollment import post_with_failover
from ringrift.ops import Reporter
from ringrift.ops.cluster_search import SearchResult, format_cluster
from ringrift.ops.enrollment import is_transient
from ringrift.wire import certificates
from ringrift.wire import pairing as p
from ringrift.wire.join import JoinReply, JoinRequest, Place, Token, hash_secret
from ringrift.wire.proxy import Proxy
from ringrift.wire.text import printable

POLL_INTERVAL_S = 1.0
MAX_LISTED_REASONS = 8


def choose_cluster(found: SearchResult, reporter: Reporter) -> tuple[Place, p.ClusterInfo]:
    """Return the only cluster that accepts requests, or the user's choice. Raises `UserError`."""
    clusters = [each for each in found.list_clusters() if each[1].refusal is None]
    if not clusters:
        refusals = [f"{format_cluster(at, it)}: {it.refusal}" for at, it in found.nodes.items()]
        reasons = [*refusals, *found.notes][:MAX_LISTED_REASONS]
        raise UserError(
            "Found no cluster that accepts join requests.\n"
            + "".join(f"  {printable(reason)}\n" for reason in reasons)
            + _suggest_fix(found),
            exit_code=1,
        )
    if len(clusters) == 1:
        reporter.note(f"Found {format_cluster(*clusters[0])}.")
        return clusters[0]
    choices = {str(number): each for number, each in enumerate(clusters, 1)}
    for number, each in choices.items():
        reporter.note(f"  {number}. {format_cluster(*each)}")
    answer = reporter.ask(f"Join which cluster? [1-{len(choices)}] ")
    if answer not in choices:
        raise UserError(f"Expected a number from 1 to {len(choices)}. Nothing was changed")
    return choices[answer]


def _suggest_fix(found: SearchResult) -> str:
    fix = (
        "`ringrift init` on the first machine, and keep its node running. If the network has no "
        "multicast, name that machine with --at HOST, or use a token"
    )
    if not found.blocked:
        return f"Run {fix}"
    return (
        f"Port {found.blocked[0].port} seems to be blocked. Allow TCP connections to it from this "
        f"machine. If there is no cluster yet, run {fix}"
    )


class Pairing:
    """One request to join a cluster.

    Attributes:
        token: The cluster's claimed ID and root, with this machine's nonce as the secret.
    """

    def __init__(
        self, place: Place, info: p.ClusterInfo, proxy: Proxy | None, reporter: Reporter
    ) -> None:
        self.token = Token(info.cluster, (place,), info.root, secrets.token_bytes(32))
        self._nonce = self.token.secret.hex()
        self._url = peer_url(place)
        self._proxy = proxy
        self._reporter = reporter
        root = certificates.read_root(info.root.encode())
        self._context = certificates.create_anonymous_context(root)

    def send(self, join: JoinRequest) -> JoinReply:
        """Return the membership once both ends have confirmed. Raises `UserError` otherwise."""
        try:
            with exit_on_termination():
                self._confirm(self._open(join))
                return self._await_approval()
        except ClientError as error:
            raise UserError(f"Could not join: {error}", exit_code=1) from error
        except BaseException:  # A closed terminal causes SIGHUP, or an error from the prompt.
            with suppress(ClientError):  # The request also expires.
                self._post(p.POLL_PATH, p.PairPoll(self._nonce, "withdraw"), p.PairResult)
            raise

    def _open(self, join: JoinRequest) -> str:
        """Submit the request, and return its code."""
        request = p.PairRequest(join.name, join.request, hash_secret(self._nonce))
        reply = self._post(p.PAIR_PATH, request, p.PairReply)
        self._post(p.POLL_PATH, p.PairPoll(self._nonce, "reveal"), p.PairResult)
        return p.compute_code(
            cluster=self.token.incarnation,
            root=self.token.root,
            name=join.name,
            key=certificates.fingerprint(certificates.verify_csr(join.request.encode())),
            member_nonce=self._nonce,
            voter_nonce=reply.nonce,
        )

    def _confirm(self, code: str) -> None:
        self._reporter.note(
            f"\n    Code: {code}\n\n"
            "On a voter of your cluster, admit this machine in `ringrift tui`, or run:\n"
            f"    ringrift admit {code} --role voter    # omit --role for a worker\n"
        )
        answer = self._reporter.ask("Does your cluster show the same code? [y/N] ")
        if answer.lower() not in ("y", "yes"):
            raise UserError("Not joining, because the code was not confirmed")

    def _await_approval(self) -> JoinReply:
        deadline = time.monotonic() + p.REQUEST_LIFETIME_S
        reported = ""
        while time.monotonic() < deadline:
            state = "Waiting for an operator to admit this machine."
            try:
                result = self._post(p.POLL_PATH, p.PairPoll(self._nonce, "confirm"), p.PairResult)
                if result.joined is not None:
                    return result.joined
            except ClientError as error:
                if not is_transient(error):
                    raise
                state = f"Retrying: {error}"
            if state != reported:
                reported = state
                self._reporter.note(state)
            time.sleep(POLL_INTERVAL_S)
        raise UserError("The join request has expired. Run `ringrift join` again", exit_code=1)

    def _post[T](self, path: str, message: msgspec.Struct, kind: type[T]) -> T:
        body = msgspec.json.encode(message)
        return post_with_failover(self._context, [self._url], path, body, kind, self._proxy)
