"""Inject 30 faults into a running cluster and measure detection and recovery times.

    python -m tests.soak.faults [--only TEXT] [--port-offset 1500]

Three voters and one non-voter run under their sentinels, with fake job processes. Columns:

- detection: time until a node other than the target reports the expected problem or event.
- automatic actions: how the cluster responded, timed from the injection.
- recovery: time until all nodes are healthy and new games arrive. Timed from the injection, or from
  the repair if the fault needs one.
- false alarms: unrelated problems, restarts of other nodes, and needless leader or voter changes.

Exits with status 1 if a fault is not detected, the cluster does not recover, or an alarm is false.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent import futures
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psutil

from ringrift.client import Client, ClientError
from ringrift.wire.actions import (
    ActionRequest,
    CreateToken,
    ResetCircuits,
    RestartNode,
    RetryWork,
    SetConfigMode,
    SetNodeMode,
    TransferLeadership,
)
from ringrift.wire.views import StatusView
from tests.soak.churn import RINGRIFT, run_cli
from tests.support.paths import FAKE_JOB

PROFILE = """
[node]
disk_floor_bytes = 0
memory_tiers = {tiers}
[worker]
slots = 1
heartbeat_timeout_s = 20
command = {command}
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
[pipeline]
selfplay_games_per_item = 64
games_per_shard = 16
min_new_samples = 320
"""
NORMAL_TIERS, LOW_MEMORY_TIERS = "[96.0, 97.0, 98.0, 99.0]", "[0.1, 0.2, 98.0, 99.0]"
WAIT_TIMEOUT_S, POLL_INTERVAL_S = 180.0, 0.1
CONFIG = "hex8_2p"


class Machine:
    """A node and its sentinel, with configurable fake job processes."""

    def __init__(self, directory: Path, offset: int) -> None:
        directory.mkdir()
        self.name = directory.name
        self.data, self.profile = directory / "d", directory / "faults.toml"
        self.behavior, self.offset = directory / "behavior", offset
        self.set_behavior("good")
        self.configure()
        self.client = Client(self.data / "node.sock")
        self.sentinel: psutil.Process | None = None

    def set_behavior(self, behavior: str) -> None:
        """Set the behavior of job processes that start from now on."""
        self.behavior.write_text(behavior)

    def configure(self, tiers: str = NORMAL_TIERS) -> None:
        child = f'exec "{sys.executable}" "{FAKE_JOB}" "$(cat "{self.behavior}")" 2'
        command = json.dumps(["sh", "-c", child])
        self.profile.write_text(PROFILE.format(tiers=tiers, command=command))

    def start(self) -> None:
        args = ("--data", self.data, "--profile", self.profile, "--port-offset", self.offset)
        with (self.profile.parent / "output.log").open("ab") as log:
            started = subprocess.Popen([*RINGRIFT, "node", *map(str, args)], stdout=log, stderr=log)
        self.sentinel = psutil.Process(started.pid)

    def status(self) -> StatusView | None:
        try:
            return self.client.status()
        except ClientError:
            return None

    def node_process(self) -> psutil.Process:
        status = self.status()
        while status is None:
            time.sleep(POLL_INTERVAL_S)
            status = self.status()
        return psutil.Process(status.pid)

    def wait_for_jobs(self) -> list[psutil.Process]:
        """Wait until at least one job process is running, and return all of them."""
        while not (jobs := self.node_process().children()):
            time.sleep(POLL_INTERVAL_S)
        return jobs

    def power_off(self) -> None:
        """Simulate a power loss by killing the sentinel, the node and its jobs."""
        assert self.sentinel is not None
        for process in (self.sentinel, *self.sentinel.children(recursive=True)):
            process.kill()
        self.sentinel.wait()


Repair = Callable[[], object] | None


@dataclass
class Cluster:
    """The nodes, and the events and problems they have reported since the last fault."""

    machines: dict[str, Machine] = field(default_factory=dict[str, Machine])
    last_event_seq: dict[str, int] = field(default_factory=dict[str, int])
    injected_at: float = 0.0
    actions: dict[str, tuple[float, str | None]] = field(default_factory=dict)
    problem_causes: dict[str, str] = field(default_factory=dict)
    pending: dict[str, futures.Future[StatusView | None]] = field(default_factory=dict)
    pool: futures.ThreadPoolExecutor = field(default_factory=futures.ThreadPoolExecutor)

    def poll(self) -> dict[str, StatusView]:
        """Return statuses by node name. A later poll collects responses from slow nodes."""
        for name, machine in self.machines.items():
            if name not in self.pending:
                self.pending[name] = self.pool.submit(machine.status)
        done, _ = futures.wait(self.pending.values(), POLL_INTERVAL_S)
        responses = {
            name: self.pending.pop(name).result()
            for name in self.machines
            if self.pending[name] in done
        }
        return {name: status for name, status in responses.items() if status is not None}

    def leader(self) -> Machine:
        while True:
            for status in self.poll().values():
                leaders = [node.name for node in status.nodes if node.id == status.leader_id]
                if leaders:
                    return self.machines[leaders[0]]
            time.sleep(POLL_INTERVAL_S)

    def follower(self) -> Machine:
        """Return a voter that is not the leader."""
        leader = self.leader()
        return next(m for m in self.machines.values() if m not in (leader, self.machines["node"]))

    def act(self, request: ActionRequest) -> None:
        """Submit an action to the leader, retrying until it succeeds or times out."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while True:
            try:
                self.leader().client.act(request)
                return
            except ClientError:
                if time.monotonic() >= deadline:
                    raise
                time.sleep(POLL_INTERVAL_S)

    def collect_symptoms(self, statuses: dict[str, StatusView], target: Machine | None) -> set[str]:
        """Return current problem kinds and new event names from every node except `target`."""
        symptoms = set[str]()
        for name, status in statuses.items():
            if target is not None and name == target.name:
                continue
            for problem in status.problems or ():
                symptoms.add(problem.kind)
                self.problem_causes.setdefault(problem.kind, f"{problem.kind}: {problem.because}")
            try:
                new = self.machines[name].client.recent_events(200, self.last_event_seq.get(name))
            except ClientError:
                continue
            for event in new:
                if event.at >= self.injected_at:
                    symptoms.add(event.name)
                    if event.name in RECOVERY_ACTIONS:
                        self.actions.setdefault(
                            event.name, (event.at - self.injected_at, event.node)
                        )
            self.last_event_seq[name] = max(
                (e.seq for e in new), default=self.last_event_seq.get(name, -1)
            )
        return symptoms

    def is_healthy(self, statuses: dict[str, StatusView], games: int) -> bool:
        """Return whether all nodes are healthy, agree on a leader and have new games."""
        return (
            len(statuses) == len(self.machines)
            and len({status.leader_id for status in statuses.values()} - {None}) == 1
            and not any(status.leader_id is None for status in statuses.values())
            and {problem.kind for status in statuses.values() for problem in status.problems or ()}
            <= {FLAPPING}
            and all(sum(c.games for c in status.configs) > games for status in statuses.values())
        )


