"""A voter's bounded, in-memory table of join requests. This module does no I/O."""

from collections.abc import Callable
from dataclasses import dataclass, field

from ringrift.node.net.joining import JoinRateLimiter
from ringrift.wire.http.requests import RequestError
from ringrift.wire.join import JoinReply, JoinRequest
from ringrift.wire.pairing import MAX_PENDING_REQUESTS, REQUEST_LIFETIME_S

MAX_REQUESTS_PER_ADDRESS = 4
"""More than one, because NAT and userspace Tailscale give several machines the same address."""


@dataclass(slots=True)
class PendingJoin:
    """A machine's request to join.

    Attributes:
        join: The join to perform after an approval. The voter generated its secret and never
            sends it, so the approval can admit only this key.
        key: The fingerprint of that key.
        address: The machine's IP address.
        voter_nonce: The voter's contribution to the code.
        code: The code, once the machine has revealed its nonce.
        reply: The result of the join, kept in case its response is lost.
    """

    join: JoinRequest = field(repr=False)
    key: str
    address: str
    voter_nonce: str
    expires_at: float = 0.0
    code: str | None = None
    is_denied: bool = False
    reply: JoinReply | None = None


class JoinQueue:
    """The unexpired requests by commitment. `now` returns monotonic seconds."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._requests: dict[str, PendingJoin] = {}
        # Each new request is a guess at another request's code, even if it is withdrawn.
        self._limiter = JoinRateLimiter(now)

    def reserve(self, commitment: str, address: str) -> None:
        """Count a new request. Raises `RequestError` instead of evicting an earlier request."""
        self._expire()
        if commitment in self._requests:
            raise RequestError(409, "This join request already exists", "join_request_exists")
        addresses = [each.address for each in self._requests.values() if each.reply is None]
        if (
            len(addresses) >= MAX_PENDING_REQUESTS
            or addresses.count(address) >= MAX_REQUESTS_PER_ADDRESS
            or not self._limiter.try_acquire()
        ):
            raise RequestError(429, "too many join requests; try again later, or use a token")

    def add(self, commitment: str, request: PendingJoin) -> None:
        """Store a request that `reserve` has just accepted.

        It replaces an earlier request of the same machine, whose process was probably killed.
        """
        self._requests = {
            name: each
            for name, each in self._requests.items()
            if (each.key, each.address) != (request.key, request.address)
        }
        request.expires_at = self._now() + REQUEST_LIFETIME_S
        self._requests[commitment] = request

    def get(self, commitment: str) -> PendingJoin:
        """Return a request. Raises `RequestError` if it is unknown, expired or denied."""
        self._expire()
        request = self._requests.get(commitment)
        if request is None:
            message = "The join request has expired, or the voter has restarted"
            raise RequestError(404, message, "join_request_unknown")
        if request.is_denied:
            raise RequestError(403, "An operator denied the join request", "join_request_denied")
        return request

    def remove(self, commitment: str) -> None:
        del self._requests[commitment]

    def list_waiting(self) -> dict[str, PendingJoin]:
        """Return the requests that operators see by code, oldest first."""
        self._expire()
        return {
            each.code: each
            for each in self._requests.values()
            if each.code is not None and not each.is_denied and each.reply is None
        }

    def _expire(self) -> None:
        now = self._now()
        self._requests = {key: it for key, it in self._requests.items() if it.expires_at > now}
