"""Proposes commands: numbers them in a session, so that each runs once, and repeats them until a
leader answers."""

from dataclasses import dataclass, field

import trio

from ringrift.node.raft.replica import (
    CommandLog,
    CommitResult,
    NotLeaderError,
    OutcomeUnknownError,
    ReplicaError,
)
from ringrift.node.runtime.clock import Clock
from ringrift.node.state.charter import WINDOW
from ringrift.node.state.commands import Command, OpenSession
from ringrift.node.state.results import SessionLost, SessionOpened
from ringrift.wire.raft import NO_SESSION

RETRY_INTERVAL_S = 0.05
"""Between two tries; an election of the fastest profile takes some six of them."""


class SessionLostError(ReplicaError):
    """A later boot of this session's owner proposes now; the command did not run."""


@dataclass(slots=True, eq=False)
class _Session:
    number: int
    last: int = 0
    outstanding: set[int] = field(default_factory=set[int])
    room: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)


class Proposer:
    """Proposes for `owner` in its boot `boot`, from any number of tasks.

    All share one session, opened when it is needed, and again when it was lost: an idle one
    expires. It keeps within the numbers that the state remembers of a session.
    """

    def __init__(self, log: CommandLog, clock: Clock, owner: str, boot: int) -> None:
        self._log, self._clock = log, clock
        self._opens = OpenSession(owner=owner, boot=boot)
        self._session: _Session | None = None
        self._opening = trio.Lock()

    async def propose(self, command: Command) -> CommitResult:
        """Have a command decided, however long there is no leader.

        Raises CommandError, ReplicaStoppedError and SessionLostError.
        """
        session = await self._open()
        proposed = await self._commit_in(session, command)
        if isinstance(proposed.result, SessionLost):
            # It did not run, so it may run in a new session.
            if self._session is session:
                self._session = None
            proposed = await self._commit_in(await self._open(), command)
        if isinstance(proposed.result, SessionLost):
            raise SessionLostError(proposed.result.reason)
        return proposed

    async def _open(self) -> _Session:
        async with self._opening:
            if self._session is None:
                # One that is repeated may leave a session that nobody uses, which expires.
                opened = (await self._commit(NO_SESSION, 0, self._opens)).result
                if not isinstance(opened, SessionOpened):
                    raise SessionLostError(f"No session for {self._opens.owner}: {opened}.")
                self._session = _Session(opened.session)
            return self._session

    async def _commit_in(self, session: _Session, command: Command) -> CommitResult:
        while session.outstanding and session.last + 1 - min(session.outstanding) >= WINDOW:
            await session.room.park()
        session.last += 1
        seq = session.last
        session.outstanding.add(seq)
        try:
            return await self._commit(session.number, seq, command)
        finally:
            session.outstanding.discard(seq)
            session.room.unpark_all()

    async def _commit(self, session: int, seq: int, command: Command) -> CommitResult:
        while True:
            try:
                return await self._log.commit(session, seq, command)
            except (NotLeaderError, OutcomeUnknownError):
                await self._clock.sleep(RETRY_INTERVAL_S)