@dataclass(frozen=True)
class Fault:
    """A fault scenario.

    Attributes:
        role: Role of the target: "leader", "voter" or "node".
        inject: Injects the fault. Returns a repair function, or None if recovery is automatic.
        symptom: The event name or problem kind that counts as detection.
        allowed_problems: Other problem kinds that are not false alarms.
    """

    name: str
    role: str
    inject: Callable[[Cluster, Machine], Repair]
    symptom: str
    allowed_problems: tuple[str, ...] = ()


def kill(cluster: Cluster, target: Machine) -> Repair:
    target.node_process().kill()


def freeze(cluster: Cluster, target: Machine) -> Repair:
    target.node_process().suspend()


def power_off(cluster: Cluster, target: Machine) -> Repair:
    target.power_off()
    return target.start


def restart_after(change: Callable[[Machine], object]) -> Callable[[Cluster, Machine], Repair]:
    """Return an injector that powers off a node, modifies its files and restarts it."""

    def inject(cluster: Cluster, target: Machine) -> Repair:
        target.power_off()
        change(target)
        target.start()

    return inject


def power_off_two_voters(cluster: Cluster, target: Machine) -> Repair:
    other = next(
        m for m in cluster.machines.values() if m not in (target, cluster.machines["node"])
    )
    for machine in (target, other):
        machine.power_off()
    return lambda: (target.start(), other.start())


