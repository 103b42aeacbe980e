"""Save the state before its format is raised, because no earlier release can read it afterwards."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import structlog

from ringrift.base.clock import BlockingRunner
from ringrift.base.writing import PRIVATE, atomic_write
from ringrift.cluster.state.commands import Command, RaiseFormat
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.routes import frame_chunks
from ringrift.node.raft.replica import CommitResult

log: structlog.stdlib.BoundLogger = structlog.get_logger("upgrade")


@dataclass(frozen=True, slots=True)
class SnapshottingProposer:
    """Proposes commands, and first saves `format-N.snap` in `data` for a `RaiseFormat`."""

    propose: Callable[[Command], Awaitable[CommitResult]]
    state: Callable[[], ClusterState]
    cluster: str
    data: Path
    blocking: BlockingRunner

    async def __call__(self, command: Command) -> CommitResult:
        """Propose a command. Raises `OSError`, without proposing, if the snapshot fails."""
        state = self.state()
        if isinstance(command, RaiseFormat) and (state.shards.rows or state.models.rows):
            path = self.data / f"format-{state.parameters.current.format}.snap"
            chunks = [chunk async for chunk in frame_chunks(state.snapshot(self.cluster))]
            await self.blocking(lambda: _write(path, chunks))
            log.info("snapshot saved before the state format is raised", path=str(path))
        return await self.propose(command)


def _write(path: Path, chunks: list[bytes]) -> None:
    with atomic_write(path, mode=PRIVATE) as file:
        file.writelines(chunks)
