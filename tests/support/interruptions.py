"""Kill a command, or fill its disk, at a chosen change to the file system."""

import builtins
import errno
import io
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import pytest

_ALLOCATING = ("fsync", "mkdir", "pwrite", "rename", "replace", "write")
_FREEING = ("rmdir", "unlink")


class Killed(BaseException):
    """Replaces every later change too, so that no cleanup takes effect."""


@dataclass
class Interruption:
    """Counts this thread's changes, and fails all of them from number `at` on."""

    at: int
    is_kill: bool
    count: int = 0

    @property
    def has_happened(self) -> bool:
        return self.count > self.at

    def wrap(self, real: Callable, is_change: Callable[..., bool]) -> Callable:
        thread = threading.get_ident()

        def wrapper(*arguments, **keywords):
            if threading.get_ident() == thread and is_change(*arguments, **keywords):
                self.count += 1
                if self.has_happened and self.is_kill:
                    raise Killed
                if self.has_happened and real.__name__ not in _FREEING:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return real(*arguments, **keywords)

        return wrapper


def _opens_for_writing(_, mode: str = "r", *__, **___) -> bool:
    return bool(set(mode) & set("wxa"))


def _creates(_, flags: int, *__, **___) -> bool:
    return bool(flags & os.O_CREAT)


@contextmanager
def interrupt(at: int, *, is_kill: bool) -> Iterator[Interruption]:
    """Interrupt the block at its change number `at`, which counts from zero."""
    interruption = Interruption(at, is_kill)
    with pytest.MonkeyPatch.context() as patch, suppress(Killed):
        for name in (*_ALLOCATING, *_FREEING):
            patch.setattr(os, name, interruption.wrap(getattr(os, name), lambda *_, **__: True))
        patch.setattr(os, "open", interruption.wrap(os.open, _creates))
        for module in (builtins, io):
            patch.setattr(module, "open", interruption.wrap(module.open, _opens_for_writing))
        yield interruption
