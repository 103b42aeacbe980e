"""Time the first playable screen of `ringrift play`, and its keys while level 10 plays itself.

    python -m benchmarks.play_screen . BASELINE

Each argument is a checkout with its own `.venv`. Their starts are interleaved.
"""

import argparse
import os
import pty
import select
import subprocess
import termios
import time
from contextlib import contextmanager
from pathlib import Path
from statistics import median

import psutil

TIMEOUT_S = 300


@contextmanager
def start_game(checkout, *options):
    master, slave = pty.openpty()
    termios.tcsetwinsize(slave, (34, 110))
    command = [checkout / ".venv/bin/ringrift", "play", "--seed", "1", *options]
    env = os.environ | {"TERM": "xterm-256color"}
    with subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, env=env) as process:
        os.close(slave)
        try:
            yield master, psutil.Process(process.pid)
        finally:
            process.kill()
            os.close(master)


def read_until(terminal, text):
    output = b""
    while text not in output:
        assert select.select([terminal], [], [], TIMEOUT_S)[0], f"{text} did not appear"
        output += os.read(terminal, 1 << 16)


def time_start(checkout):
    started = time.monotonic()
    with start_game(checkout, "--seats", "human,builtin", "--level", "1") as (terminal, process):
        read_until(terminal, b"Place 1-3 rings")
        return time.monotonic() - started, sum(process.cpu_times()[:2])


def time_keys(terminal, count):
    """Return the milliseconds until each typed letter appears. The game resumes between them."""
    delays = []
    for _ in range(count):
        resume_at = time.monotonic() + 0.1
        while (left := resume_at - time.monotonic()) > 0:
            if select.select([terminal], [], [], left)[0]:
                os.read(terminal, 1 << 16)
        started = time.monotonic()
        os.write(terminal, b"Z")
        read_until(terminal, b"Z")
        delays.append(1000 * (time.monotonic() - started))
        os.write(terminal, b"\x7f")
    return f"median {median(delays):.0f} ms, maximum {max(delays):.0f} ms"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkouts", nargs="+", type=Path)
    parser.add_argument("--starts", type=int, default=9)
    parser.add_argument("--keys", type=int, default=60)
    options = parser.parse_args()
    rounds = [[time_start(each) for each in options.checkouts] for _ in range(options.starts)]
    for checkout, times in zip(options.checkouts, zip(*rounds, strict=True), strict=True):
        wall, cpu = map(median, zip(*times, strict=True))
        print(f"{checkout}: first screen after {wall:.2f} s ({cpu:.2f} CPU s)")
    game = ("--config", "square19_2p", "--seats", "builtin,builtin", "--level", "10")
    for checkout in options.checkouts if options.keys else ():
        with start_game(checkout, *game) as (terminal, _):
            read_until(terminal, b"autoplay")
            os.write(terminal, b"a")
            print(f"{checkout}: keys while the model loads: {time_keys(terminal, options.keys)}")
            read_until(terminal, b"%")
            print(f"{checkout}: keys while it thinks: {time_keys(terminal, options.keys)}")


if __name__ == "__main__":
    main()
