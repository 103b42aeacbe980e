"""Run a deployed cluster under churn, and check that memory, descriptors and disk use stay flat.

    python -m tests.soak.deployment [--minutes 120] [--every 120] [--real-jobs] [--seed 1]
        [--out DIR]

Needs root and the packages from tests/integration/install.sh. `ringrift fleet deploy` sets up three
voters and a worker on test hosts with systemd and sshd. Every `--every` seconds, one of two voters
is killed, restarted or powered off, or an ephemeral worker joins, leaves or is killed. The first
voter and the permanent worker are never restarted, because a restart would hide a leak.

Jobs are fakes that produce valid files without computing, unless `--real-jobs` is given. All
samples are written to samples.jsonl in the output directory.

Exits with status 1 if a limit in tests.support.soak.growth is exceeded, games were lost or stopped
arriving, a node did not recover or restarted on its own, a background loop failed on an undisturbed
node, or an ephemeral worker remained a member.
"""

import argparse
import itertools
import json
import random
import shlex
import shutil
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TextIO

from ringrift.ops.node_processes import find_node_processes
from tests.support.integration.cluster import FAKE_JOB
from tests.support.integration.hosts import wait_for
from tests.support.integration.servers import SETTINGS, SHARED, USER, Server, Servers, open_servers
from tests.support.integration.wheels import ROOT, build_wheel
from tests.support.soak import growth

STABLE_VOTER, CHURNED_VOTERS, WORKER = "voter1", ("voter2", "voter3"), "worker"
HOSTS = (STABLE_VOTER, *CHURNED_VOTERS, WORKER)
RELEASE = f"{SHARED}/{WORKER}/.local/opt/ringrift/current"
MAX_SAMPLE_INTERVAL_S = 30.0
MAX_GAME_GAP_S = 600.0
PIPELINE = {
    "configs": "hex8_2p",
    "selfplay_games_per_item": 32,
    "games_per_shard": 4,
    "parallel_games": 8,
    "full_simulations": 4,
    "full_root_moves": 4,
    "cheap_simulations": 2,
    "cheap_root_moves": 2,
    "min_new_samples": 500,
    "max_new_samples": 1500,
    # Short enough for the state and the file store to reach their steady size during a run.
    "window_start_samples": 2000,
    "terminal_retention_s": 300,
    "undo_grace_s": 300,
    "ephemeral_timeout_s": 60,
}


def run_cli(server: Server, *arguments: str) -> str:
    command = shlex.join([".local/opt/ringrift/current/bin/ringrift", *arguments])
    return server.ssh(command).stdout.strip()


def deploy(servers: Servers, *, real_jobs: bool) -> None:
    """Deploy this checkout, and store a token for ephemeral workers on the worker's host."""
    worker: dict[str, object] = {"slots": 1}
    if not real_jobs:
        shutil.copy(FAKE_JOB, servers.shared)
        worker["command"] = [f"{RELEASE}/bin/python", f"{SHARED}/{FAKE_JOB.name}", "good", "2"]
    hosts = {name: {"role": "voter", "profile": "voter"} for name in HOSTS if name != WORKER}
    node = SETTINGS["node"] | {"max_unused_bytes": growth.MAX_UNUSED_BYTES}
    servers.write_inventory(
        hosts | {WORKER: {"profile": "laptop"}},
        settings=SETTINGS | {"node": node, "worker": worker},
    )
    with tempfile.TemporaryDirectory() as directory:
        servers.fleet("deploy", "--source", build_wheel(ROOT, Path(directory)))
    voter = servers[STABLE_VOTER]
    run_cli(voter, "config", "set", *(f"pipeline.{k}={v}" for k, v in PIPELINE.items()))
    token = run_cli(voter, "token", "create", "--reusable", "--lifetime", "30d")
    (servers[WORKER].home / "token").write_text(token)


