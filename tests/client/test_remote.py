"""Remote clients on the peer port: roles, errors and certificate renewal."""

import datetime as dt
import os
from functools import partial
from pathlib import Path

import pytest
import trio

from ringrift.client import (
    AddressError,
    AsyncClient,
    Client,
    ClientError,
    CredentialsError,
    NotRunningError,
    RefusedError,
    Remote,
)
from ringrift.client.renewal import ATTEMPT_FILE, renew_if_due
from ringrift.cluster.state import commands as c
from ringrift.node.net import credentials as own
from ringrift.settings.directory import NodePaths
from ringrift.wire import certificates
from ringrift.wire.actions import SetConfigMode
from tests.support.node.net.authority import NOW, Certificates
from tests.support.node.net.peer_server import (
    ClientIdentity,
    PeerServer,
    reserve_closed_port,
    run_peer_server,
)

pytestmark = pytest.mark.usefixtures("newest_format")

in_thread = trio.to_thread.run_sync
PAUSE = SetConfigMode(config="hex8_2p", mode="paused")


async def capture_error(server: PeerServer, data: Path, url: str | None = None) -> ClientError:
    """Request with the credentials in `data`, and return the error that both clients raise."""
    remote = Remote(url or server.url, data)

    def request_sync() -> None:
        with Client(remote) as client:
            client.models()

    with pytest.raises(ClientError) as sync_error:
        await in_thread(request_sync)
    with pytest.raises(ClientError) as caught:
        async with AsyncClient(remote) as client:
            await client.models()
    assert type(caught.value) is type(sync_error.value)
    assert str(caught.value).rstrip().endswith(".") or isinstance(caught.value, RefusedError)
    return caught.value


@pytest.mark.extended
async def test_viewer_can_read_and_operator_can_act(tmp_path: Path) -> None:
    async with run_peer_server(tmp_path) as server:
        await server.propose(
            c.SetConfigMode(config="hex8_2p", mode="active", by=server.voter.node_id)
        )
        op = Remote(server.url, (await server.admit("op", "operator")).save(tmp_path / "op"))
        viewer = Remote(
            server.url, (await server.admit("viewer", "viewer")).save(tmp_path / "viewer")
        )

        def act(remote: Remote) -> str:
            with Client(remote) as client:
                assert client.models().anchor == "heuristic-2"
                assert client.recent_events() == ()
                return client.act(PAUSE).text

        assert "paused" in await in_thread(act, op)
        with pytest.raises(RefusedError, match="requires the operator role"):
            await in_thread(act, viewer)
        async with AsyncClient(viewer) as client:
            assert (await client.models()).anchor_elo == 1200.0
            events = client.events()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_revoke_after_delay, server)
                assert [event async for event in events] == []
            with pytest.raises(RefusedError, match="viewer was revoked"):
                await client.models()


async def _revoke_after_delay(server: PeerServer) -> None:
    await trio.sleep(0.2)
    await server.propose(c.RevokeMember(member="viewer", by=server.voter.node_id))


@pytest.mark.extended
async def test_connection_errors_explain_the_cause(tmp_path: Path) -> None:
    async with run_peer_server(tmp_path) as server:
        viewer = (await server.admit("viewer", "viewer")).save(tmp_path / "viewer")
        none = await capture_error(server, tmp_path / "none")
        assert "No credentials" in str(none) and "ringrift join" in str(none)
        torn = (server.issue_identity("torn")).save(tmp_path / "torn")
        (torn / "tls" / "node.pem").write_text("nonsense")
        assert "cannot be used" in str(await capture_error(server, torn))
        other = Certificates()
        strange = server.issue_identity("viewer")
        foreign = ClientIdentity(
            "viewer",
            strange.key,
            strange.chain,
            certificates.encode_certificates(other.root.certificate),
        )
        wrong = await capture_error(server, foreign.save(tmp_path / "foreign"))
        assert "Cannot verify" in str(wrong)
        old = server.issue_identity("viewer", NOW - dt.timedelta(days=40)).save(tmp_path / "old")
        assert f"ringrift join TOKEN --data {old}" in str(await capture_error(server, old))
        with reserve_closed_port() as port:
            gone = await capture_error(server, viewer, f"https://127.0.0.1:{port}")
        assert isinstance(gone, NotRunningError) and "ringrift members" in str(gone)
        assert isinstance(await capture_error(server, viewer, "https://"), AddressError)


