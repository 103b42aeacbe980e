"""Kill `ringrift learn` at random times and check that no game is lost or duplicated.

    python -m tests.soak.learn_crash --out DIR --minutes 60 [--kills 10] [--seed 2]

Sends SIGKILL to the whole process tree at uniformly random points in compute time, then resumes the
run. Committed games must survive. Finally, every shard's hash is verified and
games are checked for duplicates. Short games can have identical moves, so the check also compares
search values, which differ because each game uses its own random symmetries.

Exits with status 1 if a game was lost or duplicated, or if no games were played.
"""

import argparse
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path

import psutil

from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobStore
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.ops.learn.directory import RunDirectory
from ringrift.settings.directory import NodePaths
from ringrift.train.data.shards import read_shard


def load_state(directory: Path) -> ClusterState:
    return inspect_log(NodePaths(directory)).state


def start(command: list[str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command, stdout=subprocess.DEVNULL)


def kill_process_tree(parent: subprocess.Popen[bytes]) -> int:
    """Send SIGKILL to a process tree and return the number of processes killed."""
    victims = psutil.Process(parent.pid).children(recursive=True)
    parent.send_signal(signal.SIGKILL)
    for victim in victims:
        victim.kill()
    parent.wait()
    psutil.wait_procs(victims)
    return 1 + len(victims)


def wait_for_compute_time(directory: Path, parent: subprocess.Popen[bytes], at_s: float) -> bool:
    """Wait for `at_s` seconds of compute time. Return False if the run exits first."""
    while parent.poll() is None:
        record = RunDirectory(directory).read()
        remaining_s = at_s - (0.0 if record is None else record.elapsed_s)
        if remaining_s <= 0:
            return True
        time.sleep(max(1.0, remaining_s / 2))  # polling competes with the run for CPU
    return False


def count_games(shards: Iterable[str], directory: Path) -> tuple[int, int]:
    """Return the numbers of games and of distinct games, comparing moves and search values."""
    games, played = 0, set[tuple[tuple[str, ...], bytes]]()
    blobs = BlobStore(directory / "blobs")
    for shard in shards:
        records = read_shard(blobs.path(shard), shard)[1]
        games += len(records)
        for record in records:
            root_values = b"".join(row.root_value.tobytes() for row in record.rows)
            played.add((record.moves, root_values))
    return games, len(played)


def main() -> int:
    parser = argparse.ArgumentParser(description="Kill a training run and count its games.")
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=2)
    parser.add_argument("--config", default="hex8_2p")
    options = parser.parse_args()
    directory: Path = options.out
    command = [
        *(str(Path(sys.executable).parent / "ringrift"), "learn", "--config", options.config),
        *("--seed", str(options.seed), "--minutes", str(options.minutes), "--out", str(directory)),
    ]
    rng = random.Random(options.seed)
    kill_times = sorted(rng.uniform(0, 60 * options.minutes) for _ in range(options.kills))
    losses = kills = 0
    parent = start(command)
    for at_s in kill_times:
        if not wait_for_compute_time(directory, parent, at_s):
            print(f"the run ended before the kill at {at_s:.0f} s", flush=True)
            break
        time.sleep(rng.uniform(0, 3))
        before = load_state(directory).shards.totals_for(options.config).games
        processes = kill_process_tree(parent)
        kills += 1
        after = load_state(directory).shards.totals_for(options.config).games
        losses += after < before
        print(
            f"kill {kills} at {at_s:.0f} s: {processes} processes, {before} games acknowledged "
            f"before, {after} after",
            flush=True,
        )
        parent = start(command)
    parent.wait()
    if parent.returncode != 0:
        print(f"the run ended with exit status {parent.returncode}")
        return 1
    shards = load_state(directory).shards.rows
    stored = sum(shard.facts.games for shard in shards.values())
    games, distinct = count_games(shards, directory)
    print(
        f"{kills} kills: {stored} games acknowledged, {games} read back, {distinct} distinct; "
        f"{losses} kills lost games"
    )
    intact = 0 < stored == games == distinct  # a run with no games proves nothing
    return int(bool(losses) or not intact)


if __name__ == "__main__":
    sys.exit(main())
