"""End a command that follows a stream when the program that reads its output has exited."""

import os
import select
import stat
import sys
import threading
from contextlib import suppress


def exit_when_output_closes() -> None:
    """Exit with code 0 once standard output is a pipe without a reader, as `tail -f` does.

    Otherwise `ringrift logs --follow | grep -m1 WORD` would run until its next line. Call this only
    in a command that has nothing to save.
    """
    with suppress(OSError):  # The output may have no descriptor.
        descriptor = sys.stdout.fileno()
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            threading.Thread(target=_wait_and_exit, args=(descriptor,), daemon=True).start()


def _wait_and_exit(descriptor: int) -> None:
    poller = select.poll()
    poller.register(descriptor, select.POLLERR | select.POLLHUP)
    if any(events & (select.POLLERR | select.POLLHUP) for _, events in poller.poll()):
        os._exit(0)
