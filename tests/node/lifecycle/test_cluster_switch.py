"""A data directory switches cluster IDs atomically, wherever a crash occurs."""

import random
from pathlib import Path

import pytest

from ringrift.base.disk import Disk, DiskFullError, RealDisk
from ringrift.node.lifecycle.cluster_switch import (
    DRAFT,
    finish_cluster_switch,
    inactive_log_path,
    switch_cluster,
    write_log,
)
from ringrift.node.lifecycle.recovery import (
    InitialVoter,
    RecoverySource,
    RecoveryTarget,
    build_initial_entry,
    inspect_log,
    prepare_recovered_state,
    recover_cluster,
    rejoin_cluster,
)
from ringrift.node.net import credentials as own
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.ready import HardState
from ringrift.node.raft.storage import Storage
from ringrift.node.runtime.overlay_disk import OverlayDisk
from ringrift.settings.directory import Identity, NodePaths, read_identity, write_identity
from ringrift.wire import certificates
from ringrift.wire.join import Place, RejoinToken
from tests.support.cluster.state.cluster import Ledger, apply_random_commands
from tests.support.node.lifecycle.recovery_site import (
    LATER,
    NEW,
    OLD,
    StoppedCluster,
    simulate_start,
)
from tests.support.node.raft.storage import make_disk
from tests.support.power_loss import CRASHES, track_power_loss


def test_written_log_is_durable() -> None:
    ledger = Ledger.bootstrap()
    apply_random_commands(ledger, random.Random(5), 200)
    state, me = ledger.state, InitialVoter("n", "n", None)
    prepare_recovered_state(state, me, OLD, NEW, "operator recover", 1)
    entry = build_initial_entry(state, me, 8, 2)

    def write(disk: Disk) -> None:
        write_log(disk, NEW, "n", state, entry)

    whole = make_disk()
    write(whole)
    whole.crash()
    _, found = Storage.recover(whole, NEW, "n")
    assert found.hard_state == HardState(8)
    assert (found.origin.index, found.origin.voters) == (state.index, ("n",))
    assert found.entries == [entry] and found.state.digest() == state.digest()
    tight = make_disk()
    tight.capacity = whole.used // 2
    with pytest.raises(DiskFullError):
        write(tight)


def recover(paths: NodePaths, new: str) -> RejoinToken | None:
    found = inspect_log(paths)
    target = RecoveryTarget(paths, found.identity, own.read(paths.tls))
    source = RecoverySource("operator recover", found.identity.incarnation, found.state, found.term)
    return recover_cluster(source, target, (), new, 1_000)


@pytest.mark.extended
@pytest.mark.parametrize("crash", CRASHES)
def test_recovery_is_atomic_at_every_crash_point(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, crash: str
) -> None:
    cluster = StoppedCluster(tmp_path)
    paths = cluster.write_directory("b")
    old_files = read_files(paths.log)
    state = cluster.ledger.state
    with track_power_loss(paths.data, tmp_path / "cut", monkeypatch) as power:
        rejoin = recover(paths, NEW)
    assert rejoin is not None and rejoin.voters == {"b": (Place("127.0.0.1", 9_098),)}
    assert (rejoin.old, rejoin.new, rejoin.index) == (OLD, NEW, state.index)
    seen: list[str] = []
    for crashed in map(NodePaths, power.copy_crash_states(crash)):
        seen.append(verify_start(crashed, cluster))
        # An interrupted recovery can be repeated, and the old log stays intact either way.
        if seen[-1] == OLD:
            recover(crashed, LATER)
            assert simulate_start(crashed)[0].incarnation == LATER
        assert read_files(inactive_log_path(crashed, OLD)) == old_files
    assert seen == sorted(seen), "the switch must never be undone"
    assert {OLD, NEW} == set(seen)
    assert len(seen) > 5
    assert (
        verify_start(NodePaths(power.copy_durable_state()), cluster)
        == verify_start(paths, cluster)
        == NEW
    )
    assert not (paths.data / DRAFT).exists()


def verify_start(paths: NodePaths, cluster: StoppedCluster) -> str:
    """Check that a start finds all committed state, and return its cluster ID."""
    identity, state = simulate_start(paths)
    assert state is not None and identity.votes and identity.node_id == "b"
    committed = cluster.ledger.state
    if identity.incarnation == NEW:
        assert state.voters == ("b",) and state.term == 4
        assert identity.boot == 4
    else:
        assert (state.voters, state.index) == (("a", "b", "c"), committed.index)
    assert dict(state.sessions.rows) == dict(committed.sessions.rows)
    assert dict(state.members.rows) == dict(committed.members.rows)
    again = simulate_start(paths)
    assert again[0] == identity and again[1] is not None
    assert again[1].digest() == state.digest()
    return identity.incarnation


