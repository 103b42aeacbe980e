"""Offer broken and healthy releases to a working cluster, and report how each upgrade ends.

    python -m tests.soak.releases [PATCH ...] [--healthy 0] [--out DIR]

Needs root and the packages from tests/integration/install.sh. Three voters and a worker with real
jobs run this checkout behind real sshd. Each patch is a `git diff` that breaks the package, and is
rolled out with `ringrift fleet upgrade` and its default options. Healthy releases follow.

Exits with status 1 unless every broken release was stopped and rolled back, every healthy release
reached all hosts, and the quorum was always kept.
"""

import argparse
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from tests.support.integration.fleet_checks import (
    JOB_TIMEOUT_S,
    NAMES,
    VOTERS,
    count_games,
    measure_write_pauses,
    read_builds,
    wait_until_ready,
)
from tests.support.integration.hosts import RINGRIFT, wait_for
from tests.support.integration.servers import VOTER, WORKER, Servers, open_servers
from tests.support.integration.wheels import ROOT, build_wheel, modify_wheel, patch_wheel

HOSTS = {**dict.fromkeys(VOTERS, VOTER), "worker": WORKER}
WRITE_INTERVAL_S = 1.0
MAX_WRITE_PAUSE_S = 15.0
"""Longer than an election, and shorter than the restart of a second voter."""


@dataclass(frozen=True)
class Attempt:
    """How one upgrade ended."""

    exit_code: int
    is_unchanged: bool
    longest_pause_s: float
    duration_s: float

    @property
    def is_rolled_back(self) -> bool:
        return self.exit_code != 0 and self.is_unchanged

    @property
    def kept_quorum(self) -> bool:
        return self.longest_pause_s <= MAX_WRITE_PAUSE_S

    def describe(self) -> str:
        if self.exit_code == 0:
            outcome = "reached every host"
        else:
            outcome = "stopped and rolled back" if self.is_unchanged else "stopped, NOT rolled back"
        quorum = "quorum kept" if self.kept_quorum else "quorum LOST"
        figures = f"{self.duration_s:.0f} s, longest write pause {self.longest_pause_s:.1f} s"
        return f"{outcome} / {quorum} ({figures})"


def read_releases(servers: Servers) -> list[Path]:
    return [(server.home / ".local/opt/ringrift/current").readlink() for server in servers]


def try_release(servers: Servers, wheel: Path, log: Path) -> Attempt:
    """Upgrade to a wheel, and print the result under the log's name."""
    wait_until_ready(*servers)
    wait_for("the first games", lambda: count_games(servers["voter1"]), JOB_TIMEOUT_S)
    releases, started_at = read_releases(servers), time.monotonic()
    with (
        measure_write_pauses(servers, WRITE_INTERVAL_S) as pauses,
        log.open("w") as file,
        servers.spawn(RINGRIFT, "fleet", "upgrade", wheel) as process,
    ):
        for line in process.stderr:
            print(f"{time.monotonic() - started_at:4.0f} {line}", end="", file=file, flush=True)
        file.write(process.stdout.read())
    is_unchanged = read_releases(servers) == releases
    attempt = Attempt(process.returncode, is_unchanged, max(pauses), time.monotonic() - started_at)
    print(f"{log.stem}: {attempt.describe()}", flush=True)
    return attempt


def try_patch(servers: Servers, wheel: Path, patch: Path, out: Path) -> Attempt:
    """Try a broken release, and deploy a new cluster if it was not rolled back."""
    builds = read_builds(servers)
    commit = "".join(filter(str.isalnum, patch.stem)).lower()
    attempt = try_release(servers, patch_wheel(wheel, commit, patch), out / f"{patch.stem}.log")
    if not attempt.is_rolled_back:
        servers.fleet("destroy", "--yes", "--force")
        servers.fleet("deploy", "--source", wheel)
    wait_until_ready(*servers)
    assert read_builds(servers) == builds
    return attempt


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("patches", nargs="*", type=Path, help="one broken release each")
    parser.add_argument("--healthy", type=int, default=0, help="healthy upgrades in a row")
    parser.add_argument("--out", type=Path, help="the directory for the logs")
    arguments = parser.parse_args()
    out = arguments.out or Path(tempfile.mkdtemp(prefix="ringrift-releases-"))
    out.mkdir(parents=True, exist_ok=True)
    print(f"Logs: {out}", flush=True)
    with tempfile.TemporaryDirectory() as wheels, open_servers(out, NAMES) as servers:
        wheel = build_wheel(ROOT, Path(wheels))
        servers.write_inventory(HOSTS)
        servers.fleet("deploy", "--source", wheel)
        broken = [try_patch(servers, wheel, patch, out) for patch in arguments.patches]
        healthy = [
            try_release(servers, modify_wheel(wheel, name, {}), out / f"{name}.log")
            for name in (f"healthy{number + 1}" for number in range(arguments.healthy))
        ]
    stopped = sum(attempt.is_rolled_back for attempt in broken)
    passed = sum(attempt.exit_code == 0 for attempt in healthy)
    lost = sum(not attempt.kept_quorum for attempt in (*broken, *healthy))
    print(f"Broken releases stopped and rolled back: {stopped} of {len(broken)}")
    print(f"Healthy releases passed: {passed} of {len(healthy)}")
    print(f"Upgrades that cost the quorum: {lost}")
    return int(stopped < len(broken) or passed < len(healthy) or lost > 0)


if __name__ == "__main__":
    sys.exit(main())
