"""A loopback connection is the account's own only if no forwarder or other account holds it."""

import os
import socket
import subprocess
import sys
from contextlib import contextmanager
from unittest.mock import AsyncMock

import pytest

from ringrift.node.net import local_peer
from ringrift.node.net.owner_only import OwnerOnly

CLIENT = """
import socket, sys
held = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
sys.stdin.read()
"""
LOOKUPS = [local_peer.is_own_connection, local_peer.search_processes]


@contextmanager
def connect_from(executable):
    with socket.create_server(("127.0.0.1", 0)) as server:
        command = [executable, "-IS", "-c", CLIENT, str(server.getsockname()[1])]
        with subprocess.Popen(command, stdin=subprocess.PIPE):
            connection, client = server.accept()
            with connection:
                yield client, server.getsockname()


@pytest.mark.extended
@pytest.mark.parametrize("is_own", LOOKUPS)
def test_only_this_accounts_open_connection_is_its_own(is_own, monkeypatch) -> None:
    with connect_from(sys.executable) as (client, server):
        assert is_own(client, server)
        assert is_own(("::ffff:127.0.0.1", client[1]), ("::ffff:127.0.0.1", server[1]))
        with monkeypatch.context() as patch:
            patch.setattr(os, "geteuid", lambda uid=os.geteuid() + 1: uid)  # noqa: B008
            assert not is_own(client, server)
    assert not is_own(client, server)


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere a link does not rename a process")
@pytest.mark.parametrize("is_own", LOOKUPS)
def test_connection_that_tailscale_forwards_is_not_its_own(is_own, tmp_path) -> None:
    (tmp_path / "tailscaled").symlink_to(os.path.realpath(sys.executable))
    with connect_from(tmp_path / "tailscaled") as (client, server):
        assert not is_own(client, server)


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere a link does not rename a process")
@pytest.mark.parametrize(("name", "is_served"), [("curl", True), ("tailscaled", False)])
async def test_port_checks_the_process_at_the_clients_end(name, is_served, tmp_path) -> None:
    (tmp_path / name).symlink_to(os.path.realpath(sys.executable))
    own, other = AsyncMock(), AsyncMock()
    with connect_from(tmp_path / name) as (client, server):
        scope = {"type": "http", "path": "/audit", "client": client, "server": server}
        await OwnerOnly(own, other)(scope, None, None)
    assert (own.called, other.called) == (is_served, not is_served)


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
@pytest.mark.parametrize(
    ("names", "expected"), [(["sshd"], True), (["bash"], False), (["sshd", "tailscaled"], False)]
)
def test_hidden_holder_must_be_an_ssh_tunnel(names, expected, monkeypatch) -> None:
    def hide(pid: int, link: str) -> bool:
        raise PermissionError

    monkeypatch.setattr(local_peer.psutil, "pids", lambda: list(range(len(names))))
    monkeypatch.setattr(local_peer, "_has_descriptor", hide)
    monkeypatch.setattr(local_peer, "_read_own_name", names.__getitem__)
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
    ):
        assert local_peer.is_own_connection(client.getsockname(), server.getsockname()) == expected
