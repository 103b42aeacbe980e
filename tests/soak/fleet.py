"""Leave a cluster to `ringrift fleet watch` while hosts fail and releases are published.

    python -m tests.soak.fleet [--minutes 60] [--every 240] [--seed 1] [--out DIR]

Needs root, git history and the packages from tests/integration/install.sh. Three voters with
systemd and a worker without it run real jobs, and a second worker is outside the inventory. Every
`--every` seconds, one host is frozen, killed or rebooted. The followed branch gets a good commit
after a quarter of the time, and a commit whose training crashes after half of it. The drill itself
repairs nothing, and waits for the cluster to settle at the end.

Exits with status 1 unless the cluster ends healthy on the good release, has promoted models in both
halves of the run, and still has every registered game.
"""

import argparse
import itertools
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from ringrift.wire.views import StatusView
from tests.support.integration.fleet_checks import CONFIG, NAMES, VOTERS, wait_for_new_games
from tests.support.integration.hosts import RINGRIFT
from tests.support.integration.root_tree import UBUNTU_PYTHON, install_python
from tests.support.integration.servers import (
    SETTINGS,
    VOTER,
    WORKER,
    Server,
    Servers,
    open_servers,
)
from tests.support.integration.wheels import ROOT, break_jobs

HOSTS = {**dict.fromkeys(VOTERS, VOTER), "worker": WORKER}
OUTSIDER = "outsider"
FAULTS = ("freeze", "kill", "reboot")
POLL_INTERVAL_S = 5.0
SETTLE_TIMEOUT_S = 1200.0
FROM_SCRATCH = {**SETTINGS, "pipeline": SETTINGS["pipeline"] | {"initial_models": "random"}}
"""Two CPU slots cannot improve on the built-in model within an hour."""
PIPELINE = (
    "pipeline.games_per_shard=16 pipeline.evaluation_simulations=8 pipeline.undo_grace_s=86400"
)
"""With this grace period no shard is retired, so every registered game must remain."""
EXPECTED_PROBLEMS = {"watch_upgrade_fails", "watch_restarted"}
"""The broken commit stays at the head of the branch, and restarts are reported for a while."""


