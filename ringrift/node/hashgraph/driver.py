"""Run a hashgraph participant over any request-response transport."""

import os
import random
import threading
from collections.abc import Awaitable, Callable, Sequence
from collections.abc import Set as AbstractSet
from typing import Final, NoReturn

import trio

from ringrift.base.arguments import convert_arguments
from ringrift.base.clock import AwakeClock, Clock
from ringrift.node.hashgraph.agreement import Agreement
from ringrift.node.hashgraph.consensus import Consensus
from ringrift.node.hashgraph.graph import Graph
from ringrift.node.hashgraph.participant import Participant
from ringrift.wire.hashgraph import GRAPH_ID_BYTES, InvalidEventError
from ringrift.wire.signing import SigningKey

VOTING_INTERVAL_S: Final = 0.02
MIN_WAITING_INTERVAL_S, MAX_WAITING_INTERVAL_S = 0.2, 2.0
WAITING_BACKOFF: Final = 1.2
"""Pulls become less frequent by this factor while other members' results are outstanding."""
REQUEST_TIMEOUT_S: Final = 3.0
PEER_BACKOFF_S: Final = 5.0
"""The time for which a peer is skipped after a failed request or an invalid response."""

Transport = Callable[[int, bytes], Awaitable[bytes]]
"""Delivers a request to a member's `handle_request`. Raises `OSError` if it is unreachable."""


@convert_arguments
class ConsensusSession:
    """One member's part in agreeing on a set of results, despite fewer than a third being faulty.

    Use each `session_id` only once per key, even after a restart, or the member will equivocate.
    For the same reason, a session cannot be copied, and only one thread of its process may use it.

    Args:
        session_id: 16 bytes that all members share.
        members: The members' public keys, in an order that all members share. None marks a member
            that does not take part.
        key: This member's key.
        transport: Sends a request to the member at a position, and returns the response.
        unavailable: Returns the positions of the members that are known to be down.
        on_rejection: Called with the sender's position when an event is rejected.
        clock: The time source. Defaults to trio's clock.
        rng: Chooses the peers to pull from.

    Raises:
        ValueError: `session_id` has the wrong length, or `key` is not among `members`.
    """

    def __init__(
        self,
        session_id: bytes,
        members: Sequence[str | None],
        key: SigningKey,
        transport: Transport,
        *,
        unavailable: Callable[[], AbstractSet[int]] = frozenset,
        on_rejection: Callable[[int, InvalidEventError], object] = lambda peer, error: None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> None:
        if len(session_id) != GRAPH_ID_BYTES or key.public_key not in members:
            raise ValueError(f"Expected a {GRAPH_ID_BYTES}-byte session ID and a member's key.")
        self._transport, self._unavailable = transport, unavailable
        self._on_rejection = on_rejection
        self._clock, self._rng = clock or AwakeClock(), rng or random.Random()
        consensus, me = Consensus(Graph(session_id, members)), members.index(key.public_key)
        self.participant = Participant(consensus, me, key.sign, self._clock.now())
        self._retry_at: dict[int, float] = {}
        self._submitted = trio.Event()
        self._pid = os.getpid()
        self._thread: int | None = None

    def __getstate__(self) -> NoReturn:
        raise TypeError("Cannot copy or pickle a ConsensusSession: its member would equivocate.")

    def submit_result(self, result: bytes) -> None:
        """Submit this member's result, of up to 1,023 bytes. Only the first call counts."""
        self._check_caller()
        self.participant.submit(result)
        self._submitted.set()

    def handle_request(self, request: bytes) -> bytes:
        """Respond to another member. Keep responding until every member has the agreement."""
        self._check_caller()
        return self.participant.respond(request)

    async def wait_for_consensus(self) -> Agreement:
        """Gossip until the members agree, which requires results from over two thirds of them.

        Gossip starts once this member has submitted its result. Slower members are then awaited for
        at least five minutes, unless they are `unavailable`.
        """
        self._check_caller()
        participant, clock = self.participant, self._clock
        await self._submitted.wait()
        waiting_s = MIN_WAITING_INTERVAL_S
        while True:
            unavailable = self._unavailable()
            participant.advance(clock.now(), clock.wall_ms(), unavailable)
            if participant.agreement is not None:
                return participant.agreement
            await clock.sleep(VOTING_INTERVAL_S if participant.is_voting else waiting_s)
            waiting_s = min(waiting_s * WAITING_BACKOFF, MAX_WAITING_INTERVAL_S)
            peers = [
                peer
                for peer in participant.list_peers()
                if peer not in unavailable and self._retry_at.get(peer, 0) <= clock.now()
            ]
            if peers and not await self._pull(peer := self._rng.choice(peers)):
                self._retry_at[peer] = clock.now() + PEER_BACKOFF_S

    def _check_caller(self) -> None:
        self._thread = self._thread or threading.get_ident()
        if (self._pid, self._thread) != (os.getpid(), threading.get_ident()):
            raise RuntimeError(
                "Cannot use a ConsensusSession from another thread or process. "
                "Call it from its event loop, as with `trio.from_thread.run_sync`."
            )

    async def _pull(self, peer: int) -> bool:
        """Fetch missing events from a peer, and return whether it responded correctly."""
        with self._clock.move_on_after(REQUEST_TIMEOUT_S):
            try:
                response = await self._transport(peer, self.participant.build_request())
            except OSError:
                return False
            error = self.participant.receive(response)
            if error is not None:
                self._on_rejection(peer, error)
            return error is None
        return False