async def test_client_certificate_is_renewed_when_due(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async with run_peer_server(tmp_path) as server:
        late, early = NOW - dt.timedelta(days=2), NOW - dt.timedelta(hours=5)
        ended = NOW - dt.timedelta(days=31)
        remotes = {
            name: Remote(server.url, (await server.admit(name, "viewer", at)).save(tmp_path / name))
            for name, at in {"late": late, "early": early, "ended": ended}.items()
        }
        before = {name: (each.tls / "node.pem").read_bytes() for name, each in remotes.items()}
        for name in ("late", "early"):
            await in_thread(renew_if_due, remotes[name], print)
        assert (remotes["early"].tls / "node.pem").read_bytes() == before["early"]
        renewed = own.read(remotes["late"].tls)
        assert renewed is not None and not renewed.is_renewal_due(NOW)
        assert renewed.subject.node == "late"
        with pytest.raises(CredentialsError, match="expired"):
            await in_thread(renew_if_due, remotes["ended"], print)
        # If renewal fails, the command continues and warns only when expiry is near.
        for days, warns in ((21, False), (28, True)):
            identity = server.issue_identity("late", NOW - dt.timedelta(days=days))
            with reserve_closed_port() as port:
                offline = Remote(
                    f"https://127.0.0.1:{port}", identity.save(tmp_path / f"old-{days}")
                )
                await in_thread(renew_if_due, offline, print)
            assert ("expires in" in capsys.readouterr().out) == warns


@pytest.mark.extended
@pytest.mark.parametrize("status", ["429 Too Many Requests", "503 Service Unavailable"])
async def test_renewal_tries_next_voter_when_one_is_busy(tmp_path: Path, status: str) -> None:
    async def respond_busy(stream: trio.SSLStream[trio.SocketStream]) -> None:
        request = b""
        while not (request.startswith(b"HEAD") or request.endswith(b"}")):
            request += await stream.receive_some()
        await stream.send_all(f"HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n".encode())

    async with run_peer_server(tmp_path) as server, trio.open_nursery() as nursery:
        identity = await server.admit("late", "viewer", NOW - dt.timedelta(days=21))
        data = identity.save(tmp_path / "late")
        NodePaths(data).seeds.write_text(f'{{"first": [["127.0.0.1", {server.port}]]}}')
        voter = server.issue_identity("busy")
        context = certificates.create_tls_context(
            server=True,
            root=server.credentials.root,
            chain=voter.chain,
            key=certificates.encode_key(voter.key),
            alpn=certificates.ALPN_HTTP,
        )
        [listener] = await nursery.start(
            partial(trio.serve_ssl_over_tcp, respond_busy, 0, context, host="127.0.0.1")
        )
        port = listener.transport_listener.socket.getsockname()[1]
        await in_thread(renew_if_due, Remote(f"https://127.0.0.1:{port}", data), print)
        nursery.cancel_scope.cancel()
    renewed = own.read(data / "tls")
    assert renewed is not None and not renewed.is_renewal_due(NOW)


@pytest.mark.extended
@pytest.mark.parametrize(("age_days", "is_urgent"), [(2, False), (21, True)])
async def test_failed_renewal_backs_off_unless_it_is_urgent(
    tmp_path: Path, age_days: int, is_urgent: bool
) -> None:
    async with run_peer_server(tmp_path) as server:
        identity = await server.admit("late", "viewer", NOW - dt.timedelta(days=age_days))
        remote = Remote(server.url, identity.save(tmp_path / "late"))
        before = (remote.tls / own.CHAIN).read_bytes()
        with reserve_closed_port() as port:
            await in_thread(renew_if_due, Remote(f"https://127.0.0.1:{port}", remote.data), print)
        await in_thread(renew_if_due, remote, print)
        assert ((remote.tls / own.CHAIN).read_bytes() != before) == is_urgent
        if not is_urgent:
            os.utime(remote.tls / ATTEMPT_FILE, (0, 0))
            await in_thread(renew_if_due, remote, print)
            assert (remote.tls / own.CHAIN).read_bytes() != before


@pytest.mark.extended
async def test_open_client_renews_and_loads_its_certificate(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("ringrift.client.session.CHECK_INTERVAL", dt.timedelta(0))
    async with run_peer_server(tmp_path) as server:
        viewer = await server.admit("viewer", "viewer", NOW - dt.timedelta(days=22))
        expired = server.issue_identity("viewer", NOW - dt.timedelta(days=40))
        remote = Remote(server.url, expired.save(tmp_path / "viewer"))
        with Client(remote) as client:
            with pytest.raises(CredentialsError, match="expired on"):
                await in_thread(client.models)
            remote.tls.rename(tmp_path / "expired")
            viewer.save(remote.data)
            await in_thread(client.models)
        assert not own.read(remote.tls).is_renewal_due(NOW)


@pytest.mark.extended
async def test_client_fails_over_only_on_request(tmp_path: Path) -> None:
    async with run_peer_server(tmp_path) as server:
        data = (await server.admit("viewer", "viewer")).save(tmp_path / "viewer")
        NodePaths(data).seeds.write_text(f'{{"first": [["127.0.0.1", {server.port}]]}}')
        with reserve_closed_port() as port:
            gone = f"https://127.0.0.1:{port}"
            assert isinstance(await capture_error(server, data, gone), NotRunningError)
            async with AsyncClient(Remote(gone, data), failover=True) as client:
                await client.models()
                assert client.address.url == server.url
