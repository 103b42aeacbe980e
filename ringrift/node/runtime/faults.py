"""Describe faults in a node's environment: its data directory, installed code and profile."""

import shlex
from dataclasses import dataclass
from typing import Literal

from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.views import Advice, FixStep

FaultCode = Literal[
    "code_changed",
    "code_broken",
    "profile_changed",
    "profile_invalid",
    "directory_unusable",
    "file_unusable",
    "directory_lost",
    "lock_lost",
    "log_lost",
]


@dataclass(frozen=True, slots=True)
class EnvironmentFault:
    """A fault that the node has not repaired.

    `fix` is an instruction. `command` holds the arguments of a ringrift command that performs it.
    """

    code: FaultCode
    summary: str
    cause: str
    fix: str
    command: tuple[str, ...] = ()

    @property
    def blocks_work(self) -> bool:
        """Whether the node runs no jobs while the fault lasts."""
        return self.code not in ("profile_changed", "profile_invalid", "file_unusable")

    @property
    def blocks_restart(self) -> bool:
        """Whether the node would fail to start again if it exited now."""
        return self.code not in ("profile_changed", "code_changed")

    @property
    def is_fatal(self) -> bool:
        """Whether the node must exit without writing to its Raft log again."""
        return self.code in ("directory_lost", "lock_lost", "log_lost")

    def report(self, reporter: LoopReporter) -> None:
        """List the fault as a health problem of the background loop that found it."""
        effects = ["runs no jobs"] * self.blocks_work + ["cannot restart"] * self.blocks_restart
        advice = Advice(
            kind=self.code,
            what=self.summary,
            so=f"the node {' and '.join(effects) or 'still uses its previous settings'}",
            fix=(FixStep(text=self.fix, command=self.command),),
            severity="problem" if self.blocks_work and self.blocks_restart else "warning",
        )
        reporter.report(reason=self.cause, healthy=False, advice=advice)

    def __str__(self) -> str:
        cause = self.cause if self.cause.endswith((".", "?")) else f"{self.cause}."
        command = f": ringrift {shlex.join(self.command)}" if self.command else ""
        return f"{self.summary}: {cause} {self.fix}{command}"
