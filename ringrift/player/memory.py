"""A memory limit that the analyzers of several models share. This module imports no heavy packages.

An analyzer holds a copy of its network and a search tree, and both can be rebuilt. The least
recently used analyzers therefore make room for the current one.
"""

from collections.abc import Callable

from ringrift.base.bounded import MIB

MAX_RETAINED_BYTES = 256 * MIB
"""Idle analyzers are evicted above this total, whatever the limit. It holds four level-10 trees."""


class SearchMemory:
    """Tracks the size of each analyzer. It is not thread-safe.

    Attributes:
        max_bytes: The limit on the total.
        refusals: The number of times that an analyzer was not allowed to grow.
    """

    def __init__(self, max_bytes: int) -> None:
        self.max_bytes = max_bytes
        self.refusals = 0
        self._sizes: dict[Lease, int] = {}  # The least recently used come first.

    @property
    def used_bytes(self) -> int:
        return sum(self._sizes.values())

    def resize(self, lease: Lease, size_bytes: int) -> bool:
        """Set a lease's size, and evict others to make room. Return False if it can never fit."""
        if size_bytes > self.max_bytes:
            self.refusals += 1
            return False
        self.release(lease)
        self.evict_above(min(self.max_bytes, MAX_RETAINED_BYTES) - size_bytes)
        self._sizes[lease] = size_bytes
        return True

    def release(self, lease: Lease) -> None:
        self._sizes.pop(lease, None)

    def evict_above(self, size_bytes: int) -> None:
        """Evict analyzers until the rest take at most `size_bytes`."""
        while self._sizes and self.used_bytes > size_bytes:
            oldest = next(iter(self._sizes))
            self.release(oldest)
            oldest.on_evict()


class Lease:
    """One analyzer's share of a `SearchMemory`.

    Args:
        memory: The shared limit.
        fixed_bytes: The analyzer's size without its tree.
        on_evict: Discards the analyzer.
    """

    def __init__(
        self, memory: SearchMemory, fixed_bytes: int, on_evict: Callable[[], object]
    ) -> None:
        self._memory = memory
        self._fixed_bytes = fixed_bytes
        self.on_evict = on_evict

    def reserve_tree(self, size_bytes: int) -> bool:
        """Make room for a tree of this size in place of the current one, if that is possible."""
        return self._memory.resize(self, self._fixed_bytes + size_bytes)

    def release(self) -> None:
        self._memory.release(self)
