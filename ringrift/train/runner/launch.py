"""Starts a job as a copy of the template that listens at a socket, or anew where none does.

    python -I -S launch.py SOCKET          speaks and ends as `python -m ringrift.train.job` does

It is there once for every job, so it imports next to nothing. Killing it kills the job; who signals
its process group signals the job, too.

What it hears are words of one letter and a number: the process id of the copy (p), the exit status
that the copy gives itself (s), and how the template saw it end (w). When nobody is left who could
say more, the job is gone.
"""

import os
import signal
import socket
import sys

NUMBER_BYTES = 8
MESSAGE_BYTES = 1 + NUMBER_BYTES


def encode_message(letter: str, number: int) -> bytes:
    """What a template or a copy says."""
    return letter.encode() + number.to_bytes(NUMBER_BYTES, "little")


def receive_message(link: socket.socket) -> tuple[str, int] | None:
    """The next word, None when there will be no more."""
    data = b""
    while len(data) < MESSAGE_BYTES:
        more = link.recv(MESSAGE_BYTES - len(data))
        if not more:
            return None
        data += more
    return data[:1].decode(), int.from_bytes(data[1:], "little")


def terminate_job(job: int) -> None:
    """Ask a job to end; it may have done so, and may be asked twice."""
    try:  # noqa: SIM105 - contextlib would be one more import
        os.kill(job, signal.SIGTERM)
    except ProcessLookupError:
        pass


def wait_for_job(link: socket.socket, jobs: list[int], asked: list[int]) -> int | None:
    """Wait for the copy to be gone; returns its exit status, None when there was no copy."""
    said: dict[str, int] = {}
    while (next_word := receive_message(link)) is not None:
        letter, said[letter] = next_word
        if letter == "p":
            jobs.append(said["p"])
            if asked:
                terminate_job(said["p"])
    if "w" in said:
        return os.waitstatus_to_exitcode(said["w"])
    return said.get("s", 1 if jobs else None)


def main(template: str) -> int:
    """Have the job done; returns its exit status."""
    jobs: list[int] = []
    asked: list[int] = []

    def pass_on(*_: object) -> None:
        asked.append(1)
        for each in jobs:
            terminate_job(each)

    code = None
    with socket.socket(socket.AF_UNIX) as link:
        try:
            link.connect(template)
            signal.signal(signal.SIGTERM, pass_on)
            leash, _held = os.pipe()
            given = [0, 1, 2, os.open(".", os.O_RDONLY), leash]
            card = os.environ.get("CUDA_VISIBLE_DEVICES", "").encode()
            socket.send_fds(link, [os.getpgrp().to_bytes(NUMBER_BYTES, "little") + card], given)
            code = wait_for_job(link, jobs, asked)
        except OSError:  # nobody listens, or the template ended before there was a copy
            code = 1 if jobs else None
    if code is None and not asked:
        os.execv(sys.executable, [sys.executable, "-P", "-m", "ringrift.train.job"])
    ends_by = signal.SIGTERM if code is None else -code
    if ends_by > 0:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.kill(os.getpid(), ends_by)
    return code or 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
