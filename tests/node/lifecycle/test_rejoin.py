"""Who may found, who may follow, and what is told to those who may not; nothing of it changes."""

import base64
import datetime as dt
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from power_loss import PowerLoss
from recovery_site import LATER, NEW, NOW, OLD, StoppedCluster

from ringrift.node.lifecycle.backup import load, save, summarize_snapshot
from ringrift.node.lifecycle.recovery import (
    RecoveryError,
    authorize_signer,
    check_rejoin,
    inspect_log,
    read_root,
    renew_expired_certificate,
    require_newest_log,
)
from ringrift.node.net import certificates
from ringrift.node.net import credentials as own
from ringrift.node.net.link import FrameError, FrameReader, encode_frame
from ringrift.node.runtime.directory import Identity, NodePaths, write_identity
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


def tree(root: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def word_of(town: StoppedCluster, term: int, index: int, old: str = OLD) -> RejoinToken:
    places = {"b": (Place("h", 1),)}
    return RejoinToken(
        NEW, old, term, index, certificates.root_fingerprint(town.founder.root), places
    )


def test_a_survey_finds_what_is_acknowledged_and_changes_nothing(tmp_path: Path) -> None:
    town = StoppedCluster(tmp_path)
    paths = town.write_directory("b")
    log = next(path for path in paths.log.iterdir() if path.suffix == ".log")
    log.write_bytes(log.read_bytes() + b"the beginning of a record that a crash tore")
    before = tree(tmp_path)
    found = inspect_log(paths)
    assert found.state.digest() == town.ledger.state.digest()
    assert (found.term, found.at_ms) == (3, town.ledger.entries[-1].at_ms)
    assert tree(tmp_path) == before


def test_a_log_that_is_behind_another_founds_nothing(tmp_path: Path) -> None:
    town = StoppedCluster(tmp_path)
    far, near = (
        inspect_log(town.write_directory("b")),
        inspect_log(town.write_directory("c", upto=10)),
    )
    require_newest_log(far, [near])
    with pytest.raises(RecoveryError, match=f"{tmp_path / 'b'} reaches further: entry .* recover"):
        require_newest_log(near, [far])
    write_identity(NodePaths(tmp_path / "c"), Identity("c", LATER, 1))
    foreign = far.__class__(far.data, Identity("x", LATER, 1), far.state, 3, None)
    with pytest.raises(RecoveryError, match="cannot be compared"):
        require_newest_log(near, [foreign])
    with pytest.raises(RecoveryError, match="has no vote and keeps no log"):
        inspect_log(town.write_directory("plain"))
    with pytest.raises(RecoveryError, match="No node lives"):
        inspect_log(NodePaths(tmp_path / "nowhere"))


def test_who_has_more_than_the_new_incarnation_is_asked_first(tmp_path: Path) -> None:
    town = StoppedCluster(tmp_path)
    paths, index = town.write_directory("c"), town.ledger.state.index
    assert check_rejoin(paths, word_of(town, 1, index), lose_newer=False) is not None
    behind = word_of(town, 1, index - 1)
    with pytest.raises(RecoveryError, match=f"reaches further, entry {index} of term 1.*--lose"):
        check_rejoin(paths, behind, lose_newer=False)
    assert check_rejoin(paths, behind, lose_newer=True) is not None
    # Whoever slept through two recoveries, or through one that began elsewhere, may follow, too.
    assert check_rejoin(paths, word_of(town, 1, 2, LATER), lose_newer=False) is not None
    plain = town.write_directory("plain")
    assert check_rejoin(plain, behind, lose_newer=False) is not None


def test_a_word_is_for_nodes_of_its_own_cluster(tmp_path: Path) -> None:
    town = StoppedCluster(tmp_path)
    paths, word = town.write_directory("c"), word_of(town, 1, 99)
    other, _ = own.create_cluster_credentials("a", NOW)
    foreign = RejoinToken(NEW, OLD, 1, 99, certificates.root_fingerprint(other.root), word.voters)
    with pytest.raises(RecoveryError, match="not of the cluster"):
        check_rejoin(paths, foreign, lose_newer=False)
    with pytest.raises(RecoveryError, match="run it elsewhere"):
        check_rejoin(town.write_directory("b"), word, lose_newer=False)
    write_identity(paths, Identity("c", NEW, 5, votes=False))
    assert check_rejoin(paths, word, lose_newer=False) is None


def test_nothing_of_an_old_voter_is_listened_to() -> None:
    call = p.Consensus(TimeoutNow(99))
    for message in (call, p.Hello("b", 9, "1", 1), p.KeepAlive()):
        assert FrameReader(bytes.fromhex(OLD)).feed(encode_frame(bytes.fromhex(OLD), message)) == [
            message
        ]
        with pytest.raises(FrameError, match=f"A frame of cluster {OLD}"):
            FrameReader(bytes.fromhex(NEW)).feed(encode_frame(bytes.fromhex(OLD), message))


@given(st.binary(max_size=80), st.integers(0, 200))
def test_a_word_survives_copying_and_no_other_is_one(noise: bytes, cut: int) -> None:
    rejoin = RejoinToken(NEW, OLD, 7, 1_000, "0" * 64, {"b-1": (Place("h", 1), Place("::1", 2))})
    word = write_rejoin(rejoin)
    assert read_rejoin(f" {word[:40]}\n {word[40:]}\n") == rejoin
    for wrong in (
        word[:-1][:cut],
        REJOIN_PREFIX + base64.urlsafe_b64encode(noise).decode(),
        "rr1.x",
    ):
        with pytest.raises(TokenFormatError):
            read_rejoin(wrong)


def test_the_root_key_renews_what_ended_while_a_node_was_away(tmp_path: Path) -> None:
    town = StoppedCluster(tmp_path)
    paths, before = town.write_directory("plain"), town.credentials["plain"]
    assert not renew_expired_certificate(paths, town.authority, NOW)
    late = NOW + dt.timedelta(days=400)
    assert renew_expired_certificate(paths, town.authority, late)
    after = own.read(paths.tls)
    assert after is not None and after.subject == before.subject
    assert not after.is_renewal_due(late)
    assert before.with_chain(certificates.encode_certificates(*after.chain)).chain == after.chain
    assert not renew_expired_certificate(paths, town.authority, late)


def test_a_voter_signs_by_the_root_key_and_nobody_else_does(tmp_path: Path) -> None:
    town = StoppedCluster(tmp_path)
    pem = certificates.encode_certificates(town.authority.certificate) + certificates.encode_key(
        town.authority.key
    )
    root, paths = read_root(pem), town.write_directory("b")
    changed, until = authorize_signer(paths, root, NOW)
    mine = own.read(paths.tls)
    assert changed and mine is not None and mine.signer is not None
    assert until == mine.signer.certificate.not_valid_after_utc
    mine.signer.certificate.verify_directly_issued_by(town.founder.root)
    assert (paths.tls / own.SIGNER_KEY).stat().st_mode & 0o777 == 0o600
    before = tree(paths.data)
    assert authorize_signer(paths, root, NOW) == (False, until)
    assert tree(paths.data) == before
    other, foreign = own.create_cluster_credentials("x", NOW)
    with pytest.raises(RecoveryError, match="another cluster"):
        authorize_signer(paths, foreign, NOW)
    with pytest.raises(RecoveryError, match="no voter"):
        authorize_signer(town.write_directory("plain"), root, NOW)
    with pytest.raises(certificates.CertificateError, match="do not match"):
        read_root(certificates.encode_certificates(other.root) + certificates.encode_key(root.key))
    with pytest.raises(certificates.CertificateError, match="cannot be read"):
        read_root(b"nonsense")
    made = own.create_voter_credentials(root, "new", NOW)
    own.write(tmp_path / "tls", made)
    read = own.read(tmp_path / "tls")
    assert read is not None and read.subject.node == "new"
    read.contexts()


def test_a_snapshot_file_is_whole_or_none(tmp_path: Path, power: PowerLoss) -> None:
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
    with pytest.raises(RecoveryError, match="exists already"):
        save(pieces, file)
    for size in (0, 3, 20, len(data) // 2, len(data) - 1):
        with pytest.raises(RecoveryError, match="no whole snapshot"):
            save([data[:size]], tmp_path / "cut")
    flipped = bytearray(data)
    flipped[len(data) // 2] ^= 1
    with pytest.raises(RecoveryError, match="no whole snapshot"):
        save([bytes(flipped)], tmp_path / "cut")
    with pytest.raises(RecoveryError, match="no whole snapshot"):
        save([data + b"more"], tmp_path / "cut")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["state.snap"]
