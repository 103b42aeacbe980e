"""Start a job through the fork server, or directly if the server is unavailable.

`python -I -S launch.py SOCKET` has the same protocol and exit status as `python -m
ringrift.train.job`. One launcher runs per job, so its imports are minimal. Killing the launcher
kills the job, and signals sent to the launcher's process group also reach the job.

The launcher receives messages consisting of a letter and a number: the job's PID (`p`), the exit
status reported by the job (`s`), and the wait status reported by the server (`w`). The connection
closes once the job has exited.
"""

import os
import signal
import socket
import sys

NUMBER_BYTES = 8
MESSAGE_BYTES = 1 + NUMBER_BYTES


def encode_message(letter: str, number: int) -> bytes:
    """Encode a message for the launcher."""
    return letter.encode() + number.to_bytes(NUMBER_BYTES, "little")


def receive_message(link: socket.socket) -> tuple[str, int] | None:
    """Return the next message, or None at EOF."""
    data = b""
    while len(data) < MESSAGE_BYTES:
        more = link.recv(MESSAGE_BYTES - len(data))
        if not more:
            return None
        data += more
    return data[:1].decode(), int.from_bytes(data[1:], "little")


def terminate_job(job: int) -> None:
    """Send SIGTERM to a job unless it has already exited."""
    try:  # noqa: SIM105 - contextlib would be one more import
        os.kill(job, signal.SIGTERM)
    except ProcessLookupError:
        pass


def wait_for_job(link: socket.socket, jobs: list[int], asked: list[int]) -> int | None:
    """Wait for the job and return its exit status, or None if it was never forked.

    The job's PID is appended to `jobs`. `asked` is non-empty if SIGTERM has been received.
    """
    received: dict[str, int] = {}
    while (message := receive_message(link)) is not None:
        letter, received[letter] = message
        if letter == "p":
            jobs.append(received["p"])
            if asked:
                terminate_job(received["p"])
    if "w" in received:
        return os.waitstatus_to_exitcode(received["w"])
    return received.get("s", 1 if jobs else None)


def main(server_socket: str) -> int:
    """Run a job through the fork server socket at `server_socket`, and return its exit status."""
    jobs: list[int] = []
    stop_requests: list[int] = []

    def forward_sigterm(*_: object) -> None:
        stop_requests.append(1)
        for pid in jobs:
            terminate_job(pid)

    code = None
    with socket.socket(socket.AF_UNIX) as connection:
        try:
            connection.connect(server_socket)
            signal.signal(signal.SIGTERM, forward_sigterm)
            liveness_fd, _write_end = os.pipe()
            fds = [0, 1, 2, os.open(".", os.O_RDONLY), liveness_fd]
            gpus = os.environ.get("CUDA_VISIBLE_DEVICES", "").encode()
            socket.send_fds(connection, [os.getpgrp().to_bytes(NUMBER_BYTES, "little") + gpus], fds)
            code = wait_for_job(connection, jobs, stop_requests)
        except OSError:  # the fork server is not running, or has just exited
            code = 1 if jobs else None
    if code is None and not stop_requests:
        os.execv(sys.executable, [sys.executable, "-P", "-m", "ringrift.train.job"])
    exit_signal = signal.SIGTERM if code is None else -code
    if exit_signal > 0:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), exit_signal)
    return code or 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
