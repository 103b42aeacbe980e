"""The `fleet` commands, with a stand-in for ssh that runs the real agent on this machine."""

import json
import os
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest

from ringrift.deploy import ssh
from ringrift.deploy.agent import lease
from ringrift.deploy.host import HostError, UnreachableError
from ringrift.deploy.inventory import HostSpec
from ringrift.deploy.ssh import SshTransport
from tests.support.cli import ringrift

FAKE_SSH = """#!/bin/sh
printf '%s\\n' "$@" >> "$HOME/arguments"
while [ "$1" != -- ]; do shift; done
case $2 in
    down) echo "ssh: connect to host down: No route to host" >&2; exit 255 ;;
    hung) exec sleep 60 ;;
esac
printf 'A banner without a newline'
exec sh -c "$3"
"""
HOLDER = {"id": "1", "name": "a test"}


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "ssh").write_text(FAKE_SSH)
    (tmp_path / "ssh").chmod(0o755)
    (tmp_path / "python3").symlink_to(sys.executable)
    (tmp_path / "hosts.toml").write_text('[hosts.down]\nrole = "voter"\nenv.KEY = "secret"')
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.extended
def test_paths_and_secrets_are_sent_as_data(home: Path) -> None:
    directory = "a b; $(touch injected) 'c'"
    release = home / directory / "releases" / "one"
    release.mkdir(parents=True)
    (release / "ringrift.whl").write_bytes(b"wheel")
    host = HostSpec(name="up", address="up", install_dir=f"~/{directory}", env={"KEY": "secret"})
    with closing(SshTransport(host, HOLDER)) as transport:
        with pytest.raises(HostError) as raised:
            transport.call("read_wheel", {"release": "missing"}, 60)
        assert not isinstance(raised.value, UnreachableError)
        assert transport.call("read_wheel", {"release": "one"}, 60)["content"] == "d2hlZWw="
    arguments = (home / "arguments").read_text()
    assert arguments.count("python3 -I") == 1
    assert not any(word in arguments for word in ("secret", "injected", "HostKey", "KnownHosts"))
    assert not (home / "injected").exists()


@pytest.mark.extended
def test_lock_names_its_holder_and_lasts_only_while_it_sends_heartbeats(monkeypatch) -> None:
    source = ssh._load_agent_source().replace(b"LEASE_S = 60.0", b"LEASE_S = 1.0")
    monkeypatch.setattr(ssh, "_load_agent_source", lambda: source)
    monkeypatch.setattr(lease, "HEARTBEAT_INTERVAL_S", 0.05)
    host = HostSpec(name="up", address="up", service="user")
    other = {"id": "2", "name": "another test"}
    with closing(SshTransport(host, HOLDER)) as first, closing(SshTransport(host, other)) as second:
        assert first.call("lock", {}, 60) is None
        time.sleep(2.0)
        assert second.call("lock", {}, 60) == "a test"
        assert second.call("inspect", {}, 60)["lock_holder"] == "a test"

        with first._connection._writing:  # The connection stays open, as when a laptop sleeps.
            deadline = time.monotonic() + 30
            while second.call("lock", {}, 60) is not None:
                assert time.monotonic() < deadline
                time.sleep(0.1)
        second.call("unlock", {}, 60)

        with pytest.raises(UnreachableError):
            first.call("release_hold", {}, 60)
        with pytest.raises(HostError, match="lost its lock to another test"):
            first.call("release_hold", {}, 60)


def test_silent_host_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringrift.deploy.ssh.CONNECT_TIMEOUT_S", 0.1)
    transport = SshTransport(HostSpec(name="hung", address="hung"), HOLDER)
    with closing(transport), pytest.raises(UnreachableError, match="no response"):
        transport.call("inspect", {}, 60)


@pytest.mark.extended
@pytest.mark.parametrize(
    "command", ["status", "deploy", "restart down", "finalize", "stop", "remove down", "destroy"]
)
def test_unreachable_host_is_reported(command: str) -> None:
    result = ringrift("fleet", *command.split(), "--json")
    report = json.loads(result.stdout)
    assert (result.returncode, report["ok"]) == (1, False)
    assert "No route to host" in report["hosts"][0]["error"]
    assert "No route to host" in ringrift("fleet", *command.split()).stdout


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    [
        "deploy missing.toml",
        "deploy --source missing.whl",
        "deploy --timeout soon",
        "restart",
        "restart down --all",
        "restart unknown",
        "upgrade hosts.toml",
        "stop unknown",
        "remove unknown",
        "destroy missing.toml",
        "watch missing.toml",
        "watch --follow hosts.toml",
        "watch --pool missing.toml",
        "watch --install --uninstall",
        "watch --env-file hosts.toml",
        "upgrade missing.whl --follow",
    ],
)
def test_invalid_request_contacts_no_host(command: str, home: Path) -> None:
    assert ringrift("fleet", *command.split()).returncode == 2
    assert not (home / "arguments").exists()


def test_check_shows_the_settings_of_an_old_inventory(home: Path) -> None:
    entry = "{ssh_host: down, role: gpu_selfplay_primary, socks5_port: 1055}"
    (home / "old.yaml").write_text(f"p2p_voters: [a]\nhosts:\n  a: {entry}\n")
    output = ringrift("fleet", "deploy", "old.yaml", "--check").stdout
    assert "peers.proxy=socks5://localhost:1055" in output
    assert "worker.kinds=selfplay,evaluation" in output


def test_check_contacts_no_host_and_hides_variables(home: Path) -> None:
    result = ringrift("fleet", "deploy", "--check", "--json")
    assert json.loads(result.stdout)["hosts"][0]["name"] == "down"
    assert "secret" not in result.stdout
    assert not (home / "arguments").exists()
