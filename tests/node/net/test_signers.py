"""A voter becomes a signer only while the root key is on the machine that ran `init`."""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from ringrift.base.clock import SystemClock
from ringrift.node.net import credentials as own
from ringrift.node.net.signers import SignerRequester
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.wire import certificates
from tests.support.blocking import run_inline
from tests.support.node.net.peer_server import NOW, run_peer_server

pytestmark = pytest.mark.usefixtures("newest_format")


async def start_member(server, directory, role: str) -> own.CertificateRenewer:
    """Admit a member, and return its renewer."""
    member = await server.admit("new", role)
    chain = certificates.read_certificates(member.chain)
    credentials = own.Credentials(server.credentials.root, member.key, chain)
    own.write(directory, credentials)
    holder = SimpleNamespace(
        credentials=credentials,
        contexts=credentials.create_tls_contexts(),
        is_trusted=lambda _: True,
        clocks=SimpleNamespace(may_sign=lambda: True),
        list_contacts=lambda: {server.voter.node_id: [("127.0.0.1", server.port)]},
    )
    send = partial(own.send_peer_request, holder)
    return own.CertificateRenewer(
        holder, directory, lambda: server.voter.state, send, lambda: NOW, SystemClock(), run_inline
    )


async def request_signer(server, directory, role: str) -> own.Credentials:
    """Let a new member request a signing certificate, and return its saved credentials."""
    renewer = await start_member(server, directory, role)
    holder = renewer.holder
    failure = await SignerRequester(renewer).request()
    saved = own.read(directory)
    assert bool(failure) == (saved.signer is None) == (holder.credentials.signer is None)
    return saved


@pytest.mark.extended
async def test_new_voter_can_sign_members_but_not_signers(tmp_path):
    async with run_peer_server(tmp_path) as server:
        saved = await request_signer(server, tmp_path / "new", "voter")
    key = certificates.generate_key()
    member = certificates.issue_certificate(saved.signer, "x", key.public_key(), NOW)
    assert certificates.verify_chain([member, saved.signer.certificate], saved.root).node == "x"
    assert saved.signer.certificate.extensions[0].value.path_length == 0
    root_key = (tmp_path / "root.pem").read_bytes().partition(b"BEGIN PRIVATE")[2].split()[1]
    assert not any(root_key in path.read_bytes() for path in (tmp_path / "new").iterdir())


@pytest.mark.extended
@pytest.mark.parametrize("case", ["node", "operator", "moved", "replaced"])
async def test_no_signer_without_the_voter_role_and_the_root_key(tmp_path, case):
    async with run_peer_server(tmp_path) as server:
        if case == "moved":
            (tmp_path / "root.pem").rename(tmp_path / "safe.pem")
        if case == "replaced":
            other = certificates.create_root(NOW)
            pem = certificates.encode_certificates(other.certificate)
            (tmp_path / "root.pem").write_bytes(pem + certificates.encode_key(other.key))
        role = case if case in ("node", "operator") else "voter"
        assert (await request_signer(server, tmp_path / "new", role)).signer is None


@pytest.mark.extended
async def test_new_signer_immediately_proves_that_it_may_admit_members(tmp_path):
    async with run_peer_server(tmp_path) as server, trio.open_nursery() as nursery:
        renewer = await start_member(server, tmp_path / "new", "voter")
        assert not certificates.is_issued_by_own_signer(renewer.holder.credentials.chain[0])
        record = LoopRecord()
        nursery.start_soon(SignerRequester(renewer).run, LoopReporter(record, renewer.clock, bool))
        with trio.fail_after(30):
            while "can sign" not in record.reason:
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    assert certificates.is_issued_by_own_signer(own.read(tmp_path / "new").chain[0])


@pytest.mark.extended
async def test_certificate_that_is_renewed_during_the_request_is_kept(tmp_path):
    async with run_peer_server(tmp_path) as server:
        renewer = await start_member(server, tmp_path / "new", "voter")
        holder, send = renewer.holder, renewer.send_request
        renewed = replace(holder.credentials, chain=server.credentials.chain)

        async def renew_and_send(*request) -> bytes:
            holder.credentials = renewed
            return await send(*request)

        renewer.send_request = renew_and_send
        assert await SignerRequester(renewer).request() == ""
    assert holder.credentials.chain == renewed.chain


@pytest.mark.parametrize("wrong", ["root", "key", "voter"])
def test_reply_for_another_root_key_or_voter_is_rejected(wrong):
    root = certificates.create_root(NOW)
    signer = certificates.create_signer(root, "a", NOW)
    pem = certificates.encode_certificates(signer.certificate)
    key = certificates.generate_key() if wrong == "key" else signer.key
    trusted = certificates.create_root(NOW) if wrong == "root" else root
    with pytest.raises(certificates.CertificateError):
        certificates.read_signer(pem, key, "b" if wrong == "voter" else "a", trusted.certificate)
