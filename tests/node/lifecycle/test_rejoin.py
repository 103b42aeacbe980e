"""Checks for recovery, rejoining, signing authority and snapshot files."""

import base64
import datetime as dt
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.lifecycle.backup import load, save, summarize_snapshot
from ringrift.node.lifecycle.recovery import (
    RecoveryError,
    check_rejoin,
    inspect_log,
    require_newest_log,
)
from ringrift.node.lifecycle.root_key import authorize_signer, read_root, renew_expired_certificate
from ringrift.node.net import credentials as own
from ringrift.node.net.link import FrameError, FrameReader, encode_frame
from ringrift.settings.directory import Identity, NodePaths, write_identity
from ringrift.wire import certificates
from ringrift.wire import peer as p
from ringrift.wire.join import (
    REJOIN_PREFIX,
    Place,
    RejoinToken,
    TokenFormatError,
    read_rejoin,
    write_rejoin,
)
from ringrift.wire.raft import TimeoutNow
from tests.support.node.lifecycle.recovery_site import LATER, NEW, NOW, OLD, StoppedCluster
from tests.support.power_loss import PowerLoss


def read_tree(root: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def make_token(cluster: StoppedCluster, term: int, index: int, old: str = OLD) -> RejoinToken:
    places = {"b": (Place("h", 1),)}
    return RejoinToken(
        NEW, old, term, index, certificates.root_fingerprint(cluster.first_voter.root), places
    )


def test_inspection_ignores_torn_write_without_modifying_log(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    paths = cluster.write_directory("b")
    log = next(path for path in paths.log.iterdir() if path.suffix == ".log")
    log.write_bytes(log.read_bytes() + b"the beginning of a record that a crash tore")
    before = read_tree(tmp_path)
    found = inspect_log(paths)
    assert found.state.digest() == cluster.ledger.state.digest()
    assert (found.term, found.at_ms) == (3, cluster.ledger.entries[-1].at_ms)
    assert read_tree(tmp_path) == before


def test_recovery_requires_newest_voter_log(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    newer, older = (
        inspect_log(cluster.write_directory("b")),
        inspect_log(cluster.write_directory("c", upto=10)),
    )
    require_newest_log(newer, [older])
    with pytest.raises(RecoveryError, match=f"{tmp_path / 'b'} has a newer log"):
        require_newest_log(older, [newer])
    write_identity(NodePaths(tmp_path / "c"), Identity("c", LATER, 1))
    foreign = newer.__class__(newer.data, Identity("x", LATER, 1), newer.state, 3, None)
    with pytest.raises(RecoveryError, match="cannot be compared"):
        require_newest_log(older, [foreign])
    with pytest.raises(RecoveryError, match="is not a voter"):
        inspect_log(cluster.write_directory("plain"))
    with pytest.raises(RecoveryError, match="No node found"):
        inspect_log(NodePaths(tmp_path / "nowhere"))


def test_rejoin_with_newer_log_requires_lose_newer_flag(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    paths, index = cluster.write_directory("c"), cluster.ledger.state.index
    assert check_rejoin(paths, make_token(cluster, 1, index), lose_newer=False) is not None
    behind = make_token(cluster, 1, index - 1)
    with pytest.raises(RecoveryError, match=f"newer log .entry {index}, term 1.*--lose"):
        check_rejoin(paths, behind, lose_newer=False)
    assert check_rejoin(paths, behind, lose_newer=True) is not None
    # A node that missed an intermediate recovery can rejoin too.
    assert check_rejoin(paths, make_token(cluster, 1, 2, LATER), lose_newer=False) is not None
    plain = cluster.write_directory("plain")
    assert check_rejoin(plain, behind, lose_newer=False) is not None


def test_rejoin_token_is_only_for_other_members_of_its_cluster(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    paths, token = cluster.write_directory("c"), make_token(cluster, 1, 99)
    other, _ = own.create_cluster_credentials("a", NOW)
    foreign = RejoinToken(NEW, OLD, 1, 99, certificates.root_fingerprint(other.root), token.voters)
    with pytest.raises(RecoveryError, match="not in the rejoin token's cluster"):
        check_rejoin(paths, foreign, lose_newer=False)
    with pytest.raises(RecoveryError, match="other members"):
        check_rejoin(cluster.write_directory("b"), token, lose_newer=False)
    write_identity(paths, Identity("c", NEW, 5, votes=False))
    assert check_rejoin(paths, token, lose_newer=False) is None


def test_frames_with_old_cluster_id_are_rejected() -> None:
    call = p.Consensus(TimeoutNow(99))
    for message in (call, p.Hello("b", 9, "1", 1), p.KeepAlive()):
        assert FrameReader(bytes.fromhex(OLD)).feed(encode_frame(bytes.fromhex(OLD), message)) == [
            message
        ]
        with pytest.raises(FrameError, match=OLD):
            FrameReader(bytes.fromhex(NEW)).feed(encode_frame(bytes.fromhex(OLD), message))


@pytest.mark.extended
@given(st.binary(max_size=80), st.integers(0, 200))
def test_rejoin_token_tolerates_whitespace_but_not_corruption(noise: bytes, cut: int) -> None:
    rejoin = RejoinToken(NEW, OLD, 7, 1_000, "0" * 64, {"b-1": (Place("h", 1), Place("::1", 2))})
    token = write_rejoin(rejoin)
    assert read_rejoin(f" {token[:40]}\n {token[40:]}\n") == rejoin
    for wrong in (
        token[:-1][:cut],
        REJOIN_PREFIX + base64.urlsafe_b64encode(noise).decode(),
        "rr1.x",
    ):
        with pytest.raises(TokenFormatError):
            read_rejoin(wrong)


def test_root_key_renews_expired_certificate(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    paths, before = cluster.write_directory("plain"), cluster.credentials["plain"]
    assert not renew_expired_certificate(paths, cluster.authority, NOW)
    late = NOW + dt.timedelta(days=400)
    assert renew_expired_certificate(paths, cluster.authority, late)
    after = own.read(paths.tls)
    assert after is not None and after.subject == before.subject
    assert not after.is_renewal_due(late)
    assert before.with_chain(certificates.encode_certificates(*after.chain)).chain == after.chain
    assert not renew_expired_certificate(paths, cluster.authority, late)


def test_only_voter_with_matching_root_can_become_signer(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    pem = certificates.encode_certificates(cluster.authority.certificate) + certificates.encode_key(
        cluster.authority.key
    )
    root, paths = read_root(pem), cluster.write_directory("b")
    changed, until = authorize_signer(paths, root, NOW)
    mine = own.read(paths.tls)
    assert changed and mine is not None and mine.signer is not None
    assert until == mine.signer.certificate.not_valid_after_utc
    mine.signer.certificate.verify_directly_issued_by(cluster.first_voter.root)
    assert (paths.tls / own.SIGNER_KEY).stat().st_mode & 0o777 == 0o600
    before = read_tree(paths.data)
    assert authorize_signer(paths, root, NOW) == (False, until)
    assert read_tree(paths.data) == before
    other, foreign = own.create_cluster_credentials("x", NOW)
    with pytest.raises(RecoveryError, match="another cluster"):
        authorize_signer(paths, foreign, NOW)
    with pytest.raises(RecoveryError, match="not a voter"):
        authorize_signer(cluster.write_directory("plain"), root, NOW)
    with pytest.raises(certificates.CertificateError, match="do not match"):
        read_root(certificates.encode_certificates(other.root) + certificates.encode_key(root.key))
    with pytest.raises(certificates.CertificateError):
        read_root(b"nonsense")
    made = own.create_voter_credentials(root, "new", NOW)
    own.write(tmp_path / "tls", made)
    read = own.read(tmp_path / "tls")
    assert read is not None and read.subject.node == "new"
    read.create_tls_contexts()


def test_snapshot_save_is_atomic_and_verified(tmp_path: Path, power: PowerLoss) -> None:
    state, file = StoppedCluster(tmp_path).ledger.state, tmp_path / "state.snap"
    chunks = list(state.snapshot(OLD))
    data = b"".join(len(chunk).to_bytes(4, "big") + chunk for chunk in chunks)
    pieces = [data[at : at + 7] for at in range(0, len(data), 7)]
    saved = save(pieces, file)
    assert (saved.incarnation, saved.state.digest()) == (OLD, state.digest())
    assert (
        summarize_snapshot(load(file))
        == summarize_snapshot(load(power.copy_durable_state() / file.name))
        == summarize_snapshot(saved)
    )
    assert file.stat().st_mode & 0o777 == 0o600
    with pytest.raises(RecoveryError, match="already exists"):
        save(pieces, file)
    for size in (0, 3, 20, len(data) // 2, len(data) - 1):
        with pytest.raises(RecoveryError, match="not a valid snapshot"):
            save([data[:size]], tmp_path / "cut")
    flipped = bytearray(data)
    flipped[len(data) // 2] ^= 1
    with pytest.raises(RecoveryError, match="not a valid snapshot"):
        save([bytes(flipped)], tmp_path / "cut")
    with pytest.raises(RecoveryError, match="not a valid snapshot"):
        save([data + b"more"], tmp_path / "cut")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["state.snap"]
