"""Reduce a stopped standalone node's data directory to a small archive; see README.md.

    PYTHONPATH=. python PATH/make_laptop.py DIRECTORY ARCHIVE

Run it in a checkout of the release that wrote the directory, so that the release's own code writes
the log and the snapshot, and computes the expected values.
"""

import json
import shutil
import sqlite3
import sys
import tarfile
import tempfile
from contextlib import closing
from itertools import takewhile
from pathlib import Path

from msgspec.structs import replace

from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.node.raft import storage
from ringrift.node.raft.ready import Ready
from ringrift.wire.raft import Entry


def remove_path(entry: Entry) -> Entry:
    command = c.decode_command(entry.command)
    field = "life" if hasattr(command, "life") else "boot_record"  # Renamed in 0.3.0.
    boot = getattr(command, field, None)
    if not getattr(boot, "data", None):
        return entry
    command = replace(command, **{field: replace(boot, data="laptop")})
    return replace(entry, command=c.encode_command(command))


def is_own_data(entry: Entry) -> bool:
    return not isinstance(c.decode_command(entry.command), c.ImportGames)


def truncate_history(path: Path, last: Entry) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as history:
        history.execute(
            "DELETE FROM events WHERE log_index > ? OR at_ms > ?", (last.index, last.at_ms)
        )
        history.execute("DELETE FROM games WHERE at_ms > ?", (last.at_ms,))
        history.execute("DELETE FROM attempts WHERE claim > ?", (last.index,))
        history.execute("UPDATE progress SET applied = ?", (last.index,))
        history.execute("VACUUM")


def reduce_directory(source: Path, root: Path) -> None:
    data = root / "laptop"
    shutil.copytree(source / "log", data / "log")
    for name in ("identity.json", "history.sqlite"):
        shutil.copy(source / name, data)
    identity = json.loads((data / "identity.json").read_text())
    cluster_id = identity["incarnation"]
    node = identity["node_id"]
    _, recovered = storage.Storage.recover(RealDisk(data / "log"), cluster_id, node)
    state = recovered.state
    assert state.index == 0, "stop the node before its first snapshot"
    entries = tuple(map(remove_path, takewhile(is_own_data, recovered.entries)))
    if entries != tuple(recovered.entries):
        shutil.rmtree(data / "log")
        disk = RealDisk(data / "log")
        storage.bootstrap_empty_storage(disk, cluster_id, node)
        log, _ = storage.Storage.recover(disk, cluster_id, node)
        log.write(Ready(1, recovered.hard_state, entries=entries))
        log.sync()
        log.seal()
    if len(entries) < len(recovered.entries):
        truncate_history(data / "history.sqlite", entries[-1])
    for entry in entries:
        state.apply(entry)

    blobs = sorted(source.glob("blobs/*/*"), key=lambda path: (path.stat().st_size, path.name))
    shard = next(path for path in blobs if path.name in state.shards.rows)
    model = next(path for path in blobs if path.name in state.models.rows)
    for path in (shard, model):
        copy = data / path.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    expected = {
        "cluster_id": cluster_id,
        "digest": state.digest(),
        "games": sum(totals.games for totals in state.shards.totals.values()),
        "models": sorted(state.models.rows),
        "shard": shard.name,
        "model": model.name,
        "snapshot": [chunk.hex() for chunk in state.snapshot(cluster_id)],
    }
    (root / "expected.json").write_text(json.dumps(expected))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        reduce_directory(Path(sys.argv[1]), Path(directory))
        with tarfile.open(sys.argv[2], "w:xz") as archive:
            for child in sorted(Path(directory).iterdir()):
                archive.add(child, child.name)
