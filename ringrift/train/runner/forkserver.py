"""The process that jobs are copies of: `python -m ringrift.train.runner.forkserver SOCKET`.

Importing torch and loading compiled kernels takes a core for seconds, once for every job. This
process does it once and says so by a line on stdout. Whoever connects then, as
`ringrift.train.runner.launch` does, hands over its streams and its directory, and a copy, a fork, does
there what `ringrift.train.job` does. This process has one thread: no other would be in the copy.

It ends when its stdin does. Copies go on; the end of their own stdin says to them what it always
does.
"""

import gc
import os
import select
import signal
import socket
import sys
import threading
import time
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path
from typing import NoReturn

from ringrift.train import job
from ringrift.train.base.process import give_way, keep_memory
from ringrift.train.runner.launch import NUMBER_BYTES, encode_message

PASSED_FD_COUNT = 5
"""Stdin, stdout, stderr, the directory, and a pipe that ends with the launcher."""
LIVENESS_FD, LAUNCHER_FD = 3, 4
"""What a copy keeps open beside its streams: that pipe, and its way to the launcher."""
POLL_INTERVAL_S = 1.0
MAX_OPEN_FILES = 1024
MAX_REQUEST_BYTES = 1024
READY = b"ready\n"


def main(path: str) -> int:
    """Serve copies until stdin ends; returns the exit status."""
    give_way(threads=1)
    keep_memory()
    _load()
    Path(path).unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen(128)
        os.write(1, READY)
        try:
            _serve(listener)
        finally:
            Path(path).unlink(missing_ok=True)
    return 0


def _load() -> None:
    """Import what jobs import, and use each kernel once, when another has compiled them."""
    import torch

    from ringrift.train.runner import precompile

    torch.set_num_threads(1)
    for name in ("evaluation", "evaluator", "fit", "selfplay"):
        import_module(f"ringrift.train.{name}")
    while not precompile.is_compiled(precompile.ALL):
        if _ended(0):
            sys.exit(0)
        time.sleep(POLL_INTERVAL_S)
    precompile.load_kernels()
    gc.collect()
    gc.freeze()  # a collection in a copy would write to, and so copy, every page of these


def _ended(fd: int) -> bool:
    """Whether a pipe that nothing is written to has no writer any more."""
    return bool(select.select([fd], [], [], 0)[0])


def _serve(listener: socket.socket) -> None:
    """Make copies, and tell each launcher how its own ended."""
    launchers: dict[int, socket.socket] = {}
    woken, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake)
    signal.signal(signal.SIGCHLD, lambda _signal, _frame: None)
    while True:
        ready, _, _ = select.select([0, listener, woken], [], [])
        if 0 in ready:
            return
        if woken in ready:
            os.read(woken, MAX_OPEN_FILES)
            _bury(launchers)
        if listener in ready:
            # Who was killed needs no copy; who gets none, for want of memory or files, hears the
            # end of its connection, and starts a job anew.
            with suppress(OSError), ExitStack() as unless_copied:
                launcher = unless_copied.enter_context(listener.accept()[0])
                launcher.settimeout(POLL_INTERVAL_S)
                copy = _copy(launcher)
                launchers[copy] = launcher
                unless_copied.pop_all()
                launcher.sendall(encode_message("p", copy))


def _bury(launchers: dict[int, socket.socket]) -> None:
    with suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            with launchers.pop(ended[0]) as launcher, suppress(OSError):
                launcher.sendall(encode_message("w", ended[1]))


def _copy(launcher: socket.socket) -> int:
    """The process id of a new copy; raises OSError when there can be none."""
    said, handed, _, _ = socket.recv_fds(launcher, MAX_REQUEST_BYTES, PASSED_FD_COUNT)
    try:
        if len(handed) < PASSED_FD_COUNT:
            raise ConnectionError("the launcher ended before it had said all")
        copy = os.fork()
        if not copy:
            _work(launcher, said, handed)
        return copy
    finally:
        for fd in handed:
            os.close(fd)


def _work(launcher: socket.socket, said: bytes, handed: list[int]) -> NoReturn:
    """Be a job: in the launcher's group, with its streams and graphics cards, where it is."""
    status = 1
    try:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        os.setpgid(0, int.from_bytes(said[:NUMBER_BYTES], "little"))
        # Torch has not asked for cards yet. Told of none, it finds none.
        os.environ["CUDA_VISIBLE_DEVICES"] = said[NUMBER_BYTES:].decode()
        os.fchdir(handed[3])
        # Up to five the numbers are the template's own: none of those that are still to be copied.
        for own, fd in enumerate([*handed[:3], handed[4], launcher.fileno()]):
            os.dup2(fd, own)
        os.closerange(LAUNCHER_FD + 1, MAX_OPEN_FILES)
        threading.Thread(target=_go_with, args=(LIVENESS_FD,), daemon=True).start()
        status = job.main()
        sys.stdout.flush()
        sys.stderr.flush()
        os.write(LAUNCHER_FD, encode_message("s", status))
    finally:
        os._exit(status)


def _go_with(leash: int) -> None:
    """End at once when the launcher does: it was killed, and that was meant for the job."""
    os.read(leash, 1)
    os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
