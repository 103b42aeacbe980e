"""Regenerate the pictures of the dashboard in the docs, from three voters that run real jobs.

    python -m tools.dashboard_pictures /var/lib/ringrift

The nodes run on loopback and train three configurations from random weights. The same command
resumes their run. Some pictures show the directory, so choose one that a server would use.
"""

import argparse
import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from ringrift.client import Client, ClientError, node_socket_path
from ringrift.tui.dashboard.run import save_screenshot
from ringrift.tui.dashboard.screen_names import ScreenName
from ringrift.wire.views import StatusView

PICTURES = Path(__file__).parents[1] / "docs/pictures"
RINGRIFT = (sys.executable, "-c", "from ringrift.cli.main import main; main()")
FIRST, SECOND, THIRD = "atlas", "forge", "harbor"
PORT_OFFSETS = {FIRST: 100, SECOND: 200, THIRD: 300}
JOINING = "quarry"
PEER_PORT = 8775
TIMEOUT_S = 300.0
ENVIRONMENT = os.environ | {
    "RINGRIFT_PEERS_LISTEN": "127.0.0.1",
    "RINGRIFT_DISCOVERY_MDNS": "false",
    "RINGRIFT_DISCOVERY_TAILSCALE": "false",
    "RINGRIFT_PIPELINE_CONFIGS": "hex8_2p,square8_2p,hex8_3p",
    "RINGRIFT_PIPELINE_TRANSFER": "false",
    "RINGRIFT_WORKER_SLOTS": "1",
}


class Picture(NamedTuple):
    name: str
    screen: ScreenName
    keys: tuple[str, ...] = ()
    size: tuple[int, int] = (120, 40)


HEALTHY_PICTURES = (
    Picture("overview", "overview"),
    Picture("overview-80x24", "overview", size=(80, 24)),
    Picture("overview-200x60", "overview", size=(200, 60)),
    Picture("nodes", "nodes"),
    Picture("node", "nodes", ("down", "enter")),
    Picture("work", "work"),
    Picture("work-item", "work", ("enter",)),
    Picture("learning", "learning"),
    Picture("models", "models"),
    Picture("health", "health"),
    Picture("games", "games"),
    Picture("settings", "settings"),
)
JOIN_PICTURES = (Picture("join-request", "overview", size=(100, 24)),)
OUTAGE_PICTURES = (Picture("problem", "overview"), Picture("events", "events"))


def run_ringrift(data: Path, *arguments: str | Path) -> str:
    """Run a command for a data directory, and return its output."""
    command = (*RINGRIFT, *arguments, "--data", data)
    return subprocess.check_output(command, env=ENVIRONMENT, text=True).strip()


@contextmanager
def run_node(data: Path) -> Generator[subprocess.Popen[bytes]]:
    offset = str(PORT_OFFSETS[data.name])
    with (
        data.with_suffix(".log").open("a") as log,
        subprocess.Popen(
            (*RINGRIFT, "node", "--profile", "laptop", "--data", data, "--port-offset", offset),
            env=ENVIRONMENT | {"RINGRIFT_NODE_NAME": data.name},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as node,
    ):
        try:
            yield node
        finally:
            node.send_signal(signal.SIGINT)


@contextmanager
def request_to_join(data: Path) -> Generator[None]:
    """Keep a join request open. The command needs a terminal, on which it awaits its answer."""
    voter = f"127.0.0.1:{PEER_PORT + PORT_OFFSETS[FIRST]}"
    command = (*RINGRIFT, "join", "--at", voter, "--name", data.name, "--data", data)
    terminal, device = os.openpty()
    with subprocess.Popen(command, env=ENVIRONMENT, stdin=device, stderr=device) as joining:
        try:
            yield
        finally:
            joining.send_signal(signal.SIGINT)
    os.close(device)
    os.close(terminal)


def await_status(data: Path, goal: str, is_reached: Callable[[StatusView], bool]) -> None:
    with Client(node_socket_path(data)) as client:
        for _ in range(round(TIMEOUT_S)):
            with suppress(ClientError):
                if is_reached(client.status(watch=False)):
                    return
            time.sleep(1)
    sys.exit(f"Timed out waiting for {goal}. See the log files in {data.parent}.")


def is_playing(status: StatusView) -> bool:
    return status.problems == () and any(it.games_per_s for it in status.configs)


def start_cluster(directory: Path, stack: ExitStack) -> dict[str, subprocess.Popen[bytes]]:
    """Start the voters. The first run also creates the cluster, with a second signer."""
    first = directory / FIRST
    root = directory / "ringrift-root.pem"
    if not root.exists():
        run_ringrift(first, "init", "--name", FIRST, "--root", root)
    nodes = {FIRST: stack.enter_context(run_node(first))}
    for name in (SECOND, THIRD):
        data = directory / name
        if not data.exists():
            await_status(first, "a leader", lambda status: status.readiness == "ready")
            token = run_ringrift(first, "token", "create", "--role", "voter")
            run_ringrift(data, "join", token, "--name", name)
            if name == SECOND:
                run_ringrift(data, "operator", "authority", "--root", root)
        nodes[name] = stack.enter_context(run_node(data))
    await_status(first, "three voters", lambda status: len(status.voters) == len(nodes))
    return nodes


def save_pictures(data: Path, pictures: tuple[Picture, ...], out: Path) -> None:
    for name, screen, keys, size in pictures:
        target = out / f"{name}.svg"
        address = node_socket_path(data)
        asyncio.run(save_screenshot(address, target, size=size, screen=screen, keys=keys))
        print(f"Wrote {target}")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("directory", type=Path, help="the directory for the nodes' data")
    parser.add_argument("--minutes", type=float, default=15, help="the time to train first")
    parser.add_argument("--out", type=Path, default=PICTURES, help="default: docs/pictures")
    options = parser.parse_args()
    directory: Path = options.directory.resolve()
    directory.mkdir(parents=True, exist_ok=True)
    first = directory / FIRST
    with ExitStack() as stack:
        nodes = start_cluster(directory, stack)
        time.sleep(60 * options.minutes)
        await_status(first, "a healthy cluster that plays games", is_playing)
        save_pictures(first, HEALTHY_PICTURES, options.out)
        with request_to_join(directory / JOINING):
            await_status(first, "the join request", lambda status: bool(status.join_requests))
            save_pictures(first, JOIN_PICTURES, options.out)
        await_status(first, "its withdrawal", lambda status: not status.join_requests)
        nodes[THIRD].send_signal(signal.SIGINT)
        await_status(
            first,
            "the outage",
            lambda status: any(problem.severity == "problem" for problem in status.problems or ()),
        )
        save_pictures(first, OUTAGE_PICTURES, options.out)


if __name__ == "__main__":
    main()
