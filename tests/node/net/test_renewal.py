"""Certificate renewal, expiry warnings and detection of revocation."""

import datetime as dt
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import httpx
import msgspec
import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net import credentials as own
from ringrift.node.net.credentials import CertificateRenewer, RenewalError, send_peer_request
from ringrift.node.net.mesh import Address
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.wire import certificates
from ringrift.wire.join import RenewReply, RenewRequest
from ringrift.wire.problems import kinds
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import Ledger, make_boot
from tests.support.node.net.authority import NOW
from tests.support.node.net.peer_server import (
    ClientIdentity,
    FakeReporter,
    reserve_closed_port,
    run_peer_server,
)
from tests.support.node.virtual_clock import VirtualClock

pytestmark = pytest.mark.usefixtures("newest_format")


class FakeHolder:
    """A fake `CredentialHolder` with a fixed set of peers."""

    def __init__(self, credentials: own.Credentials, targets: Mapping[str, Sequence[Address]]):
        self.credentials, self.contexts = credentials, credentials.create_tls_contexts()
        self.targets, self.clocks = targets, ClockSkew()
        self.peers: frozenset[str] = frozenset(targets)

    def is_trusted(self, subject: certificates.Subject) -> bool:
        return subject.node in self.targets

    def connected_peers(self) -> frozenset[str]:
        return self.peers

    def list_contacts(self) -> Mapping[str, Sequence[Address]]:
        return self.targets


class RenewalHarness:
    """A certificate renewer with a virtual clock and fake voters."""

    def __init__(self, directory: Path, *, signs: bool) -> None:
        self.voter, _ = own.create_cluster_credentials("v", NOW)
        assert self.voter.signer is not None
        key = certificates.generate_key()
        certificate = certificates.issue_certificate(
            self.voter.signer, "gpu", key.public_key(), NOW
        )
        chain = [certificate, self.voter.signer.certificate]
        current = self.voter if signs else own.Credentials(self.voter.root, key, chain)
        self.directory = directory / "tls"
        own.write(self.directory, current)
        self.holder = FakeHolder(current, {"w": [("w", 1)], "v": [("v", 1)]})
        self.requests: list[tuple[float, str, str]] = []
        self.respond: Callable[[str, bytes], bytes] = self.sign
        self.reporter, self.day = FakeReporter(), 0.0
        self.renewal = CertificateRenewer(
            self.holder,
            self.directory,
            ClusterState,
            self.send,
            self.now,
            VirtualClock(),
            run_inline,  # type: ignore[arg-type]
        )

    def now(self) -> dt.datetime:
        return NOW + dt.timedelta(days=self.day, seconds=trio.current_time())

    async def send(
        self, node: str, address: Address, method: str, path: str, body: bytes, /
    ) -> bytes:
        self.requests.append((trio.current_time(), node, path))
        return self.respond(node, body)

    def sign(self, node: str, body: bytes) -> bytes:
        if node != "v":
            raise RenewalError(f"{node} cannot sign certificates", 503)
        decoded = msgspec.json.decode(body, type=RenewRequest)
        return self.reply("gpu", certificates.verify_csr(decoded.request.encode()))

    def reply(self, node: str, key: certificates.PublicKey) -> bytes:
        assert self.voter.signer is not None
        now = self.now()
        new = certificates.issue_certificate(self.voter.signer, node, key, now)
        chain = certificates.encode_certificates(new, self.voter.signer.certificate).decode()
        return msgspec.json.encode(RenewReply(chain))

    def load_saved(self) -> own.Credentials:
        saved = own.read(self.directory)
        assert saved is not None
        return saved


