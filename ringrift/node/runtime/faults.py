"""Describe faults in a node's environment: its data directory, installed code and profile."""

import shlex
from dataclasses import dataclass

from ringrift.wire.problems import kinds
from ringrift.wire.problems.model import ProblemKind
from ringrift.wire.views import FixStep, ProblemView


@dataclass(frozen=True, slots=True)
class EnvironmentFault:
    """A fault that the node has not repaired.

    `instruction` and its `command` replace the fix in the catalog.
    """

    kind: ProblemKind
    cause: str
    instruction: str = ""
    command: tuple[str, ...] = ()
    is_temporary: bool = False

    @property
    def fix(self) -> FixStep:
        return FixStep(self.instruction, self.command) if self.instruction else self.kind.fix[0]

    @property
    def problem(self) -> ProblemView:
        return self.kind.build(self.cause, fix=[self.fix])

    @property
    def blocks_work(self) -> bool:
        """Whether the node runs no jobs while the fault lasts."""
        return self.kind.blocks_work or self.is_fatal

    @property
    def blocks_restart(self) -> bool:
        """Whether the node would fail to start again if it exited now."""
        return self.kind not in (kinds.PROFILE_CHANGED, kinds.CODE_CHANGED)

    @property
    def is_fatal(self) -> bool:
        """Whether the node must exit without writing to its Raft log again."""
        return self.kind in (kinds.DIRECTORY_LOST, kinds.LOCK_LOST, kinds.LOG_LOST)

    def __str__(self) -> str:
        cause = self.cause if self.cause.endswith((".", "?")) else f"{self.cause}."
        command = f": ringrift {shlex.join(self.fix.command)}" if self.fix.command else ""
        return f"{self.kind.title}: {cause} {self.fix.text}{command}"
