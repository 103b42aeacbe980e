"""Keep locks and connections valid in a process that is created with `fork`."""

import os
from collections.abc import Callable
from threading import RLock
from typing import Protocol


class PerProcess[T]:
    """A value that each process creates for itself. A copy or an unpickled instance is empty."""

    def __init__(self) -> None:
        # A child keeps its parent's value, because closing a connection could disturb the parent.
        self._by_pid: dict[int, T] = {}

    def get(self, create: Callable[[], T]) -> T:
        """Return this process's value, calling `create` on first use."""
        pid = os.getpid()
        if pid in self._by_pid:
            return self._by_pid[pid]
        return self._by_pid.setdefault(pid, create())  # Racing threads get the same value.

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), ()


class ForkSafeLock(PerProcess["RLock"]):
    """A reentrant lock that is free in a forked child, whichever thread held it in the parent."""

    def __enter__(self) -> None:
        self.get(RLock).acquire()

    def __exit__(self, *_: object) -> None:
        self.get(RLock).release()


class _Lock(Protocol):
    def acquire(self) -> object: ...
    def release(self) -> None: ...


def hold_during_fork(lock: _Lock) -> None:
    """Make `fork` wait for a lock that guards global state, which a child cannot rebuild."""
    os.register_at_fork(
        before=lock.acquire, after_in_parent=lock.release, after_in_child=lock.release
    )