@pytest.mark.parametrize("signs", [False, True])
async def test_node_with_skewed_clock_renews_through_peers_using_their_time(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery, signs: bool
) -> None:
    harness = RenewalHarness(tmp_path, signs=signs)
    before = harness.holder.credentials

    def renew(_node: str, body: bytes) -> bytes:
        decoded = msgspec.json.decode(body, type=RenewRequest).request
        return harness.reply(before.subject.node, certificates.verify_csr(decoded.encode()))

    harness.respond = renew
    for peer in ("v", "w"):
        harness.holder.clocks.record(peer, 0, 2 * 3_600_000)
    nursery.start_soon(harness.renewal.run, harness.reporter)
    harness.day = 1 + 1 / 24  # By the peers' clocks, renewal is due in one hour.
    await trio.sleep(120)
    assert (harness.requests, harness.holder.credentials) == ([], before)
    harness.day = 1.5
    await trio.sleep(120)
    assert len(harness.requests) == 1
    assert harness.holder.credentials is not before
    assert "2 h ahead" in harness.reporter.reason


@pytest.mark.parametrize("signs", [False, True])
async def test_certificate_is_renewed_after_a_day(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery, signs: bool
) -> None:
    harness = RenewalHarness(tmp_path, signs=signs)
    before, contexts = harness.holder.credentials, harness.holder.contexts
    nursery.start_soon(harness.renewal.run, harness.reporter)
    harness.day = 0.9
    await trio.sleep(60)
    assert harness.holder.credentials is before
    assert 29 < harness.reporter.metrics["days_left"] < 29.2  # type: ignore[operator]
    harness.day = 1
    await trio.sleep(60)
    after = harness.holder.credentials
    assert after.subject == before.subject
    assert after.chain[0].not_valid_after_utc > NOW + dt.timedelta(days=31)
    assert harness.holder.contexts is not contexts
    assert harness.load_saved().chain == after.chain
    assert (harness.load_saved().signer is None) == (not signs)
    assert (harness.reporter.metrics["renewed"], harness.reporter.healthy) == (1, True)
    assert bool(harness.requests) != signs


@pytest.mark.extended
@pytest.mark.parametrize("signs", [False, True])
async def test_node_can_be_switched_off_for_four_weeks_on_any_day(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery, signs: bool
) -> None:
    harness = RenewalHarness(tmp_path, signs=signs)
    nursery.start_soon(harness.renewal.run, harness.reporter)
    for day in (0.9, 2, 19, 19.9):
        harness.day = day
        await trio.sleep(60)
        restart = harness.now() + dt.timedelta(days=29)
        assert certificates.is_valid_at(harness.load_saved().chain[0], restart)
    assert harness.renewal.renewed == 2


async def test_expiring_signer_warns_and_tries_peers(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    harness = RenewalHarness(tmp_path, signs=True)
    harness.day = certificates.INTERMEDIATE_DAYS - 10

    def refuse(node: str, body: bytes) -> bytes:
        raise RenewalError(f"{node} cannot sign certificates", 503)

    harness.respond = refuse
    nursery.start_soon(harness.renewal.run, harness.reporter)
    await trio.sleep(60)
    assert {path for _, _, path in harness.requests} == {"/reissue"}
    # No peer can sign, so the voter renews locally until its own signer expires.
    assert 9.9 < harness.reporter.metrics["days_left"] < 10.1  # type: ignore[operator]
    assert "ringrift operator authority --root FILE" in harness.reporter.reason
    assert not harness.reporter.healthy


async def test_cluster_without_signers_is_reported(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    harness, ledger = RenewalHarness(tmp_path, signs=False), Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="gpu", boot=1))
    key = harness.holder.credentials.subject.fingerprint

    def register_boot(*, signs: bool) -> None:
        boot = replace(make_boot(), signs=signs)
        ledger.do(c.JoinMember(node="gpu", name="gpu", key=key, boot_record=boot))

    register_boot(signs=False)
    harness.renewal.state = lambda: ledger.state
    nursery.start_soon(harness.renewal.run, harness.reporter)
    await trio.sleep(60)
    assert "no node can sign certificates" in harness.reporter.reason
    assert not harness.reporter.healthy
    register_boot(signs=True)
    await trio.sleep(60)
    assert harness.reporter.healthy


