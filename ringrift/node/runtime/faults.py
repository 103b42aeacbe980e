"""Describe faults in a node's environment: its data directory, installed code and profile."""

from dataclasses import dataclass
from typing import Literal

FaultCode = Literal[
    "code_changed",
    "code_broken",
    "profile_changed",
    "profile_invalid",
    "path_unusable",
    "identity_invalid",
    "directory_lost",
    "lock_lost",
    "log_lost",
]


@dataclass(frozen=True, slots=True)
class EnvironmentFault:
    """A fault that the node has not repaired. `fix` is an instruction or a shell command."""

    code: FaultCode
    summary: str
    cause: str
    fix: str

    @property
    def blocks_work(self) -> bool:
        """Whether the node runs no jobs while the fault lasts."""
        return self.code not in ("profile_changed", "profile_invalid", "identity_invalid")

    @property
    def blocks_restart(self) -> bool:
        """Whether the node would fail to start again if it exited now."""
        return self.code not in ("profile_changed", "code_changed")

    def __str__(self) -> str:
        return f"{self.summary}: {self.cause.rstrip('.')}. Fix: {self.fix}"
