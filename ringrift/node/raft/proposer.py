"""Propose commands with retries, using session sequence numbers so that each runs only once."""

from dataclasses import dataclass, field

import trio

from ringrift.base.clock import Clock
from ringrift.cluster.state.commands import Command, OpenSession
from ringrift.cluster.state.results import SessionLost, SessionOpened
from ringrift.cluster.state.sessions import WINDOW
from ringrift.node.raft.replica import (
    CommandLog,
    CommitResult,
    NotLeaderError,
    OutcomeUnknownError,
    ReplicaError,
)
from ringrift.wire.raft import NO_SESSION

RETRY_INTERVAL_S = 0.05
"""Delay between proposal attempts: about a sixth of the shortest election timeout."""


class SessionLostError(ReplicaError):
    """A later boot of the session's owner has replaced the session. The command did not run."""


@dataclass(slots=True, eq=False)
class _Session:
    number: int
    last_seq: int = 0
    outstanding: set[int] = field(default_factory=set[int])
    waiters: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)


class Proposer:
    """A client that proposes commands for one boot of `owner`. Safe for concurrent tasks.

    All tasks share one session, which is opened on demand and reopened if it expires while idle.
    Outstanding sequence numbers stay within the state machine's deduplication window.
    """

    def __init__(self, log: CommandLog, clock: Clock, owner: str, boot: int) -> None:
        self._log, self._clock = log, clock
        self._open_command = OpenSession(owner=owner, boot=boot)
        self._session: _Session | None = None
        self._open_lock = trio.Lock()

    async def propose(self, command: Command) -> CommitResult:
        """Commit a command, retrying indefinitely while there is no leader.

        Raises CommandError, ReplicaStoppedError or SessionLostError.
        """
        session = await self._ensure_session()
        committed = await self._commit_in_session(session, command)
        if isinstance(committed.result, SessionLost):
            # The command did not run, so it is safe to retry in a new session.
            if self._session is session:
                self._session = None
            committed = await self._commit_in_session(await self._ensure_session(), command)
        if isinstance(committed.result, SessionLost):
            raise SessionLostError(committed.result.reason)
        return committed

    async def _ensure_session(self) -> _Session:
        async with self._open_lock:
            if self._session is None:
                # A retry may leave an unused session behind, which eventually expires.
                opened = (await self._commit_with_retry(NO_SESSION, 0, self._open_command)).result
                if not isinstance(opened, SessionOpened):
                    raise SessionLostError(
                        f"Cannot open a session for {self._open_command.owner}: {opened}."
                    )
                self._session = _Session(opened.session)
            return self._session

    async def _commit_in_session(self, session: _Session, command: Command) -> CommitResult:
        while session.outstanding and session.last_seq + 1 - min(session.outstanding) >= WINDOW:
            await session.waiters.park()
        session.last_seq += 1
        seq = session.last_seq
        session.outstanding.add(seq)
        try:
            return await self._commit_with_retry(session.number, seq, command)
        finally:
            session.outstanding.discard(seq)
            session.waiters.unpark_all()

    async def _commit_with_retry(self, session: int, seq: int, command: Command) -> CommitResult:
        while True:
            try:
                return await self._log.commit(session, seq, command)
            except NotLeaderError, OutcomeUnknownError:
                await self._clock.sleep(RETRY_INTERVAL_S)