def kill_all(cluster: Cluster, target: Machine) -> Repair:
    for process in [machine.node_process() for machine in cluster.machines.values()]:
        process.kill()


def kill_sentinel(cluster: Cluster, target: Machine) -> Repair:
    assert target.sentinel is not None
    target.sentinel.kill()
    target.sentinel.wait()
    return target.start


def signal_jobs(method: str, *, all_jobs: bool = False) -> Callable[[Cluster, Machine], Repair]:
    def inject(cluster: Cluster, target: Machine) -> Repair:
        for child in target.wait_for_jobs()[: None if all_jobs else 1]:
            getattr(child, method)()

    return inject


def fail_jobs(behavior: str, *, everywhere: bool = False) -> Callable[[Cluster, Machine], Repair]:
    """Return an injector that fails jobs. Its repair resets circuit breakers and retries work."""

    def inject(cluster: Cluster, target: Machine) -> Repair:
        targets = list(cluster.machines.values()) if everywhere else [target]
        for machine in targets:
            machine.set_behavior(behavior)

        def repair() -> None:
            for machine in targets:
                machine.set_behavior("good")
                status = machine.status()
                assert status is not None
                cluster.act(ResetCircuits(node=status.node_id))
            for problem in cluster.leader().client.status().problems or ():
                if isinstance(problem.remedy, RetryWork):
                    cluster.act(problem.remedy)

        return repair

    return inject


def submit_action(
    request: Callable[[str], ActionRequest], undo: Callable[[str], ActionRequest] | None = None
):
    """Return an injector for an operator action, which must not be reported as a problem."""

    def inject(cluster: Cluster, target: Machine) -> Repair:
        status = target.client.status()
        cluster.act(request(status.node_id))
        return None if undo is None else lambda: cluster.act(undo(status.node_id))

    return inject


def drain_all(cluster: Cluster, target: Machine) -> Repair:
    nodes = [node.id for node in target.client.status().nodes]
    for node in nodes:
        cluster.act(SetNodeMode(node=node, mode="draining"))
    return lambda: [cluster.act(SetNodeMode(node=node, mode="active")) for node in nodes]


def truncate_log(machine: Machine) -> None:
    """Truncate the last entry of the Raft log."""
    newest = max((machine.data / "log").glob("*.log"), key=lambda path: path.name)
    with newest.open("r+b") as file:
        file.truncate(newest.stat().st_size - 5)


def corrupt_history(machine: Machine) -> None:
    """Corrupt the history database, leaving the first pages intact so that it still opens."""
    history = machine.data / "history.sqlite"
    for suffix in ("-wal", "-shm"):
        Path(f"{history}{suffix}").unlink(missing_ok=True)
    content = history.read_bytes()
    history.write_bytes(content[: 12 * 4096].ljust(len(content), b"x"))


def simulate_low_memory(cluster: Cluster, target: Machine) -> Repair:
    def restart(tiers: str) -> None:
        target.power_off()
        target.configure(tiers)
        target.start()

    restart(LOW_MEMORY_TIERS)
    return lambda: restart(NORMAL_TIERS)


