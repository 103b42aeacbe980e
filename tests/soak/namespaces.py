"""Test mDNS discovery, network partitions and outbound-only nodes in network namespaces.

    sudo .venv/bin/python -m tests.soak.namespaces partition [--hold 30]
    sudo .venv/bin/python -m tests.soak.namespaces outbound-only
    sudo .venv/bin/python -m tests.soak.namespaces clean

Requires Linux and root. Each node runs in its own namespace, connected to a bridge by a veth pair.
Nodes are real and use `lan` timing; job processes are fake.

- partition: starts five voters, one of which has no seeds and must find the others by mDNS. The
  leader and one follower are then isolated for `--hold` seconds. The majority must keep committing,
  and the minority must report loss of quorum and commit nothing. After the partition heals, all
  nodes must converge without losing an acknowledged write.
- outbound-only: starts three voters and five nodes that accept no inbound connections. Those five
  must complete work, and drain when the request is sent through another node.
- clean: removes namespaces left by a killed run.

Exits with status 1 if a check fails.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil

from ringrift.client import Client, ClientError
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.actions import ActionRequest, CreateToken, SetConfigMode, SetNodeMode
from ringrift.wire.join import Role
from ringrift.wire.views import StatusView
from tests.support.paths import FAKE_JOB

PREFIX = "rrbench"
SWITCH = f"{PREFIX}-switch"
SUBNET = "10.77.0"
WAIT_TIMEOUT_S = 120.0
PROFILE = f"""
[node]
disk_floor_bytes = 0
memory_tiers = [96.0, 97.0, 98.0, 99.0]
[worker]
slots = 1
command = ['{sys.executable}', '{FAKE_JOB}', 'good', '0.5']
[pipeline]
selfplay_games_per_item = 16
games_per_shard = 4
min_new_samples = 10000000
max_new_samples = 10000000
[discovery]
tailscale = false
"""


def run_ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True)


def delete_namespaces() -> None:
    """Delete this benchmark's namespaces and their interfaces."""
    listed = subprocess.run(["ip", "netns", "list"], check=True, capture_output=True, text=True)
    for line in listed.stdout.splitlines():
        if line.split()[0].startswith(PREFIX):
            run_ip("netns", "del", line.split()[0])


@contextmanager
def create_switch() -> Iterator[None]:
    """Create two isolated bridges in a dedicated namespace."""
    delete_namespaces()
    try:
        run_ip("netns", "add", SWITCH)
        for bridge in ("main", "other"):
            run_ip("-n", SWITCH, "link", "add", bridge, "type", "bridge", "mcast_snooping", "0")
            run_ip("-n", SWITCH, "link", "set", bridge, "up")
        yield
    finally:
        delete_namespaces()


