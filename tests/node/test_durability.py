"""Acknowledged writes and deletions survive power loss."""

import datetime as dt
import hashlib
from pathlib import Path

import pytest
from cryptography import x509

from ringrift.node.data.blobs import BlobStore
from ringrift.node.net import credentials
from ringrift.train.base import artifacts
from ringrift.train.games import batch
from ringrift.wire import certificates
from tests.support.power_loss import PowerLoss

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)
CONTENT = b"games of an hour"
SHA256 = hashlib.sha256(CONTENT).hexdigest()


@pytest.mark.parametrize("how", ["take", "adopt"])
def test_stored_blob_is_durable(tmp_path: Path, power: PowerLoss, how: str) -> None:
    store = BlobStore(tmp_path / "blobs")
    source = store.new_incoming_path(SHA256)
    source.write_bytes(CONTENT)
    # Simulate an earlier process that created the directory but was killed before syncing it.
    store.path(SHA256).parent.mkdir()
    if how == "take":
        store.add(source, SHA256, len(CONTENT))
    else:
        store.commit(source, SHA256)
    assert BlobStore(power.copy_durable_state() / "blobs").verify(SHA256).read_bytes() == CONTENT
    # The blob's path never holds partial content.
    for crashed in power.copy_crash_states():
        found = BlobStore(crashed / "blobs")
        assert not found.has(SHA256) or found.verify(SHA256)


def test_unfinished_games_are_saved_and_removed_durably(tmp_path: Path, power: PowerLoss) -> None:
    path = tmp_path / "kept" / "carry"
    batch.write_carry(path, "hex8_2p", [])
    assert batch.read_carry(power.copy_durable_state() / "kept" / "carry", "hex8_2p") == []
    batch.remove_carry(path)
    assert list((power.copy_durable_state() / "kept").iterdir()) == []


def test_credential_renewal_is_atomic_and_durable(tmp_path: Path, power: PowerLoss) -> None:
    def chain(data: Path) -> list[x509.Certificate] | None:
        found = credentials.read(data / "tls")
        return found and found.chain

    first, _ = credentials.create_cluster_credentials("v", NOW)
    credentials.write(tmp_path / "data" / "tls", first)
    assert chain(power.copy_durable_state() / "data") == first.chain
    assert first.signer is not None
    later = certificates.issue_certificate(
        first.signer, "v", first.key.public_key(), NOW + dt.timedelta(days=20)
    )
    second = first.with_chain(certificates.encode_certificates(later, first.signer.certificate))
    credentials.write(tmp_path / "data" / "tls", second)
    assert chain(power.copy_durable_state() / "data") == second.chain
    for crashed in power.copy_crash_states():
        assert chain(crashed / "data") in (None, first.chain, second.chain)


def test_artifact_is_durable(tmp_path: Path, power: PowerLoss) -> None:
    artifact = artifacts.write_artifact(
        tmp_path / "models", "weights", lambda out: out.write(CONTENT)
    )
    survivor = power.copy_durable_state() / artifact.path.relative_to(tmp_path)
    assert artifacts.read_artifact(survivor, SHA256) == CONTENT
