"""A disk that loses power at a chosen operation, for crash recovery tests."""

from ringrift.sim.disk import MemoryDisk


class PowerCut(Exception):  # noqa: N818
    """Power was lost. All writes fail until `crash` resets the disk."""


class CrashingDisk(MemoryDisk):
    """A disk that raises PowerCut after `crash_after` more operations, or never if that is None.

    `steps` counts the operations that completed.
    """

    crash_after: int | None = None
    steps: int = 0

    def _count_operation(self) -> None:
        if self.crash_after is not None:
            if self.crash_after == 0:
                raise PowerCut
            self.crash_after -= 1
        self.steps += 1

    def append(self, name: str, data: bytes) -> None:
        self._count_operation()
        super().append(name, data)

    def truncate(self, name: str, size: int) -> None:
        self._count_operation()
        super().truncate(name, size)

    def fsync(self, name: str) -> None:
        self._count_operation()
        super().fsync(name)

    def rename(self, old: str, new: str) -> None:
        self._count_operation()
        super().rename(old, new)

    def remove(self, name: str) -> None:
        self._count_operation()
        super().remove(name)

    def fsync_dir(self) -> None:
        self._count_operation()
        super().fsync_dir()

    def crash(self) -> None:
        self.crash_after = None
        super().crash()
