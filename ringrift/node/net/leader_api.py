"""Has commands decided, leases renewed and reads made current by whoever leads.

    Gateway ── own voter leads ───────────────────────────▶ Voter
       └────── link ──▶ LeaderApi of the node that leads ──▶ Voter

Who leads is known from the own replica, once it has one that hears of it; before that, any linked
peer is asked, and says whom to ask.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

import msgspec
import trio

from ringrift.node.net.access import authorize_proposal
from ringrift.node.net.link import Link
from ringrift.node.pipeline.expiry import ClaimKey, LeaseTable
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
"""Questions answered at once; beyond that askers have to ask again."""
LEADER_CHECKS_PER_TIMEOUT = 20
"""How often, while it waits, a question sees whether it is still asked of the right one."""

LeaderRequest = p.Propose | p.Barrier | p.Renew
LeaderResponse = p.Proposed | p.BarrierReply | p.Renewed | p.RequestFailed

_encode_result = msgspec.msgpack.Encoder().encode
_decode_result = msgspec.msgpack.Decoder[Result](Result).decode


class LeaderApi:
    """Does for all nodes what only a leader can, while this node's voter leads."""

    def __init__(self, voter: Voter, leases: LeaseTable, clock: Clock) -> None:
        self.voter, self._leases, self._clock = voter, leases, clock
        self._at_work = 0

    def renew(self, node: str, claims: Iterable[ClaimKey]) -> tuple[ClaimKey, ...]:
        """Renew a node's leases; returns its stale claims. Raises NotLeaderError."""
        self._require_lead()
        voter = self.voter
        return self._leases.renew(voter.term, voter.state, node, claims, self._clock.now())

    def authorize(self, peer: str, session: int, command: Command) -> str | None:
        """Why a peer may not propose a command, None when it may.

        Raises NotLeaderError while this voter does not lead, and OutcomeUnknownError while it has
        not applied yet all that was decided before it did: it may know nobody then.
        """
        self._require_lead()
        if self.voter.state.term < self.voter.term:
            raise OutcomeUnknownError
        return authorize_proposal(self.voter.state, peer, session, command)

    def handle_request(self, nursery: trio.Nursery, link: Link, question: LeaderRequest) -> None:
        """Have a peer's question answered on its link, in a task if that takes time."""
        if isinstance(question, p.Renew):
            try:
                link.send(p.Renewed(question.request, self.renew(link.peer, question.claims)))
            except NotLeaderError as error:
                link.send(p.RequestFailed(question.request, "not_leader", error.leader_id))
        elif self._at_work >= MAX_CONCURRENT_REQUESTS:
            link.send(p.RequestFailed(question.request, "unknown"))
        else:
            self._at_work += 1
            nursery.start_soon(self._answer, link, question)

    async def _answer(self, link: Link, question: p.Propose | p.Barrier) -> None:
        number = question.request
        try:
            if isinstance(question, p.Barrier):
                link.send(p.BarrierReply(number, await self.voter.read_barrier()))
            else:
                done = await self._decide(link.peer, question)
                link.send(p.Proposed(number, done.index, _encode_result(done.result)))
        except NotLeaderError as error:
            link.send(p.RequestFailed(number, "not_leader", error.leader_id))
        except (OutcomeUnknownError, ReplicaStoppedError):
            link.send(p.RequestFailed(number, "unknown"))
        except CommandError as error:
            link.send(p.RequestFailed(number, "refused", None, str(error)[:500]))
        finally:
            self._at_work -= 1

    async def _decide(self, peer: str, asked: p.Propose) -> CommitResult:
        command = decode_command(asked.command)
        refusal = self.authorize(peer, asked.session, command)
        if refusal is not None:
            raise CommandError(refusal)
        return await self.voter.commit(asked.session, asked.seq, command)

    def _require_lead(self) -> None:
        if self.voter.leader_id != self.voter.node_id:
            raise NotLeaderError(self.voter.leader_id)


@dataclass(slots=True, eq=False)
class _Open:
    """A question that was asked of `peer` and not answered yet."""

    peer: str
    ended: trio.Event = field(default_factory=trio.Event)
    answer: LeaderResponse | None = None