RETURNED, STARTED, ELECTED = "WORK_RETURNED", "NODE_STARTED", "LEADER_ELECTED"
UNREACHABLE, VOTERS = "node_away", "VOTERS_CHANGED"
RECOVERY_ACTIONS = {
    ELECTED: "leader elected",
    VOTERS: "voters changed",
    STARTED: "node restarted",
    RETURNED: "work requeued",
    "CIRCUIT_OPENED": "circuit breaker opened",
}
"""Descriptions of automatic recovery actions, by event name."""
JOB_PROBLEMS = ("jobs_failing", "loop_fails", "work_failed")
FLAPPING = "node_flaps"
"""Always allowed: a node that is targeted three times in an hour really is flapping."""
FAULTS = (
    Fault("leader killed", "leader", kill, ELECTED, (UNREACHABLE,)),
    Fault("leader frozen", "leader", freeze, ELECTED, (UNREACHABLE,)),
    Fault("leader powered off", "leader", power_off, ELECTED, (UNREACHABLE,)),
    Fault("follower killed", "voter", kill, STARTED, (UNREACHABLE,)),
    Fault("follower frozen", "voter", freeze, UNREACHABLE),
    Fault("follower powered off", "voter", power_off, UNREACHABLE),
    Fault("non-voter killed", "node", kill, STARTED, (UNREACHABLE,)),
    Fault("non-voter frozen", "node", freeze, UNREACHABLE),
    Fault("non-voter powered off", "node", power_off, UNREACHABLE),
    Fault(
        "two voters powered off",
        "voter",
        power_off_two_voters,
        "quorum_lost",
        (UNREACHABLE, "no_leader"),
    ),
    Fault("all nodes killed", "node", kill_all, STARTED, (UNREACHABLE, "no_leader")),
    Fault("sentinel killed", "voter", kill_sentinel, UNREACHABLE),
    Fault("synced log entry lost", "voter", restart_after(truncate_log), UNREACHABLE),
    Fault("history corrupted", "node", restart_after(corrupt_history), STARTED, (UNREACHABLE,)),
    Fault("job killed", "node", signal_jobs("kill"), RETURNED),
    Fault("all jobs killed", "voter", signal_jobs("kill", all_jobs=True), RETURNED),
    Fault("job frozen", "node", signal_jobs("suspend"), RETURNED),
    Fault("jobs crash", "node", fail_jobs("crash"), RETURNED, JOB_PROBLEMS),
    Fault("jobs die on startup", "node", fail_jobs("dying"), RETURNED, JOB_PROBLEMS),
    Fault("jobs print invalid output", "node", fail_jobs("garbage"), RETURNED, JOB_PROBLEMS),
    Fault("jobs reject their input", "node", fail_jobs("refuse"), RETURNED, JOB_PROBLEMS),
    Fault(
        "training fails everywhere",
        "node",
        fail_jobs("crash training", everywhere=True),
        "work_failed",
        JOB_PROBLEMS,
    ),
    Fault(
        "evaluation fails everywhere",
        "node",
        fail_jobs("crash evaluation", everywhere=True),
        "work_failed",
        JOB_PROBLEMS,
    ),
    Fault(
        "self-play fails everywhere",
        "node",
        fail_jobs("crash selfplay", everywhere=True),
        "work_failed",
        (*JOB_PROBLEMS, "no_games"),
    ),
    Fault("all nodes drained", "node", drain_all, "nobody_can"),
    Fault(
        "one node drained",
        "node",
        submit_action(
            lambda node: SetNodeMode(node=node, mode="draining"),
            lambda node: SetNodeMode(node=node, mode="active"),
        ),
        "NODE_MODE_CHANGED",
    ),
    Fault(
        "restart requested",
        "voter",
        submit_action(lambda node: RestartNode(node=node)),
        STARTED,
        (UNREACHABLE,),
    ),
    Fault(
        "leadership transferred",
        "leader",
        submit_action(lambda _: TransferLeadership()),
        "TRANSFER_REQUESTED",
    ),
    Fault(
        "configuration paused",
        "node",
        submit_action(
            lambda _: SetConfigMode(config=CONFIG, mode="paused"),
            lambda _: SetConfigMode(config=CONFIG, mode="active"),
        ),
        "CONFIG_MODE_CHANGED",
    ),
    Fault("low memory", "node", simulate_low_memory, "memory_short", (UNREACHABLE,)),
)


