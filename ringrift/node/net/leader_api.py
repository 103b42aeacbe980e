"""Forward proposals, lease renewals and read barriers to the leader.

    LeaderClient ── this node leads ──────────────────▶ Voter
         └───────── link ──▶ the leader's LeaderApi ──▶ Voter

The local replica identifies the leader. Until it does, requests go to any connected peer, which
responds with a leader hint.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

import msgspec
import trio

from ringrift.node.net.access import authorize_proposal
from ringrift.node.net.link import Link
from ringrift.node.pipeline.cluster.expiry import ClaimKey, LeaseTable
from ringrift.node.raft.replica import (
    CommitResult,
    NotLeaderError,
    OutcomeUnknownError,
    Replica,
    ReplicaStoppedError,
)
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.clock import Clock
from ringrift.node.state.commands import Command, CommandError, decode_command, encode_command
from ringrift.node.state.results import Result
from ringrift.wire import peer as p

MAX_CONCURRENT_REQUESTS = 2_048
"""Requests beyond this limit fail, and their senders must retry."""
LEADER_CHECKS_PER_TIMEOUT = 20
"""How many times a pending request checks for a leader change before it times out."""

LeaderRequest = p.Propose | p.Barrier | p.Renew
LeaderResponse = p.Proposed | p.BarrierReply | p.Renewed | p.RequestFailed

_encode_result = msgspec.msgpack.Encoder().encode
_decode_result = msgspec.msgpack.Decoder[Result](Result).decode


class LeaderApi:
    """Serves leader-only requests while this node is the leader."""

    def __init__(self, voter: Voter, leases: LeaseTable, clock: Clock) -> None:
        self.voter, self._leases, self._clock = voter, leases, clock
        self._in_flight = 0

    def renew(self, node: str, claims: Iterable[ClaimKey]) -> tuple[ClaimKey, ...]:
        """Renew a node's leases and return its stale claims. Raises `NotLeaderError`."""
        self._require_leadership()
        voter = self.voter
        return self._leases.renew(voter.term, voter.state, node, claims, self._clock.now())

    def authorize(self, peer: str, session: int, command: Command) -> str | None:
        """Return the reason to reject a peer's proposal, or None if it is allowed.

        Raises:
            NotLeaderError: This node is not the leader.
            OutcomeUnknownError: Entries from earlier terms have not been applied, so the member
                table may be incomplete.
        """
        self._require_leadership()
        if self.voter.state.term < self.voter.term:
            raise OutcomeUnknownError
        return authorize_proposal(self.voter.state, peer, session, command)

    def handle_request(self, nursery: trio.Nursery, link: Link, request: LeaderRequest) -> None:
        """Respond to a peer's request, starting a task if the request needs consensus."""
        if isinstance(request, p.Renew):
            try:
                link.send(p.Renewed(request.request, self.renew(link.peer, request.claims)))
            except NotLeaderError as error:
                link.send(p.RequestFailed(request.request, "not_leader", error.leader_id))
        elif self._in_flight >= MAX_CONCURRENT_REQUESTS:
            link.send(p.RequestFailed(request.request, "unknown"))
        else:
            self._in_flight += 1
            nursery.start_soon(self._respond, link, request)

    async def _respond(self, link: Link, request: p.Propose | p.Barrier) -> None:
        request_id = request.request
        try:
            if isinstance(request, p.Barrier):
                link.send(p.BarrierReply(request_id, await self.voter.read_barrier()))
            else:
                done = await self._commit(link.peer, request)
                link.send(p.Proposed(request_id, done.index, _encode_result(done.result)))
        except NotLeaderError as error:
            link.send(p.RequestFailed(request_id, "not_leader", error.leader_id))
        except (OutcomeUnknownError, ReplicaStoppedError):
            link.send(p.RequestFailed(request_id, "unknown"))
        except CommandError as error:
            link.send(p.RequestFailed(request_id, "refused", None, str(error)[:500]))
        finally:
            self._in_flight -= 1

    async def _commit(self, peer: str, proposal: p.Propose) -> CommitResult:
        command = decode_command(proposal.command)
        refusal = self.authorize(peer, proposal.session, command)
        if refusal is not None:
            raise CommandError(refusal)
        return await self.voter.commit(proposal.session, proposal.seq, command)

    def _require_leadership(self) -> None:
        if self.voter.leader_id != self.voter.node_id:
            raise NotLeaderError(self.voter.leader_id)


@dataclass(slots=True, eq=False)
class _PendingRequest:
    """A request that is waiting for a response from `peer`."""

    peer: str
    finished: trio.Event = field(default_factory=trio.Event)
    response: LeaderResponse | None = None