class PendingRequests:
    """The open questions of this node; `patience_s` is how long one waits for its answer."""

    def __init__(self, clock: Clock, timeout_s: float) -> None:
        self._clock, self._patience_s = clock, timeout_s
        self._open: dict[int, _Open] = {}
        self._asked = 0

    async def send(
        self, link: Link, question: Callable[[int], LeaderRequest], overtaken: Callable[[], bool]
    ) -> LeaderResponse:
        """Say `question(number)` and wait for what answers it, unless it is `overtaken`.

        Raises OutcomeUnknownError when no answer comes, and NotLeaderError when the question could
        not even be said.
        """
        self._asked += 1
        number = self._asked
        asked = self._open[number] = _Open(link.peer)
        try:
            if not link.send(question(number)):
                raise NotLeaderError(None)
            until = self._clock.now() + self._patience_s
            while not asked.ended.is_set() and not overtaken() and self._clock.now() < until:
                with self._clock.move_on_after(self._patience_s / LEADER_CHECKS_PER_TIMEOUT):
                    await asked.ended.wait()
        finally:
            del self._open[number]
        if asked.answer is None:
            raise OutcomeUnknownError
        return asked.answer

    def on_response(self, peer: str, answer: LeaderResponse) -> None:
        """Take an answer; one that nobody waits for (any more), or not of this peer, is dropped."""
        asked = self._open.get(answer.request)
        if asked is not None and asked.peer == peer:
            asked.answer = answer
            asked.ended.set()

    def on_disconnected(self, peer: str) -> None:
        """The link to a peer has ended: it will answer nothing."""
        for asked in self._open.values():
            if asked.peer == peer:
                asked.ended.set()


class LeaderClient:
    """A node's way to the leader; `connect` it to the node's replica, which says who that is."""

    def __init__(self, node: str, links: Mapping[str, Link], asking: PendingRequests) -> None:
        self._node, self._links, self._asking = node, links, asking
        self._replica: Replica | None = None
        self._api: LeaderApi | None = None
        self._hint: str | None = None
        self._asked = 0

    def connect(self, replica: Replica, api: LeaderApi | None) -> None:
        """Go by this replica from now on; `api` is that of its own voter, None without a vote."""
        self._replica, self._api = replica, api

    @property
    def leader_id(self) -> str | None:
        """Who leads as far as this node knows."""
        return None if self._replica is None else self._replica.leader_id

    async def commit(self, session: int, seq: int, command: Command) -> CommitResult:
        """See `CommandLog.commit`; returns once the command is applied here as well."""
        if (own := self._own()) is not None:
            done = await own.voter.commit(session, seq, command)
        else:
            data = encode_command(command)
            answer = await self._ask(lambda number: p.Propose(number, session, seq, data))
            if not isinstance(answer, p.Proposed):
                raise OutcomeUnknownError
            done = CommitResult(answer.index, _decode_result(answer.result))
        if self._replica is not None:
            await self._replica.feed(done.index - 1).wait_for_entries()
        return done

    async def barrier(self) -> int:
        """The index up to which all is decided now; raises NotLeaderError, OutcomeUnknownError."""
        if (own := self._own()) is not None:
            return await own.voter.read_barrier()
        answer = await self._ask(p.Barrier)
        if not isinstance(answer, p.BarrierReply):
            raise OutcomeUnknownError
        return answer.index

    async def renew(self, claims: tuple[ClaimKey, ...]) -> tuple[ClaimKey, ...]:
        """Renew this node's leases; returns the claims that are not its own (any more).

        Raises NotLeaderError or OutcomeUnknownError: nothing is known of any of them then.
        """
        if (own := self._own()) is not None:
            return own.renew(self._node, claims)
        stale: tuple[ClaimKey, ...] = ()
        for first in range(0, max(1, len(claims)), p.MAX_CLAIMS):
            some = claims[first : first + p.MAX_CLAIMS]
            answer = await self._ask(partial(p.Renew, claims=some))
            if not isinstance(answer, p.Renewed):
                raise OutcomeUnknownError
            stale += answer.stale
        return stale

    def _own(self) -> LeaderApi | None:
        return self._api if self.leader_id == self._node else None

    async def _ask(self, question: Callable[[int], LeaderRequest]) -> LeaderResponse:
        link = self._link()
        # One that stopped without hanging up answers nothing; whoever leads now does.
        overtaken = lambda: self.leader_id not in (None, link.peer)  # noqa: E731
        answer = await self._asking.send(link, question, overtaken)
        if not isinstance(answer, p.RequestFailed):
            return answer
        match answer.why:
            case "not_leader":
                self._hint = answer.leader
                raise NotLeaderError(answer.leader)
            case "unknown":
                raise OutcomeUnknownError
            case "refused":
                raise CommandError(answer.text)

    def _link(self) -> Link:
        """The leader's link; with no leader known, that of whoever was named or of anybody."""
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
        self._asked += 1
        return links[self._asked % len(links)]