@contextmanager
def start_cluster(offset: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="faults-") as directory:
        cluster, root = Cluster(), Path(directory)
        try:
            for index, name in enumerate(("one", "two", "three", "node")):
                machine = Machine(root / name, offset + 100 * index)
                args = ("--data", machine.data, "--profile", machine.profile)
                if not cluster.machines:
                    run_cli(
                        "init",
                        *args,
                        "--name",
                        name,
                        "--timing",
                        "local",
                        "--root",
                        root / "root.pem",
                    )
                else:
                    role = "node" if name == "node" else "voter"
                    result = cluster.leader().client.act(CreateToken(role=role, lifetime_s=600))
                    run_cli("join", result.token, "--name", name, *args)
                    if role == "voter":  # a cluster with only one signer is reported as unhealthy
                        run_cli("operator", "authority", "--root", root / "root.pem", *args)
                machine.start()
                cluster.machines[name] = machine
            yield cluster
        finally:
            for machine in cluster.machines.values():
                if machine.sentinel is not None and machine.sentinel.is_running():
                    machine.power_off()


def wait_until(
    cluster: Cluster, condition: Callable[[dict[str, StatusView]], bool]
) -> float | None:
    """Return the seconds until `condition` holds, or None on timeout."""
    started = time.monotonic()
    while (elapsed := time.monotonic() - started) < WAIT_TIMEOUT_S:
        if condition(cluster.poll()):
            return elapsed
        time.sleep(POLL_INTERVAL_S)
    return None


def run_scenario(cluster: Cluster, fault: Fault) -> bool:
    """Inject a fault, print its detection and recovery times, and return whether it passed."""
    target = {"leader": cluster.leader, "voter": cluster.follower}.get(
        fault.role, lambda: cluster.machines["node"]
    )()
    cluster.actions.clear()
    cluster.problem_causes.clear()
    cluster.injected_at = time.time()
    symptoms, started, status = set[str](), time.monotonic(), target.status()
    repair = fault.inject(cluster, target)

    def is_detected(statuses: dict[str, StatusView]) -> bool:
        symptoms.update(cluster.collect_symptoms(statuses, target))
        return fault.symptom in symptoms

    detection_s = None if wait_until(cluster, is_detected) is None else time.monotonic() - started
    if repair is not None:
        started = time.monotonic()
        repair()
    games = max(sum(c.games for c in status.configs) for status in cluster.poll().values())

    def is_recovered(statuses: dict[str, StatusView]) -> bool:
        symptoms.update(cluster.collect_symptoms(statuses, None))
        return cluster.is_healthy(statuses, games)

    recovery_s = None if wait_until(cluster, is_recovered) is None else time.monotonic() - started
    expected = (fault.symptom, *fault.allowed_problems, FLAPPING)
    alarms = [
        cluster.problem_causes[kind]
        for kind in sorted(cluster.problem_causes)
        if kind not in expected
    ]
    expect_stable_leader = fault.role != "leader" and "no_leader" not in fault.allowed_problems
    for act, (_, node) in cluster.actions.items():
        other_node_restarted = act == STARTED and status is not None and node != status.node_id
        if expect_stable_leader and (other_node_restarted or act in (ELECTED, VOTERS)):
            alarms.append(RECOVERY_ACTIONS[act])
    actions = (
        f"{RECOVERY_ACTIONS[act]} ({after_s:.1f} s)"
        for act, (after_s, _) in cluster.actions.items()
    )
    seconds = [
        "never" if elapsed is None else f"{elapsed:.1f} s" for elapsed in (detection_s, recovery_s)
    ]
    suffix = " after repair" if repair is not None else ""
    print(
        f"| {fault.name} | {seconds[0]} | {', '.join(actions)} | {seconds[1]}{suffix} | "
        f"{', '.join(alarms)} |",
        flush=True,
    )
    return detection_s is not None and recovery_s is not None and not alarms


def main() -> int:
    parser = argparse.ArgumentParser(description="Inject faults into a running cluster.")
    parser.add_argument("--only", default="", help="run only faults whose name contains this text")
    parser.add_argument("--port-offset", type=int, default=1500)
    options = parser.parse_args()
    with start_cluster(options.port_offset) as cluster:
        if wait_until(cluster, lambda statuses: cluster.is_healthy(statuses, 0)) is None:
            raise SystemExit(f"The cluster did not become healthy: {cluster.poll()}")
        print("| fault | detection | automatic actions | recovery | false alarms |")
        print("| --- " * 5 + "|")
        results = [run_scenario(cluster, fault) for fault in FAULTS if options.only in fault.name]
    print(f"{sum(results)} of {len(results)} scenarios passed")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
