"""Create a cluster and train a model, for `make test-minimum`. It needs no development tools."""

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.support.ports import free_offset
from tests.support.waiting import wait_until

RINGRIFT = Path(sys.executable).with_name("ringrift")
TIMEOUT_S = 3_600.0
"""Includes compiling the kernels on a busy machine."""
SETTINGS = {
    "RINGRIFT_PEERS_LISTEN": "127.0.0.1",
    "RINGRIFT_DISCOVERY_TAILSCALE": "false",
    "RINGRIFT_WORKER_SLOTS": "1",
}


def run(*arguments: str) -> str:
    return subprocess.check_output([RINGRIFT, *arguments], text=True, timeout=TIMEOUT_S)


def is_healthy(data: str) -> bool:
    return subprocess.run([RINGRIFT, "health", "--data", data], capture_output=True).returncode == 0


def start_node(stack: ExitStack, data: str, *options: str) -> None:
    command = [RINGRIFT, "node", "--data", data, "--port-offset", str(free_offset()), *options]
    with Path(f"{data}.log").open("wb") as log:
        node = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
    stack.callback(node.terminate)
    wait_until(lambda: is_healthy(data), lambda: f"see {data}.log", interval_s=2.0)


def main(directory: Path) -> None:
    directory.mkdir(parents=True)
    os.chdir(directory)
    os.environ.update(SETTINGS)
    print(run("init", "--data", "a", "--profile", "voter", "--root", "root.pem"))
    with ExitStack() as stack:
        start_node(stack, "a")
        Path("token").write_text(run("token", "create", "--data", "a"))
        start_node(stack, "b", "--profile", "voter", "--join-file", "token")
        print(run("tui", "--once", "--data", "b"))
        print(run("doctor", "voters", "mdns", "--data", "b"))
    print(run("learn", "--config", "hex8_2p", "--once", "--cores", "1", "--out", "learn"))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
