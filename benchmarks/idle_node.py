"""Compare the CPU use of idle nodes between this checkout and the previous release.

    git worktree add ../baseline REVISION
    python -m benchmarks.idle_node ../baseline [--seconds 120]

Both checkouts run one standalone node and three voters at the same time. Each node first runs a
self-play job, so that its fork server exists. The game configuration is then paused, and no client
connects during the measurement. A node's CPU time includes its sentinel and helper processes.

Exits with status 1 if the standalone node, or the voters together, use a quarter more than before.
"""

import argparse
import math
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import psutil

from ringrift.wire.actions import CreateToken, SetConfigMode
from ringrift.wire.views import StatusView
from tests.support.node.process import NodeProcess, descendants
from tests.support.paths import FAKE_JOB, ROOT

MAX_RATIO = 1.25
SETTLE_S = 45.0
"""Longer than the time for which a node polls faster after a client's last request."""
CONFIG = "hex8_2p"
VOTERS = ("first", "second", "third")
GROUPS = {"standalone node": ("standalone",), "voter": VOTERS}
RINGRIFT = (sys.executable, "-c", "from ringrift.cli.main import main; main()")
PROFILE = f"""
[node]
disk_floor_bytes = 0
[pipeline]
configs = ["{CONFIG}"]
[discovery]
mdns = false
tailscale = false
[peers]
listen = "127.0.0.1"
[worker]
slots = 1
"""


class RunningNode(NamedTuple):
    site: NodeProcess
    sentinel: int


def start_nodes(checkout: Path, profile: str, stack: ExitStack) -> dict[str, RunningNode]:
    """Start a checkout's nodes with default timing, and return them by name."""
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rr-")))
    in_checkout = ["env", "-C", str(checkout), f"PYTHONPATH={checkout}"]
    nodes: dict[str, RunningNode] = {}
    for name in ("standalone", *VOTERS):
        (directory / name).mkdir()
        site = NodeProcess(directory / name)
        site.profile.write_text(profile)
        if name in VOTERS:
            setup = ["init", "--root", directory / "root.pem"]
            if first := nodes.get(VOTERS[0]):
                setup = ["join", first.site.act(CreateToken(role="voter", lifetime_s=600)).token]
            flags = ("--name", name, "--data", site.data, "--profile", site.profile)
            command = [*in_checkout, *RINGRIFT, *setup, *flags]
            subprocess.run(command, check=True, capture_output=True)
        command = [*in_checkout, *site.command("ringrift.node.lifecycle.sentinel")]
        nodes[name] = RunningNode(site, stack.enter_context(site.running_command(command)).pid)
        site.until(lambda status: status.leader_id is not None)
    return nodes


def has_job(status: StatusView) -> bool:
    return any(node.slots_busy for node in status.nodes if node.id == status.node_id)


def is_idle(status: StatusView) -> bool:
    starting = any(loop.name == "template" and not loop.runs for loop in status.loops)
    return not has_job(status) and not starting


def pause_after_first_job(nodes: dict[str, RunningNode]) -> None:
    nodes[VOTERS[0]].site.until(lambda status: len(status.voters) == len(VOTERS))
    for node in nodes.values():
        node.site.until(has_job)
    for name in ("standalone", VOTERS[0]):
        nodes[name].site.act(SetConfigMode(config=CONFIG, mode="paused"))
    for node in nodes.values():
        node.site.until(is_idle)
        node.site.client.close()


def read_cpu_s(nodes: dict[str, RunningNode]) -> dict[str, float]:
    """Return the mean CPU seconds of each group's nodes, including their exited children."""

    def read_node(sentinel: int) -> float:
        processes = [psutil.Process(sentinel), *descendants(sentinel)]
        return sum(sum(process.cpu_times()[:4]) for process in processes)

    return {
        group: sum(read_node(nodes[name].sentinel) for name in names) / len(names)
        for group, names in GROUPS.items()
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("baseline", type=Path, help="a checkout of the previous release")
    parser.add_argument("--seconds", type=float, default=120.0, help="length of the measurement")
    parser.add_argument(
        "--fake-jobs", action="store_true", help="start faster, without a fork server"
    )
    options = parser.parse_args()
    if not (options.baseline / "ringrift").is_dir():
        parser.error(f"{options.baseline} is not a checkout of ringrift")
    fake_jobs = f"command = ['{sys.executable}', '{FAKE_JOB}', 'good', '5']\n"
    with ExitStack() as stack:
        versions: list[dict[str, RunningNode]] = []
        for checkout in (ROOT, options.baseline.resolve()):
            versions.append(start_nodes(checkout, PROFILE + fake_jobs * options.fake_jobs, stack))
            pause_after_first_job(versions[-1])
        time.sleep(SETTLE_S)
        before = [read_cpu_s(nodes) for nodes in versions]
        time.sleep(options.seconds)
        after = [read_cpu_s(nodes) for nodes in versions]
    ratios: list[float] = []
    for group in GROUPS:
        ours, theirs = (
            (end[group] - start[group]) / options.seconds
            for start, end in zip(before, after, strict=True)
        )
        ratios.append(ours / theirs if theirs else math.inf)
        print(f"{group}: {ours:.1%} vs {theirs:.1%} of a core, ratio {ratios[-1]:.2f}")
    return int(max(ratios) > MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())