class PendingRequests:
    """Matches responses to outstanding requests, which time out after `timeout_s`."""

    def __init__(self, clock: Clock, timeout_s: float) -> None:
        self._clock, self._timeout_s = clock, timeout_s
        self._pending: dict[int, _PendingRequest] = {}
        self._request_count = 0

    async def send(
        self,
        link: Link,
        build_request: Callable[[int], LeaderRequest],
        leader_changed: Callable[[], bool],
    ) -> LeaderResponse:
        """Send `build_request(request_id)` and wait for the response.

        Raises:
            NotLeaderError: The request could not be queued.
            OutcomeUnknownError: The request timed out, the link closed or the leader changed.
        """
        self._request_count += 1
        request_id = self._request_count
        pending = self._pending[request_id] = _PendingRequest(link.peer)
        try:
            if not link.send(build_request(request_id)):
                raise NotLeaderError(None)
            deadline = self._clock.now() + self._timeout_s
            while (
                not pending.finished.is_set()
                and not leader_changed()
                and self._clock.now() < deadline
            ):
                with self._clock.move_on_after(self._timeout_s / LEADER_CHECKS_PER_TIMEOUT):
                    await pending.finished.wait()
        finally:
            del self._pending[request_id]
        if pending.response is None:
            raise OutcomeUnknownError
        return pending.response

    def on_response(self, peer: str, response: LeaderResponse) -> None:
        """Deliver a response, unless it is late or comes from the wrong peer."""
        pending = self._pending.get(response.request)
        if pending is not None and pending.peer == peer:
            pending.response = response
            pending.finished.set()

    def on_disconnected(self, peer: str) -> None:
        """Fail all outstanding requests to a peer."""
        for pending in self._pending.values():
            if pending.peer == peer:
                pending.finished.set()


class LeaderClient:
    """Sends requests to the current leader. Call `connect` to attach the local replica."""

    def __init__(self, node: str, links: Mapping[str, Link], requests: PendingRequests) -> None:
        self._node, self._links, self._requests = node, links, requests
        self._replica: Replica | None = None
        self._api: LeaderApi | None = None
        self._hint: str | None = None
        self._request_count = 0

    def connect(self, replica: Replica, api: LeaderApi | None) -> None:
        """Track the leader through `replica`. `api` is None on a non-voter."""
        self._replica, self._api = replica, api

    @property
    def leader_id(self) -> str | None:
        """The leader known to the local replica, if any."""
        return None if self._replica is None else self._replica.leader_id

    async def commit(self, session: int, seq: int, command: Command) -> CommitResult:
        """Commit a command through the leader and wait until it is also applied locally."""
        if (local := self._get_local_api()) is not None:
            done = await local.voter.commit(session, seq, command)
        else:
            data = encode_command(command)
            response = await self._send(
                lambda request_id: p.Propose(request_id, session, seq, data)
            )
            if not isinstance(response, p.Proposed):
                raise OutcomeUnknownError
            done = CommitResult(response.index, _decode_result(response.result))
        if self._replica is not None:
            await self._replica.feed(done.index - 1).wait_for_entries()
        return done

    async def barrier(self) -> int:
        """Return the current commit index. Raises `NotLeaderError` or `OutcomeUnknownError`."""
        if (local := self._get_local_api()) is not None:
            return await local.voter.read_barrier()
        response = await self._send(p.Barrier)
        if not isinstance(response, p.BarrierReply):
            raise OutcomeUnknownError
        return response.index

    async def renew(self, claims: tuple[ClaimKey, ...]) -> tuple[ClaimKey, ...]:
        """Renew this node's leases and return the claims that it no longer holds.

        After `NotLeaderError` or `OutcomeUnknownError`, the status of every claim is unknown.
        """
        if (local := self._get_local_api()) is not None:
            return local.renew(self._node, claims)
        stale: tuple[ClaimKey, ...] = ()
        for first in range(0, max(1, len(claims)), p.MAX_CLAIMS):
            batch = claims[first : first + p.MAX_CLAIMS]
            response = await self._send(partial(p.Renew, claims=batch))
            if not isinstance(response, p.Renewed):
                raise OutcomeUnknownError
            stale += response.stale
        return stale

    def _get_local_api(self) -> LeaderApi | None:
        return self._api if self.leader_id == self._node else None

    async def _send(self, build_request: Callable[[int], LeaderRequest]) -> LeaderResponse:
        link = self._choose_link()
        # A frozen leader keeps its link open, so stop waiting once another node leads.
        leader_changed = lambda: self.leader_id not in (None, link.peer)  # noqa: E731
        response = await self._requests.send(link, build_request, leader_changed)
        if not isinstance(response, p.RequestFailed):
            return response
        match response.why:
            case "not_leader":
                self._hint = response.leader
                raise NotLeaderError(response.leader)
            case "unknown":
                raise OutcomeUnknownError
            case "refused":
                raise CommandError(response.text)

    def _choose_link(self) -> Link:
        """Return the link to the known or hinted leader. Otherwise, pick a peer round-robin."""
        leader = self.leader_id
        if leader is None:
            leader, self._hint = self._hint, None
        if leader is not None:
            link = self._links.get(leader)
            if link is None:
                raise NotLeaderError(leader)
            return link
        links = [self._links[peer] for peer in sorted(self._links)]
        if not links:
            raise NotLeaderError(None)
        self._request_count += 1
        return links[self._request_count % len(links)]