class Churn:
    """Disrupts the cluster. Each action returns when the cluster has recovered."""

    def __init__(self, servers: Servers, rng: random.Random) -> None:
        self._servers, self._rng = servers, rng
        self._numbers = itertools.count(1)

    def generate_actions(self) -> Iterator[Callable[[], None]]:
        """Yield every kind of action once per round, in random order."""
        actions = [
            self.kill_node,
            self.kill_service,
            self.restart_leader,
            self.cut_power,
            self.stop_ephemeral_worker,
            self.kill_ephemeral_worker,
        ]
        while True:
            yield from self._rng.sample(actions, len(actions))

    def kill_node(self) -> None:
        """Kill a node process, which its sentinel restarts."""
        voter = self._choose_voter()
        self._disrupt(voter, find_node_processes(voter.data).nodes[0].kill)

    def kill_service(self) -> None:
        """Kill a sentinel and its node, which systemd restarts."""
        voter = self._choose_voter()
        self._disrupt(voter, lambda: voter.ssh("sudo systemctl kill --signal=KILL ringrift"))

    def restart_leader(self) -> None:
        """Restart a voter while it leads, then return leadership to the stable voter."""
        voter = self._choose_voter()
        self._transfer_leadership(voter)
        self._disrupt(voter, lambda: voter.ssh("sudo systemctl restart ringrift"))
        self._transfer_leadership(self._servers[STABLE_VOTER])

    def cut_power(self) -> None:
        voter = self._choose_voter()

        def cycle() -> None:
            voter.power_off()
            voter.power_on()
            voter.wait_for_ssh()

        self._disrupt(voter, cycle)

    def stop_ephemeral_worker(self) -> None:
        self._run_ephemeral_worker("stop")

    def kill_ephemeral_worker(self) -> None:
        self._run_ephemeral_worker("kill --signal=KILL")

    def _choose_voter(self) -> Server:
        return self._servers[self._rng.choice(CHURNED_VOTERS)]

    def _disrupt(self, server: Server, disrupt: Callable[[], object]) -> None:
        def find_pids() -> set[int]:
            return {process.pid for process in find_node_processes(server.data).nodes}

        previous = find_pids()
        disrupt()
        wait_for(f"{server.name} restarts", lambda: find_pids() - previous)
        wait_for(
            f"{server.name} is ready", lambda: (s := server.status()) and s.readiness == "ready"
        )

    def _transfer_leadership(self, server: Server) -> None:
        def is_leader() -> bool:
            status = server.status()
            return status is not None and status.leader_id == status.node_id

        if not is_leader():
            run_cli(self._servers[STABLE_VOTER], "operator", "raft", "transfer", server.name)
            wait_for(f"{server.name} leads", is_leader)

    def _run_ephemeral_worker(self, ending: str) -> None:
        """Join a new worker, end it with a systemctl command during a job, and delete its disk."""
        host, name = self._servers[WORKER], f"spot{next(self._numbers)}"
        home, data = f"{SHARED}/{WORKER}", f"/var/tmp/{name}"
        host.ssh(
            f"sudo systemd-run --collect --unit={name} --uid={USER} -p KillMode=mixed "
            f"-p EnvironmentFile={home}/.local/opt/ringrift/node.env "
            f"env RINGRIFT_NODE_NAME={name} {RELEASE}/bin/ringrift node --profile ephemeral "
            f"--data {data} --port-offset 100 --join-file {home}/token"
        )

        def is_working() -> bool:
            status = self._servers[STABLE_VOTER].status()
            return status is not None and any(n.name == name and n.items for n in status.nodes)

        def has_left() -> bool:
            status = self._servers[STABLE_VOTER].status()
            return status is not None and all(m.left for m in status.members if m.name == name)

        wait_for(f"{name} works", is_working)
        time.sleep(self._rng.uniform(2, 10))
        host.ssh(f"sudo systemctl {ending} {name}")
        wait_for(f"{name} has left", has_left)
        host.ssh(f"rm -r {data}")


