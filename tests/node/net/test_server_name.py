"""Standard TLS clients can verify a node by name, including nodes with older certificates."""

import datetime as dt
import ssl
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from ringrift.node.lifecycle.root_key import renew_expired_certificate
from ringrift.node.net import credentials as own
from ringrift.wire import certificates
from tests.node.net.test_renewal import RenewalHarness
from tests.support.node.lifecycle.recovery_site import StoppedCluster
from tests.support.node.net.authority import NOW, remove_server_name


def verify_by_name(server: own.Credentials) -> None:
    """Connect in memory as a client that knows only the root and the server name."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=certificates.encode_certificates(server.root).decode())
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(down, up, server_hostname=certificates.SERVER_NAME)
    accepted = server.create_tls_contexts().server.wrap_bio(up, down, server_side=True)
    for side in (client, accepted):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


def test_only_node_certificates_pass_verification() -> None:
    node, _ = own.create_cluster_credentials("v", NOW)
    verify_by_name(node)
    user = certificates.issue_certificate(
        node.signer, "viewer", node.key.public_key(), NOW, server_auth=False
    )
    assert not certificates.lacks_server_name(user)
    assert certificates.SERVER_NAME.encode() not in user.tbs_certificate_bytes
    for certificate in (user, remove_server_name(node.chain[0], node.signer)):
        with pytest.raises(ssl.SSLCertVerificationError):
            verify_by_name(replace(node, chain=[certificate, *node.chain[1:]]))


def start_with_old_certificate(directory: Path, *, signs: bool) -> RenewalHarness:
    harness = RenewalHarness(directory, signs=signs)
    current = harness.holder.credentials
    old = remove_server_name(current.chain[0], harness.voter.signer)
    harness.holder.credentials = replace(current, chain=[old, *current.chain[1:]])
    return harness


@pytest.mark.extended
@pytest.mark.parametrize("signs", [False, True])
async def test_old_certificate_is_reissued_once_at_startup(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery, signs: bool
) -> None:
    harness = start_with_old_certificate(tmp_path, signs=signs)
    nursery.start_soon(harness.renewal.run, harness.reporter)
    await trio.sleep(5)
    assert harness.renewal.renewed == 1
    verify_by_name(harness.load_saved())
    await trio.sleep(3_600)
    assert harness.renewal.renewed == 1


@pytest.mark.extended
async def test_reissue_waits_for_an_upgraded_signer(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery, monkeypatch
) -> None:
    harness = start_with_old_certificate(tmp_path, signs=False)
    issue = certificates.issue_certificate
    monkeypatch.setattr(
        certificates,
        "issue_certificate",
        lambda signer, *arguments: remove_server_name(issue(signer, *arguments), signer),
    )
    nursery.start_soon(harness.renewal.run, harness.reporter)
    await trio.sleep(3_600)
    assert sum(node == "v" for _, node, _ in harness.requests) <= 7
    assert (harness.renewal.renewed, harness.reporter.healthy) == (0, True)

    harness.day = 21  # Regular renewal still accepts a certificate without the name.
    await trio.sleep(60)
    assert harness.renewal.renewed == 1

    monkeypatch.undo()
    await trio.sleep(own.REISSUE_INTERVAL_S + 60)
    assert not certificates.lacks_server_name(harness.load_saved().chain[0])


def test_root_key_does_not_turn_a_user_into_a_server(tmp_path: Path) -> None:
    cluster = StoppedCluster(tmp_path)
    paths, before = cluster.write_directory("plain"), cluster.credentials["plain"]
    signer = certificates.create_signer(cluster.authority, "v", NOW)
    user = certificates.issue_certificate(
        signer, before.subject.node, before.key.public_key(), NOW, server_auth=False
    )
    own.write(paths.tls, replace(before, chain=[user, signer.certificate]))
    assert renew_expired_certificate(paths, cluster.authority, NOW + dt.timedelta(days=40))
    assert not certificates.is_node_certificate(own.read(paths.tls).chain[0])