async def test_failed_renewal_is_reported_and_backs_off(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    harness = RenewalHarness(tmp_path, signs=False)

    def refuse(node: str, body: bytes) -> bytes:
        raise RenewalError(f"{node} cannot sign certificates", 503)

    harness.respond = refuse
    nursery.start_soon(harness.renewal.run, harness.reporter)
    harness.day = 21
    await trio.sleep(60)
    assert "cannot renew the certificate: v cannot sign" in harness.reporter.reason
    assert harness.reporter.healthy  # The certificate is still valid for nine days.
    await trio.sleep(3_600)
    assert len(harness.requests) < 2 * (3_600 / 300 + 10)
    harness.day = 25.5
    await trio.sleep(600)
    assert "valid for 4." in harness.reporter.reason
    assert not harness.reporter.healthy
    harness.respond = harness.sign
    await trio.sleep(600)
    assert (harness.reporter.healthy, harness.reporter.metrics["renewed"]) == (True, 1)


@pytest.mark.parametrize(
    ("node", "fragment"), [("other", "different ID"), ("stranger", "not issued by this cluster")]
)
async def test_invalid_renewed_certificate_is_rejected(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery, node: str, fragment: str
) -> None:
    harness = RenewalHarness(tmp_path, signs=False)
    before = harness.load_saved().chain
    if node == "stranger":
        harness.voter, _ = own.create_cluster_credentials("v", NOW)
        node = "gpu"
    harness.respond = lambda _, body: harness.reply(
        node, certificates.verify_csr(msgspec.json.decode(body, type=RenewRequest).request.encode())
    )
    nursery.start_soon(harness.renewal.run, harness.reporter)
    harness.day = 21
    await trio.sleep(60)
    assert fragment in harness.reporter.reason
    assert harness.load_saved().chain == before
    harness.respond = lambda node, body: b"no json"
    await trio.sleep(600)
    assert "cannot renew" in harness.reporter.reason


async def test_revoked_node_reports_rejection_and_backs_off(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    harness = RenewalHarness(tmp_path, signs=False)

    def refuse(node: str, body: bytes) -> bytes:
        if node == "w":
            raise RenewalError("cannot reach w")
        raise RenewalError("gpu was revoked (log #9)", 403)

    harness.respond, harness.holder.peers = refuse, frozenset()
    nursery.start_soon(harness.renewal.run, harness.reporter)
    await trio.sleep(60)
    assert (harness.reporter.reason, harness.reporter.healthy) == (
        "gpu was revoked (log #9)",
        False,
    )
    await trio.sleep(3_600)
    assert len(harness.requests) < 2 * (3_600 / 300 + 10)
    harness.holder.peers = frozenset({"v"})
    await trio.sleep(600)
    assert harness.reporter.healthy


@pytest.mark.extended
async def test_peer_port_renews_only_current_members(tmp_path: Path) -> None:
    async with run_peer_server(tmp_path) as server:
        gpu = await server.admit("gpu", "node", NOW - dt.timedelta(days=21))
        me = server.voter.node_id
        at: Address = ("127.0.0.1", server.port)
        current = own.read(gpu.save(tmp_path / "gpu") / "tls")
        assert current is not None and current.is_renewal_due(NOW)
        holder = FakeHolder(current, {me: [at]})
        send_request = partial(send_peer_request, holder)
        renewal = CertificateRenewer(
            holder, tmp_path / "gpu" / "tls", lambda: server.voter.state, send_request, lambda: NOW,
            VirtualClock(), run_inline,  # type: ignore[arg-type]
        )  # fmt: skip
        assert await renewal.renew() == ""
        assert not holder.credentials.is_renewal_due(NOW)
        assert holder.credentials.subject == current.subject
        # The signing request must use the member's registered key.
        request = certificates.create_csr(certificates.generate_key(), "gpu").decode()
        with pytest.raises(RenewalError, match="not signed with the key of gpu") as caught:
            await send_request(me, at, "POST", "/renew", msgspec.json.encode(RenewRequest(request)))
        assert caught.value.status == 403
        await server.propose(c.RevokeMember(member="gpu", by=me))
        holder.peers = frozenset()
        assert "gpu was revoked" in await renewal._check_rejection()  # type: ignore[reportPrivateUsage]
        with pytest.raises(RenewalError, match="is not other"):
            await send_request("other", at, "GET", "/health", b"")
        with reserve_closed_port() as port, pytest.raises(RenewalError, match="cannot reach"):
            await send_request(me, ("127.0.0.1", port), "GET", "/health", b"")


async def test_renewed_certificate_works_immediately(tmp_path: Path) -> None:
    async with run_peer_server(tmp_path) as server:
        viewer = await server.admit("viewer", "viewer", NOW - dt.timedelta(days=29))
        async with server.client(viewer) as http:
            request = certificates.create_csr(viewer.key, "viewer").decode()
            body = msgspec.json.encode(RenewRequest(request))
            reply = msgspec.json.decode(
                (await http.post("/renew", content=body)).content, type=RenewReply
            )
        certificate = certificates.read_certificates(reply.chain.encode())[0]
        assert certificate.not_valid_after_utc > NOW + dt.timedelta(days=29)
        new = ClientIdentity("viewer", viewer.key, reply.chain.encode(), viewer.root)
        async with server.client(new) as http:
            assert (await http.get("/models")).status_code == 200


@pytest.mark.extended
@pytest.mark.parametrize("votes", [False, True])
async def test_expired_node_names_the_cause_and_loads_a_saved_certificate(
    tmp_path: Path, autojump_clock: MockClock, nursery: trio.Nursery, votes: bool
) -> None:
    harness = RenewalHarness(tmp_path, signs=False)
    harness.renewal.votes = votes

    def refuse(node: str, body: bytes) -> bytes:
        raise RenewalError(f"cannot reach {node}")

    harness.respond = refuse
    harness.day = 200
    record = LoopRecord()
    nursery.start_soon(harness.renewal.run, LoopReporter(record, VirtualClock(), lambda: None))
    await trio.sleep(600)
    assert record.problem.kind == "certificate_expired"
    assert (record.problem.fix[-1].command == ("join", "TOKEN")) != votes
    reply = harness.reply("gpu", harness.holder.credentials.key.public_key())
    (harness.directory / own.CHAIN).write_text(msgspec.json.decode(reply)["chain"])
    await trio.sleep(own.MAX_EXPIRED_BACKOFF_S + 1)
    assert record.healthy


def start_renewer(
    harness: RenewalHarness, nursery: trio.Nursery, **statuses: int | None
) -> LoopRecord:
    """Run the renewer against peers that fail with the given statuses, or cannot be reached."""

    def refuse(node: str, body: bytes) -> bytes:
        raise RenewalError(f"failure of {node}", statuses.get(node))

    harness.respond = refuse
    record = LoopRecord()
    nursery.start_soon(harness.renewal.run, LoopReporter(record, VirtualClock(), lambda: None))
    return record


@pytest.mark.extended
@pytest.mark.parametrize(
    ("day", "statuses", "kind", "interval_s"),
    [
        (27, {"w": 503}, kinds.CERTIFICATE_EXPIRING, own.MAX_BACKOFF_S),
        (40, {"w": 503}, kinds.CERTIFICATE_EXPIRED, own.MAX_EXPIRED_BACKOFF_S),
        (40, {"w": own.TOKEN_REQUIRED}, kinds.CERTIFICATE_EXPIRED, own.MAX_EXPIRED_BACKOFF_S),
        (40, {"w": 403, "v": 503}, kinds.NODE_REJECTED, own.MAX_BACKOFF_S),
    ],
)
async def test_most_informative_refusal_decides_the_problem_and_backoff(
    tmp_path, autojump_clock, nursery, day, statuses, kind, interval_s
):
    harness = RenewalHarness(tmp_path, signs=False)
    harness.renewal.votes = True
    harness.day = day
    record = start_renewer(harness, nursery, **statuses)
    await trio.sleep(4 * interval_s)
    times = [at for at, node, _ in harness.requests if node == "w"]
    assert times[:3] == [2, 4, 8] and times[-1] - times[-2] == interval_s
    assert record.problem.kind == kind.code and "failure of w" in record.problem.because
    assert "failure of w" in record.reason
    needs_root_key = any("--root" in step.command for step in record.problem.fix)
    assert needs_root_key == ((day, statuses["w"]) == (40, 503))
    assert harness.renewal.renewed == 0


async def test_backoff_starts_over_after_a_success(tmp_path, autojump_clock, nursery):
    harness = RenewalHarness(tmp_path, signs=False)
    start_renewer(harness, nursery)
    for day in (2, 0, 2):
        harness.day = day
        harness.requests.clear()
        await trio.sleep(60)
    first, second, *_ = (at for at, node, _ in harness.requests if node == "w")
    assert second - first == own.MIN_BACKOFF_S


async def test_isolated_node_does_not_consider_itself_rejected(tmp_path, autojump_clock, nursery):
    harness = RenewalHarness(tmp_path, signs=False)
    harness.holder.peers = frozenset()
    record = start_renewer(harness, nursery, w=503)
    await trio.sleep(5)
    assert record.problem is None
    harness.renewal.state = lambda: Ledger.bootstrap().state
    await trio.sleep(own.CHECK_INTERVAL_S)
    assert record.problem.kind == kinds.NODE_REJECTED.code


async def test_node_that_has_not_replayed_its_admission_is_not_rejected(
    tmp_path, autojump_clock, nursery
):
    harness = RenewalHarness(tmp_path, signs=False)
    harness.renewal.state = lambda: Ledger.bootstrap().state
    record = start_renewer(harness, nursery)
    await trio.sleep(5)
    assert record.runs > 1
    assert record.problem is None


async def test_voter_with_a_wrong_clock_never_signs_for_itself(tmp_path, autojump_clock, nursery):
    harness = RenewalHarness(tmp_path, signs=True)
    harness.day = 3
    for peer in "vw":
        harness.holder.clocks.record(peer, 0, 2 * 3_600_000)
    record = start_renewer(harness, nursery)
    await trio.sleep(5)
    assert (record.problem.kind, harness.renewal.renewed) == (kinds.CLOCK_SKEW.code, 0)


async def test_signer_is_warned_while_it_can_still_renew_itself(tmp_path, autojump_clock, nursery):
    harness = RenewalHarness(tmp_path, signs=True)
    harness.day = certificates.INTERMEDIATE_DAYS - 45
    record = start_renewer(harness, nursery)
    await trio.sleep(5)
    assert (harness.requests, harness.renewal.renewed) == ([], 1)
    assert "45 days" in record.problem.because and "--root" in record.problem.fix[0].command


@pytest.mark.extended
@pytest.mark.parametrize(
    ("server", "status", "size", "reported"),
    [
        ("v", 400, own.MAX_RESPONSE_BYTES, 400),
        ("v", 200, own.MAX_RESPONSE_BYTES + 1, None),
        ("w", 200, 1, None),
        ("revoked", 200, 1, None),
        (None, 200, 1, None),
    ],
)
# httpx does not close the generators of a body that is abandoned.
@pytest.mark.filterwarnings("ignore:Async generator:ResourceWarning")
async def test_bad_response_or_wrong_server_fails_a_reissue(
    tmp_path, monkeypatch, server, status, size, reported
):
    async def stream():
        yield b"x"
        yield b"x" * (size - 1)

    def connect(context, proxy):
        assert context not in (None, holder.contexts.https), "an expired certificate is not sent"
        return httpx.MockTransport(lambda _: httpx.Response(status, content=stream()))

    holder = RenewalHarness(tmp_path, signs=False).holder
    monkeypatch.setattr(own, "AsyncTransport", connect)
    monkeypatch.setattr(
        own, "read_server_subject", lambda _: server and certificates.Subject(server, "")
    )
    node = "revoked" if server == "revoked" else "v"
    with pytest.raises(RenewalError) as raised:
        await send_peer_request(holder, node, ("v.test", 1), "POST", "/reissue", b"")
    assert raised.value.status == reported
