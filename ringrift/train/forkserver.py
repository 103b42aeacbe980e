"""Fork server for job processes: `python -m ringrift.train.forkserver SOCKET`.

Importing PyTorch and loading kernels takes several CPU seconds. The server does this once and then
prints `ready`. A launcher (`runner.launch`) connects and passes its standard streams and working
directory, and a forked process runs `ringrift.train.job` with them. The server must stay
single-threaded, because other threads do not survive a fork.

The server exits when its stdin closes. Running jobs are not affected.
"""

import gc
import os
import select
import signal
import socket
import sys
import threading
import time
import traceback
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path
from typing import NoReturn

from ringrift.train import job
from ringrift.train.base.process import limit_cpu_usage, retain_freed_memory
from ringrift.train.runner.launch import NUMBER_BYTES, encode_message

PASSED_FD_COUNT = 5
"""Stdin, stdout, stderr, the working directory, and a pipe that closes when the launcher exits."""
LIVENESS_FD, LAUNCHER_FD = 3, 4
"""Descriptors of the liveness pipe and the launcher connection in a forked job."""
POLL_INTERVAL_S = 1.0
MAX_OPEN_FILES = 1024
MAX_REQUEST_BYTES = 1024
READY = b"ready\n"
PRELOADED_MODULES = (
    "games.evaluation",
    "inference.evaluator",
    "training.trainer",
    "games.selfplay",
    "check.stages",
)


def main(path: str) -> int:
    """Fork jobs until stdin closes. Return the exit status."""
    limit_cpu_usage(threads=1)
    retain_freed_memory()
    _preload()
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


def _preload() -> None:
    """Import the job modules, wait until the kernels are compiled, and load them."""
    import torch

    from ringrift.train.runner import precompile

    torch.set_num_threads(1)
    for name in PRELOADED_MODULES:
        import_module(f"ringrift.train.{name}")
    while not precompile.is_compiled(precompile.ALL):
        if _is_closed(0):
            sys.exit(0)
        time.sleep(POLL_INTERVAL_S)
    precompile.load_kernels()
    gc.collect()
    gc.freeze()  # otherwise garbage collection in each job would trigger copy-on-write


def _is_closed(fd: int) -> bool:
    """Return whether the write end of an otherwise unused pipe is closed."""
    return bool(select.select([fd], [], [], 0)[0])


def _serve(listener: socket.socket) -> None:
    """Fork a job for each launcher and report its exit status."""
    launchers: dict[int, socket.socket] = {}
    wakeup_read, wakeup_write = os.pipe()
    os.set_blocking(wakeup_write, False)
    signal.set_wakeup_fd(wakeup_write)
    signal.signal(signal.SIGCHLD, lambda _signal, _frame: None)
    while True:
        ready, _, _ = select.select([0, listener, wakeup_read], [], [])
        if 0 in ready:
            return
        if wakeup_read in ready:
            os.read(wakeup_read, MAX_OPEN_FILES)
            _reap_jobs(launchers)
        if listener in ready:
            # On error, close the connection. Either the launcher is dead, or the fork failed for
            # lack of resources and the launcher will run the job itself.
            with suppress(OSError), ExitStack() as cleanup:
                launcher = cleanup.enter_context(listener.accept()[0])
                launcher.settimeout(POLL_INTERVAL_S)
                pid = _fork_job(launcher)
                launchers[pid] = launcher
                cleanup.pop_all()
                launcher.sendall(encode_message("p", pid))


def _reap_jobs(launchers: dict[int, socket.socket]) -> None:
    with suppress(ChildProcessError):
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            with launchers.pop(exited[0]) as launcher, suppress(OSError):
                launcher.sendall(encode_message("w", exited[1]))


def _fork_job(launcher: socket.socket) -> int:
    """Fork a job and return its PID. Raise OSError on failure."""
    request, fds, _, _ = socket.recv_fds(launcher, MAX_REQUEST_BYTES, PASSED_FD_COUNT)
    try:
        if len(fds) < PASSED_FD_COUNT:
            raise ConnectionError("The launcher sent an incomplete request.")
        pid = os.fork()
        if not pid:
            _run_forked_job(launcher, request, fds)
        return pid
    finally:
        for fd in fds:
            os.close(fd)


def _run_forked_job(launcher: socket.socket, request: bytes, fds: list[int]) -> NoReturn:
    """Run the job with the launcher's process group, streams, GPUs and working directory."""
    status = 1
    try:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        os.setpgid(0, int.from_bytes(request[:NUMBER_BYTES], "little"))
        # CUDA is not initialized yet, so this takes effect. An empty value hides all GPUs.
        os.environ["CUDA_VISIBLE_DEVICES"] = request[NUMBER_BYTES:].decode()
        os.fchdir(fds[3])
        # The server itself uses descriptors 0 to 4, so dup2 cannot overwrite a received one.
        for target, fd in enumerate([*fds[:3], fds[4], launcher.fileno()]):
            os.dup2(fd, target)
        os.closerange(LAUNCHER_FD + 1, MAX_OPEN_FILES)
        threading.Thread(target=_exit_with_launcher, args=(LIVENESS_FD,), daemon=True).start()
        status = job.main()
        sys.stdout.flush()
        sys.stderr.flush()
        os.write(LAUNCHER_FD, encode_message("s", status))
    except BaseException:  # noqa: BLE001 - `os._exit` would discard the traceback
        traceback.print_exc()
    finally:
        os._exit(status)


def _exit_with_launcher(liveness_fd: int) -> None:
    """Kill this job when the launcher dies, since SIGKILL cannot be forwarded."""
    os.read(liveness_fd, 1)
    os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