def read_files(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.extended
@pytest.mark.parametrize("crash", CRASHES)
@pytest.mark.parametrize("name", ["c", "plain"])
def test_rejoin_is_atomic_at_every_crash_point(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, crash: str
) -> None:
    cluster = StoppedCluster(tmp_path)
    paths = cluster.write_directory(name)
    paths.seeds.write_text('{"a": [["h", 1]]}')
    places = {"b": (Place("127.0.0.1", 9_098),)}
    rejoin = RejoinToken(
        NEW, OLD, 1, 99, certificates.root_fingerprint(cluster.first_voter.root), places
    )
    identity = read_identity(paths)
    assert identity is not None
    with track_power_loss(paths.data, tmp_path / "cut", monkeypatch) as power:
        rejoin_cluster(paths, identity, rejoin)
    seen: list[str] = []
    for crashed in map(NodePaths, power.copy_crash_states(crash)):
        current, state = simulate_start(crashed)
        seen.append(current.incarnation)
        if current.incarnation == OLD:
            assert current == identity and (state is not None) == (name == "c")
        else:
            assert not current.votes and not crashed.log.exists()
            assert inactive_log_path(crashed, OLD).exists() == (name == "c")
            assert crashed.seeds.read_bytes() == paths.seeds.read_bytes()
    assert seen == sorted(seen) and set(seen) == {OLD, NEW}


def test_switching_to_previous_cluster_restores_log_and_vote(tmp_path: Path) -> None:
    """A directory that lost its vote file could vote twice."""
    paths = StoppedCluster(tmp_path).write_directory("c")
    before = read_files(paths.log)
    back = read_identity(paths)
    assert back is not None
    switch_cluster(paths, Identity("c", NEW, 4, votes=False, timing="lan"))
    assert not paths.log.exists()
    switch_cluster(paths, back)
    assert read_files(paths.log) == before


def test_normal_start_moves_no_files(tmp_path: Path) -> None:
    paths = StoppedCluster(tmp_path).write_directory("c")
    before = {
        p.relative_to(paths.data): p.is_dir() or p.read_bytes() for p in paths.data.rglob("*")
    }
    finish_cluster_switch(paths)
    # A log from another cluster also stays in place, and opening it reports the mismatch.
    write_identity(paths, Identity("c", NEW, 4, timing="lan"))
    finish_cluster_switch(paths)
    with pytest.raises(LogCorruptError, match=OLD):
        simulate_start(paths)
    write_identity(paths, Identity("c", OLD, 4, timing="lan"))
    after = {p.relative_to(paths.data): p.is_dir() or p.read_bytes() for p in paths.data.rglob("*")}
    assert after == before
    finish_cluster_switch(NodePaths(tmp_path / "nowhere"))


def test_recovery_keeps_damaged_log(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    paths = cluster.write_directory("b")
    (paths.log / "vote").unlink()
    state = cluster.ledger.state
    source = RecoverySource("operator snapshot restore", OLD, state, 3)
    identity = read_identity(paths)
    assert identity is not None
    recover_cluster(source, RecoveryTarget(paths, identity, own.read(paths.tls)), (), NEW, 1)
    assert simulate_start(paths)[0].incarnation == NEW
    assert any((paths.data / "log.damaged").iterdir())


def test_overlay_disk_leaves_files_unchanged(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path / "log")
    disk.append("one", b"12345")
    disk.append("two", b"67")
    disk.close()
    overlay = OverlayDisk(tmp_path / "log")
    overlay.truncate("one", 3)
    overlay.append("one", b"x")
    overlay.append("new.tmp", b"new")
    overlay.rename("new.tmp", "new")
    overlay.remove("two")
    overlay.fsync("one")
    overlay.fsync_dir()
    assert overlay.names() == ["new", "one"]
    assert (overlay.read("one"), overlay.read("one", 1, 2), overlay.read("new", 1)) == (
        b"123x",
        b"23",
        b"ew",
    )
    assert read_files(tmp_path / "log") == {"one": b"12345", "two": b"67"}
