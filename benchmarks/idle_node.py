"""Measure the CPU use of idle nodes: one standalone node and three voters.

    python -m benchmarks.idle_node [--seconds 120]

Each node first runs a self-play job, so that its fork server exists. The game configuration is then
paused, and no client connects during the measurement. A node's CPU time includes its sentinel and
helper processes. The limit is 2% of a core.
"""

import argparse
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import psutil

from ringrift.wire.actions import CreateToken, SetConfigMode
from ringrift.wire.views import StatusView
from tests.support.node.process import NodeProcess, descendants
from tests.support.node.process_cluster import ringrift
from tests.support.paths import FAKE_JOB

LIMIT_PERCENT = 2.0
SETTLE_S = 45.0
"""Longer than the time for which a node polls faster after a client's last request."""
CONFIG = "hex8_2p"
VOTERS = ("first", "second", "third")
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


def start_nodes(
    directory: Path, profile: str, stack: ExitStack
) -> dict[str, tuple[NodeProcess, int]]:
    """Start the nodes with default timing, and return each with the process ID of its sentinel."""
    nodes: dict[str, tuple[NodeProcess, int]] = {}
    for name in ("standalone", *VOTERS):
        (directory / name).mkdir()
        site = NodeProcess(directory / name)
        site.profile.write_text(profile)
        flags = ("--name", name, "--data", site.data, "--profile", site.profile)
        if name == VOTERS[0]:
            ringrift("init", *flags, "--root", directory / "root.pem")
        elif name in VOTERS:
            token = nodes[VOTERS[0]][0].act(CreateToken(role="voter", lifetime_s=600)).token
            ringrift("join", token, *flags)
        nodes[name] = (
            site,
            stack.enter_context(site.running("ringrift.node.lifecycle.sentinel")).pid,
        )
        site.until(lambda status: status.leader_id is not None)
    return nodes


def has_job(status: StatusView) -> bool:
    return any(node.slots_busy for node in status.nodes if node.id == status.node_id)


def is_idle(status: StatusView) -> bool:
    starting = any(loop.name == "template" and not loop.runs for loop in status.loops)
    return not has_job(status) and not starting


def read_cpu_s(sentinel: int) -> dict[int, float]:
    """Return the CPU seconds of a sentinel and each descendant, including exited children."""
    processes = [psutil.Process(sentinel), *descendants(sentinel)]
    return {process.pid: sum(process.cpu_times()[:4]) for process in processes}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=120.0, help="length of the measurement")
    parser.add_argument(
        "--fake-jobs", action="store_true", help="start faster, without a fork server"
    )
    options = parser.parse_args()
    fake_jobs = f"command = ['{sys.executable}', '{FAKE_JOB}', 'good', '5']\n"
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        nodes = start_nodes(Path(directory), PROFILE + fake_jobs * options.fake_jobs, stack)
        sites = {name: site for name, (site, _) in nodes.items()}
        sites[VOTERS[0]].until(lambda status: len(status.voters) == len(VOTERS))
        for site in sites.values():
            site.until(has_job)
        for name in ("standalone", VOTERS[0]):
            sites[name].act(SetConfigMode(config=CONFIG, mode="paused"))
        roles: dict[str, str] = {}
        for name, site in sites.items():
            status = site.until(is_idle)
            role = "leader" if status.leader_id == status.node_id else "follower"
            roles[name] = f"voter ({role})" if name in VOTERS else name
            site.client.close()
        time.sleep(SETTLE_S)
        before = {name: read_cpu_s(pid) for name, (_, pid) in nodes.items()}
        started = time.monotonic()
        time.sleep(options.seconds)
        after = {name: read_cpu_s(pid) for name, (_, pid) in nodes.items()}
        elapsed_s = time.monotonic() - started
    print(f"{'node':<20}{'processes':>10}{'% of a core':>13}{'sentinel':>10}")
    totals: list[float] = []
    for name, (_, sentinel) in nodes.items():
        used = {
            pid: 100 * (cpu_s - before[name].get(pid, 0.0)) / elapsed_s
            for pid, cpu_s in after[name].items()
        }
        totals.append(sum(used.values()))
        print(f"{roles[name]:<20}{len(used):>10}{totals[-1]:>13.2f}{used[sentinel]:>10.2f}")
    return int(max(totals) > LIMIT_PERCENT)


if __name__ == "__main__":
    sys.exit(main())