class Branch:
    """A clone of this repository that the watcher follows."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.url = directory, f"git+file://{directory}@drill"
        directory.mkdir()
        self._git("clone", "--quiet", ROOT, ".")
        self._git("checkout", "--quiet", "-b", "drill")

    def publish(self, message: str, edits: dict[str, tuple[str, str]]) -> str:
        for name, (old, new) in edits.items():
            path = self.directory / name
            path.write_text(path.read_text().replace(old, new, 1))
        self._git("commit", "--quiet", "--all", "--allow-empty", "--message", message)
        return self._git("rev-parse", "--short=7", "HEAD").strip()

    def _git(self, *arguments: str | Path) -> str:
        identity = ["-c", "user.name=drill", "-c", "user.email=drill@example.invalid"]
        return subprocess.check_output(
            ["git", *identity, *arguments], cwd=self.directory, text=True
        )


class Drill:
    """The faults, and the observations that determine the result."""

    def __init__(self, servers: Servers, branch: Branch, rng: random.Random) -> None:
        self.servers, self.branch = servers, branch
        self.good = self.broken = ""
        self.shards = set[str]()
        self.champions: list[str] = []
        self.promotions_at_half = 0
        self._faults = self._draw_faults(rng)
        self._started = time.monotonic()

    def run(self, duration_s: float, every_s: float) -> None:
        times = itertools.takewhile(
            lambda at: at < duration_s, itertools.count(every_s / 2, every_s)
        )
        events = [(at, self._inject_fault) for at in times]
        events += [(duration_s / 4, self._publish_good), (duration_s / 2, self._publish_broken)]
        for at, event in sorted([*events, (duration_s, self._sample)], key=lambda pair: pair[0]):
            while time.monotonic() - self._started < at:
                self._sample()
                time.sleep(POLL_INTERVAL_S)
            event()

    def list_failures(self) -> list[str]:
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        while (failures := list(self._find_unsettled())) and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)
        self._sample()
        promotions = len(self.champions[1:])
        if not 0 < self.promotions_at_half < promotions:
            failures.append(f"Promotions: {self.promotions_at_half} at half, {promotions} in all")
        state = self.servers[OUTSIDER].state()
        for sha256 in state.shards.rows:
            if not any((s.data / "blobs" / sha256[:2] / sha256).exists() for s in self.servers):
                failures.append(f"No host has shard {sha256}")
        failures += [
            f"Shard {each} was unregistered" for each in self.shards - set(state.shards.rows)
        ]
        games = state.shards.totals_for(CONFIG).games
        self._report(f"{games} games in {len(self.shards)} shards, {promotions} promotions")
        return failures

    def _find_unsettled(self) -> Iterator[str]:
        for name in NAMES:
            status = self.servers[name].status()
            if status is None or status.readiness != "ready" or self.good not in status.build:
                yield f"{name} is not ready on {self.good}"
        problems = self._read_status().problems
        if not any(self.broken in problem.because for problem in problems):
            yield f"Health does not report the broken commit {self.broken}"
        for problem in problems:
            if problem.severity == "problem" and problem.kind not in EXPECTED_PROBLEMS:
                yield f"{problem.what}: {problem.because}"

    def _draw_faults(self, rng: random.Random) -> Iterator[tuple[str, Server]]:
        for fault in itertools.cycle(FAULTS):
            yield fault, self.servers[rng.choice(NAMES)]

    def _inject_fault(self) -> None:
        fault, server = next(self._faults)
        self._report(f"{fault} {server.name}")
        if fault == "reboot":
            server.power_off()
            server.power_on()
        else:
            server.signal_node(signal.SIGSTOP if fault == "freeze" else signal.SIGKILL)

    def _publish_good(self) -> None:
        self.good = self.branch.publish("A good release", {})
        self._report(f"published the good commit {self.good}")

    def _publish_broken(self) -> None:
        self.promotions_at_half = len(self.champions[1:])
        # The watcher takes the newest commit, so in a short drill it could skip the good one.
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        while time.monotonic() < deadline and not self._runs_good_release():
            self._sample()
            time.sleep(POLL_INTERVAL_S)
        self.broken = self.branch.publish("A broken release", break_jobs("training"))
        self._report(f"published the broken commit {self.broken}")

    def _runs_good_release(self) -> bool:
        nodes = self._read_status().nodes
        return all(self.good in (node.version or "") for node in nodes if node.name in NAMES)

    def _read_status(self) -> StatusView:
        while (status := self.servers[OUTSIDER].status()) is None:
            time.sleep(1)
        return status

    def _sample(self) -> None:
        state = self.servers[OUTSIDER].state()
        self.shards |= set(state.shards.rows)
        champion = state.configs.rows[CONFIG].champion
        if champion is not None and champion not in self.champions:
            self.champions.append(champion)
            self._report(f"champion {champion[:12]}")

    def _report(self, message: str) -> None:
        print(f"{(time.monotonic() - self._started) / 60:5.1f} min  {message}")


def deploy(servers: Servers, branch: Branch) -> None:
    servers.operator.env["PIP_NO_BUILD_ISOLATION"] = "0"  # pip inverts this variable
    servers.write_inventory({**HOSTS, OUTSIDER: WORKER}, settings=FROM_SCRATCH)
    servers.fleet("deploy", "--source", branch.url)
    servers.write_inventory(HOSTS, settings=FROM_SCRATCH)
    servers[VOTERS[0]].ssh(f".local/bin/ringrift config set {PIPELINE}")
    wait_for_new_games(servers[VOTERS[0]])


def main() -> int:
    parser = argparse.ArgumentParser(description="Leave a failing cluster to `fleet watch`.")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--every", type=float, default=240, help="seconds between faults")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--out", type=Path, help="default: a new temporary directory")
    options = parser.parse_args()
    if not (options.minutes > 0 and options.every > 0):
        parser.error("--minutes and --every must be positive")
    sys.stdout.reconfigure(line_buffering=True)
    out = options.out or Path(tempfile.mkdtemp(prefix="soak-"))
    out.mkdir(parents=True, exist_ok=True)
    print(f"Logs are in {out}. The watcher's is operator.log.")
    with open_servers(out, (*NAMES, OUTSIDER), containers=["worker"]) as servers:
        servers["worker"].replace_python(install_python(UBUNTU_PYTHON))
        branch = Branch(servers.operator.home / "repository")
        deploy(servers, branch)
        servers.operator.start(RINGRIFT, "fleet", "watch", "--follow", branch.url, "--interval=20s")
        drill = Drill(servers, branch, random.Random(options.seed))
        try:
            drill.run(60 * options.minutes, options.every)
            failures = drill.list_failures()
        finally:
            for server in servers:
                shutil.copy(server.data / "node.jsonl", out / f"{server.name}.jsonl")
    print("\n".join(failures) or "The cluster ended healthy on the good release.")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