class Recorder:
    """Samples every permanent node, and watches the number of registered games."""

    def __init__(self, servers: Servers, output: TextIO) -> None:
        self._servers, self._output = servers, output
        self._started_at = time.monotonic()
        self._last_game_at = 0.0
        self.samples: dict[str, list[growth.Sample]] = defaultdict(list)
        self.failures: list[str] = []
        self.loop_failures: dict[str, int] = {}
        self.games = self.models = 0
        self.max_game_gap_s = 0.0

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._started_at

    def record(self) -> None:
        voter, at_s = self._servers[STABLE_VOTER], self.elapsed_s
        if (status := voter.status()) is None:
            print(f"{at_s / 60:6.1f} min: {STABLE_VOTER} did not respond; skipping a sample")
            return
        games = sum(config.games for config in status.configs)
        if games < self.games:
            self.failures.append(f"Only {games} of {self.games} registered games remain")
        self.max_game_gap_s = max(self.max_game_gap_s, at_s - self._last_game_at)
        if games > self.games:
            self._last_game_at = at_s
        self.games, self.models = games, max(config.generation for config in status.configs)
        self._record_loop_failures()
        needed = {file.sha256 for file in voter.state().needed_files()}
        for server in self._servers:
            sample = {"at_s": round(at_s, 1), **growth.measure_processes(server.data)}
            sample |= growth.measure_disk(server.data, needed, time.time())
            self.samples[server.name].append(sample)
            print(json.dumps({"host": server.name, **sample}), file=self._output, flush=True)

    def _record_loop_failures(self) -> None:
        for host in (STABLE_VOTER, WORKER):
            status = self._servers[host].status()
            for loop in () if status is None else status.loops:
                if loop.failures:
                    self.loop_failures[f"{host}: background loop {loop.name}"] = loop.failures

    def report(self, duration_s: float) -> list[str]:
        """Print each node's trends, and return all failures."""
        failures = list(self.failures)
        failures += [f"{loop} failed {count} times" for loop, count in self.loop_failures.items()]
        print(f"{'HOST':<8} {'METRIC':<20} {'SECOND QUARTER':>15} {'LAST QUARTER':>15}")
        for host in HOSTS:
            for trend in growth.compute_trends(self.samples[host], duration_s):
                early, late = (
                    growth.format_value(trend.metric, v) for v in (trend.early, trend.late)
                )
                print(f"{host:<8} {trend.metric:<20} {early:>15} {late:>15}")
                if trend.failure:
                    failures.append(f"{host}: {trend.metric} {trend.failure}")
        for host in (STABLE_VOTER, WORKER):
            if growth.was_restarted(self.samples[host]):
                failures.append(f"{host} restarted, although it was not disrupted")
        if self.games == 0 or self.max_game_gap_s > MAX_GAME_GAP_S:
            failures.append(f"No game was registered for {self.max_game_gap_s:.0f} s")
        return failures


def soak(churn: Churn, recorder: Recorder, duration_s: float, every_s: float) -> Counter[str]:
    """Run actions one at a time while sampling, and count them. A failed action ends the churn."""
    counts, actions = Counter[str](), churn.generate_actions()
    running, due_s = None, 0.0
    with ThreadPoolExecutor(1) as pool:
        while recorder.elapsed_s < duration_s or running is not None:
            if running is not None and running.done():
                if error := running.exception():
                    recorder.failures.append(f"A churn action failed: {error!r}")
                    due_s = duration_s
                running = None
            if running is None and due_s <= recorder.elapsed_s < duration_s:
                action, due_s = next(actions), recorder.elapsed_s + every_s
                print(f"{recorder.elapsed_s / 60:6.1f} min: {action.__name__}")
                counts[action.__name__] += 1
                running = pool.submit(action)
            recorder.record()
            time.sleep(min(MAX_SAMPLE_INTERVAL_S, duration_s / 40))
    return counts


def main() -> int:
    parser = argparse.ArgumentParser(description="Soak a deployed cluster under churn.")
    parser.add_argument("--minutes", type=float, default=120)
    parser.add_argument("--every", type=float, default=120, help="seconds between churn actions")
    parser.add_argument("--real-jobs", action="store_true", help="play and train; uses 1-2 cores")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--out", type=Path, help="default: a new temporary directory")
    options = parser.parse_args()
    if not options.minutes > 0:
        parser.error("--minutes must be positive")
    sys.stdout.reconfigure(line_buffering=True)
    out, duration_s = options.out or Path(tempfile.mkdtemp(prefix="soak-")), 60 * options.minutes
    out.mkdir(parents=True, exist_ok=True)
    print(f"Samples and logs are in {out}")
    with open_servers(out, HOSTS) as servers, (out / "samples.jsonl").open("w") as output:
        deploy(servers, real_jobs=options.real_jobs)
        recorder, churn = Recorder(servers, output), Churn(servers, random.Random(options.seed))
        try:
            counts = soak(churn, recorder, duration_s, options.every)
        finally:
            for server in servers:
                shutil.copy(server.data / "node.jsonl", out / f"{server.name}.jsonl")
    failures = recorder.report(duration_s)
    print(
        f"{options.minutes:g} minutes, {counts.total()} churn actions {dict(counts)}: "
        f"{recorder.games} games, {recorder.models} models, at most "
        f"{recorder.max_game_gap_s:.0f} s between samples with new games"
    )
    print("\n".join(failures) or "Memory and file descriptors are flat, and disk use is bounded.")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
