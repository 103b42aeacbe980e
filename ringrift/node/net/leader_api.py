"""Forward proposals, lease renewals and read barriers to the leader.

    LeaderClient ── this node leads ──────────────────▶ Voter
         └───────── link ──▶ the leader's LeaderApi ──▶ Voter

The local replica identifies the leader. Until it does, requests go to any connected peer, which
responds with a leader hint.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial

import msgspec
import trio

from ringrift.base.clock import Clock
from ringrift.cluster.pipeline.cluster.expiry import ClaimKey, LeaseTable
from ringrift.cluster.state.commands import Command, CommandError, decode_command, encode_command
from ringrift.cluster.state.results import Result
from ringrift.node.net.access import authorize_proposal
from ringrift.node.net.link import Link
from ringrift.node.net.pending import PendingRequests
from ringrift.node.raft.replica import (
    CommitResult,
    NotLeaderError,
    OutcomeUnknownError,
    Replica,
    ReplicaStoppedError,
)
from ringrift.node.raft.voter import Voter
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
        self.voter = voter
        self._leases = leases
        self._clock = clock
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
        except OutcomeUnknownError, ReplicaStoppedError:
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


class LeaderClient:
    """Sends requests to the current leader. Call `connect` to attach the local replica."""

    def __init__(
        self, node: str, links: Mapping[str, Link], clock: Clock, timeout_s: float
    ) -> None:
        self._node = node
        self._links = links
        self._clock = clock
        self._timeout_s = timeout_s
        self.requests = PendingRequests[LeaderResponse]()
        self._replica: Replica | None = None
        self._api: LeaderApi | None = None
        self._hint: str | None = None
        self._request_count = 0

    def connect(self, replica: Replica, api: LeaderApi | None) -> None:
        """Track the leader through `replica`. `api` is None on a non-voter."""
        self._replica = replica
        self._api = api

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
        deadline = self._clock.now() + self._timeout_s
        with self.requests.open(link.peer) as pending:
            if not link.send(build_request(pending.id)):
                raise NotLeaderError(None)
            # A frozen leader keeps its link open, so stop waiting once another node leads.
            while (
                not pending.finished.is_set()
                and self.leader_id in (None, link.peer)
                and self._clock.now() < deadline
            ):
                with self._clock.move_on_after(self._timeout_s / LEADER_CHECKS_PER_TIMEOUT):
                    await pending.finished.wait()
        if (response := pending.response) is None:
            raise OutcomeUnknownError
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
            leader = self._hint
            self._hint = None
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