def run_cli(namespace: str, *arguments: str | Path) -> str:
    code = "from ringrift.cli.main import main; main()"
    command = ["ip", "netns", "exec", namespace, sys.executable, "-c", code, *map(str, arguments)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if result.returncode:
        raise SystemExit(f"ringrift {arguments[0]}: {result.stderr}")
    return result.stdout.strip()


class Host:
    """A node with its own network namespace and data directory."""

    def __init__(self, directory: Path, number: int, *, inbound: bool) -> None:
        self.name, self.namespace = f"n{number}", f"{PREFIX}-{number}"
        self.directory = directory / self.name
        self.directory.mkdir()
        self.profile = self.directory / "bench.toml"
        self.profile.write_text(PROFILE)
        self.data = self.directory / "d"
        self.inbound = inbound
        self.client = Client(self.data / "node.sock")
        self.port = f"port{number}"
        self._sentinel: subprocess.Popen[bytes] | None = None
        run_ip("netns", "add", self.namespace)
        peer = ("peer", "name", "eth0", "netns", self.namespace)
        run_ip("link", "add", self.port, "netns", SWITCH, "type", "veth", *peer)
        run_ip("-n", self.namespace, "addr", "add", f"{SUBNET}.{number}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            run_ip("-n", self.namespace, "link", "set", link, "up")
        self.attach("main")
        run_ip("-n", SWITCH, "link", "set", self.port, "up")

    def attach(self, bridge: str) -> None:
        """Attach the node's interface to a bridge."""
        run_ip("-n", SWITCH, "link", "set", self.port, "master", bridge)

    def run(self, command: str, *arguments: str | Path) -> str:
        common_args = ("--data", self.data, "--profile", self.profile)
        return run_cli(self.namespace, command, *arguments, *common_args)

    def start(self) -> None:
        code = "from ringrift.cli.main import main; main()"
        command = ["ip", "netns", "exec", self.namespace, sys.executable, "-c", code, "node"]
        common_args = ["--data", str(self.data), "--profile", str(self.profile)]
        setting = {} if self.inbound else {"RINGRIFT_PEERS_INBOUND": "false"}
        with (self.directory / "output.log").open("wb") as log:
            self._sentinel = subprocess.Popen(
                [*command, *common_args], stdout=log, stderr=log, env={**os.environ, **setting}
            )

    def stop(self) -> None:
        """Stop the sentinel, the node and its jobs."""
        self.client.close()
        if self._sentinel is None:
            return
        processes = [psutil.Process(self._sentinel.pid)]
        with suppress(psutil.NoSuchProcess):
            processes += processes[0].children(recursive=True)
        self._sentinel.send_signal(signal.SIGINT)
        with suppress(subprocess.TimeoutExpired):
            self._sentinel.wait(20)
        for process in processes:
            if process.is_running():
                process.kill()
        self._sentinel.wait()

    def status(self) -> StatusView | None:
        try:
            return self.client.status()
        except ClientError:
            return None

    def state(self) -> ClusterState:
        """Download and return this node's replicated state."""
        data, loader = b"".join(self.client.snapshot()), Loader(self.cluster_id)
        offset = 0
        while offset < len(data):
            length = int.from_bytes(data[offset : offset + 4], "big")
            loader.feed(data[offset + 4 : offset + 4 + length])
            offset += 4 + length
        return ClusterState.from_snapshot(loader)

    @property
    def cluster_id(self) -> str:
        status = self.status()
        assert status is not None
        return status.cluster


class Fleet:
    """The hosts and failed checks of one scenario."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory, self._stack = directory, stack
        self.hosts: dict[str, Host] = {}
        self.failures: list[str] = []

    def add(self, *, inbound: bool = True) -> Host:
        host = Host(self.directory, len(self.hosts) + 1, inbound=inbound)
        self._stack.callback(host.stop)
        self.hosts[host.name] = host
        return host

    def create_cluster(self) -> Host:
        first = self.add()
        first.run("init", "--name", first.name, "--timing", "lan", "--root", self.directory / "pem")
        first.start()
        self.wait_until(
            "first node is leader",
            lambda statuses: statuses["n1"].leader_id == statuses["n1"].node_id,
        )
        return first

    def join(self, role: Role, *, inbound: bool = True) -> Host:
        """Join a new node to the cluster without starting it."""
        host = self.add(inbound=inbound)
        token = self.hosts["n1"].client.act(CreateToken(role=role, lifetime_s=600)).token
        host.run("join", str(token), "--name", host.name)
        return host

    def wait_until(
        self,
        description: str,
        condition: Callable[[dict[str, StatusView]], bool],
        names: Iterable[str] | None = None,
        started: float | None = None,
    ) -> dict[str, StatusView]:
        """Wait for `condition` on the named nodes (default: all) and print the elapsed time."""
        started = time.monotonic() if started is None else started
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        names = list(self.hosts if names is None else names)
        statuses: dict[str, StatusView | None] = {}
        while time.monotonic() < deadline:
            statuses = {name: self.hosts[name].status() for name in names}
            reachable = {name: status for name, status in statuses.items() if status is not None}
            if len(reachable) == len(names) and condition(reachable):
                print(f"{time.monotonic() - started:6.1f} s  {description}", flush=True)
                return reachable
            time.sleep(0.1)
        for name, status in statuses.items():
            print(f"{name}: {None if status is None else format_status(status)}")
        raise SystemExit(f"FAIL: timed out after {WAIT_TIMEOUT_S:.0f} s: {description}")

    def check(self, description: str, passed: bool) -> None:
        print(f"{'PASS' if passed else 'FAIL'}: {description}", flush=True)
        if not passed:
            self.failures.append(description)


def format_status(status: StatusView) -> str:
    loops = [f"{loop.name}: {loop.reason}" for loop in status.loops if loop.healthy is False]
    return (
        f"leader {status.leader_id}, term {status.term}, voters {len(status.voters)}, peers "
        f"{status.alive_peers}, commit {status.commit_index}, applied {status.applied_index}; "
        f"{loops}"
    )


def make_convergence_check(size: int, voters: int) -> Callable[[dict[str, StatusView]], bool]:
    """Return a predicate for one agreed leader, `voters` voters and `size` live nodes."""

    def condition(statuses: dict[str, StatusView]) -> bool:
        leaders = {status.leader_id for status in statuses.values()}
        return (
            len(leaders) == 1
            and None not in leaders
            and all(len(status.voters) == voters for status in statuses.values())
            and all(status.alive_peers == size - 1 for status in statuses.values())
        )

    return condition


def count_links(status: StatusView) -> float:
    peers = [loop.figures.get("linked") for loop in status.loops if loop.name == "peers"]
    return float(peers[0] or 0) if peers else 0


def have_same_state(statuses: dict[str, StatusView]) -> bool:
    return len({(s.applied_index, s.state_digest) for s in statuses.values()}) == 1


class Writer(threading.Thread):
    """A thread that repeatedly writes through one node and records the acknowledgements."""

    def __init__(self, host: Host) -> None:
        super().__init__(daemon=True)
        self._client = Client(host.data / "node.sock")
        self._stopping = threading.Event()
        self.acknowledged: list[tuple[float, int]] = []
        self.failed = 0

    def run(self) -> None:
        while not self._stopping.wait(0.2):
            request: ActionRequest = SetConfigMode(config="hex8_2p", mode="active")
            try:
                index = self._client.act(request).index
                self.acknowledged.append((time.monotonic(), index))
            except ClientError:
                self.failed += 1

    def stop(self) -> None:
        self._stopping.set()
        self.join()
        self._client.close()

    def ack_times_after(self, moment: float) -> list[float]:
        return [at for at, _ in self.acknowledged if at > moment]


def run_partition(fleet: Fleet, hold_s: float) -> None:
    statuses = start_voters(fleet)
    leader = next(name for name, status in statuses.items() if status.node_id == status.leader_id)
    minority = [leader, next(name for name in fleet.hosts if name != leader)]
    majority = [name for name in fleet.hosts if name not in minority]
    print(f"Leader is {leader}; isolating {' and '.join(minority)} from {', '.join(majority)}")
    writers = {name: Writer(fleet.hosts[name]) for name in (minority[0], minority[1], majority[0])}
    for writer in writers.values():
        writer.start()
    time.sleep(3)
    ids = {statuses[name].node_id for name in majority}
    commit_index = partition(fleet, minority, majority, ids, writers, hold_s)
    heal(fleet, minority, writers, commit_index)


def start_voters(fleet: Fleet) -> dict[str, StatusView]:
    """Start five voters, the last of which has no seed addresses."""
    fleet.create_cluster()
    for _ in range(3):
        fleet.join("voter").start()
    host = fleet.join("voter")
    (host.data / "seeds.json").write_text("{}")
    host.start()
    started = time.monotonic()
    fleet.wait_until("the node without seeds responds", lambda statuses: True, [host.name], started)
    fleet.wait_until(
        "the node without seeds connects using mDNS",
        lambda statuses: count_links(statuses[host.name]) > 0,
        [host.name],
        started,
    )
    return fleet.wait_until(
        "five voters are connected", make_convergence_check(5, 5), started=started
    )


def partition(
    fleet: Fleet,
    minority: list[str],
    majority: list[str],
    ids: set[str],
    writers: dict[str, Writer],
    hold_s: float,
) -> int:
    """Partition the cluster for `hold_s` seconds and return the majority's commit index."""
    partitioned_at = time.monotonic()
    for name in minority:
        fleet.hosts[name].attach("other")
    fleet.wait_until(
        "the majority has a leader",
        lambda statuses: (
            len({s.leader_id for s in statuses.values()} & ids)
            == 1
            == len({s.leader_id for s in statuses.values()})
        ),
        majority,
        partitioned_at,
    )
    minority_before = fleet.wait_until(
        "the minority reports loss of quorum",
        lambda statuses: not any(s.voter_quorum_ok for s in statuses.values()),
        minority,
        partitioned_at,
    )
    time.sleep(max(0.0, partitioned_at + hold_s - time.monotonic()))
    minority_after = {name: fleet.hosts[name].status() for name in minority}
    majority_after = {name: fleet.hosts[name].status() for name in majority}
    commit_times = writers[majority[0]].ack_times_after(partitioned_at)
    print(
        f"{commit_times[0] - partitioned_at if commit_times else -1:6.1f} s  the majority commits"
    )
    # Writes in flight when the partition starts may still be acknowledged shortly afterwards.
    late = [
        at - partitioned_at
        for name in minority
        for at in writers[name].ack_times_after(partitioned_at + 0.5)
    ]
    fleet.check("the majority commits", len(commit_times) > hold_s)
    fleet.check("the minority commits nothing", not late)
    fleet.check(
        "the minority still reports no quorum and its commit index is unchanged",
        all(
            s is not None
            and not s.voter_quorum_ok
            and s.commit_index == minority_before[name].commit_index
            for name, s in minority_after.items()
        ),
    )
    fleet.check(
        "the majority reports a quorum",
        all(s is not None and s.voter_quorum_ok for s in majority_after.values()),
    )
    return max(s.commit_index for s in majority_after.values() if s is not None)


def heal(fleet: Fleet, minority: list[str], writers: dict[str, Writer], commit_index: int) -> None:
    """Heal the partition and check that every node has every acknowledged write."""
    started = time.monotonic()
    for name in minority:
        fleet.hosts[name].attach("main")
    fleet.wait_until(
        "the minority has caught up",
        lambda statuses: all(s.applied_index >= commit_index for s in statuses.values()),
        minority,
        started,
    )
    fleet.wait_until(
        "all nodes are connected and agree on the leader",
        make_convergence_check(5, 5),
        started=started,
    )
    first = {name: writers[name].ack_times_after(started)[:1] for name in minority}
    for writer in writers.values():
        writer.stop()
    resumed_s = {name: round(at[0] - started, 1) for name, at in first.items() if at}
    print(f"        seconds until writes through the minority resumed: {resumed_s}")
    # Pause all work so that the log stops growing and states can be compared.
    fleet.hosts["n1"].client.act(SetConfigMode(config="hex8_2p", mode="paused"))
    fleet.wait_until("all nodes have the same state", have_same_state, started=started)
    acknowledged = [index for writer in writers.values() for _, index in writer.acknowledged]
    lost = {
        name: [index for index in acknowledged if index not in host.state().audit.rows]
        for name, host in fleet.hosts.items()
    }
    failed = sum(writer.failed for writer in writers.values())
    print(f"{len(acknowledged)} actions acknowledged, {failed} failed")
    fleet.check("every node has every acknowledged write", not any(lost.values()))


def run_outbound_only(fleet: Fleet) -> None:
    fleet.create_cluster()
    for _ in range(2):
        fleet.join("voter").start()
    fleet.wait_until("three voters are connected", make_convergence_check(3, 3))
    outbound_hosts = [fleet.join("node", inbound=False) for _ in range(5)]
    started = time.monotonic()
    for host in outbound_hosts:
        host.start()
    fleet.wait_until("all eight nodes are connected", make_convergence_check(8, 3), started=started)
    names = {host.name: host for host in outbound_hosts}
    status = fleet.hosts["n1"].status()
    assert status is not None
    ids = {node.name: node.id for node in status.nodes}

    def count_submitted() -> dict[str, tuple[int, int]]:
        """Return the completed work items and submitted games of each outbound-only node."""
        state = fleet.hosts["n2"].state()
        done = [
            r.claim.node for r in state.work.rows.values() if r.state == "completed" and r.claim
        ]
        shards = list(state.shards.rows.values())
        return {
            name: (
                done.count(ids[name]),
                sum(s.facts.games for s in shards if s.maker == ids[name]),
            )
            for name in names
        }

    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while not all(items and games for items, games in count_submitted().values()):
        if time.monotonic() > deadline:
            break
        time.sleep(0.5)
    print(f"{time.monotonic() - started:6.1f} s  (items, games) submitted: {count_submitted()}")
    fleet.check(
        "every outbound-only node completes work",
        all(items and games for items, games in count_submitted().values()),
    )
    state = fleet.hosts["n2"].state()
    produced = {
        s.facts.sha256 for s in state.shards.rows.values() if s.maker in map(ids.get, names)
    }
    stored = {
        path.name for n in ("n1", "n2", "n3") for path in fleet.hosts[n].data.glob("blobs/**/*")
    }
    replicated = sum(any(sha in name for name in stored) for sha in produced)
    print(f"        {replicated} of {len(produced)} outbound-only shards are replicated to a voter")
    one, other, third = list(names)[:3]
    for entry_node, target, observing_node in ((other, one, third), ("n2", third, one)):
        started = time.monotonic()
        fleet.hosts[entry_node].client.act(SetNodeMode(node=target, mode="draining"))
        fleet.wait_until(
            f"{target} is drained (requested on {entry_node}, observed on {observing_node})",
            lambda status, target=target: any(
                n.name == target and n.mode == "drained" for n in next(iter(status.values())).nodes
            ),
            [observing_node],
            started,
        )
        fleet.hosts[entry_node].client.act(SetNodeMode(node=target, mode="active"))
    fleet.check("outbound-only nodes can be drained through another node", True)


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("scenario", choices=["partition", "outbound-only", "clean"])
    parser.add_argument("--hold", type=float, default=30.0)
    parser.add_argument("--keep", type=Path, help="copy node logs and state here on failure")
    options = parser.parse_args()
    if options.scenario == "clean":
        delete_namespaces()
        return 0
    print(f"Load average before: {', '.join(f'{x:.1f}' for x in os.getloadavg())}")
    with (
        create_switch(),
        tempfile.TemporaryDirectory(prefix="ns-") as directory,
        ExitStack() as stack,
    ):
        fleet = Fleet(Path(directory), stack)
        passed = False
        try:
            if options.scenario == "partition":
                run_partition(fleet, options.hold)
            else:
                run_outbound_only(fleet)
            passed = not fleet.failures
        finally:
            if options.keep and not passed:
                ignored = shutil.ignore_patterns("*.sock", "blobs", "tls")
                shutil.copytree(directory, options.keep, ignore=ignored, dirs_exist_ok=True)
    print(f"Load average after: {', '.join(f'{x:.1f}' for x in os.getloadavg())}")
    return int(bool(fleet.failures))


if __name__ == "__main__":
    sys.exit(main())
