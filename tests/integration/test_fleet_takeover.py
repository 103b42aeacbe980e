"""The documented upgrade of a cluster that was started manually with the previous release."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from ringrift.cluster.state.formats import NEWEST
from tests.integration.test_mixed_versions import RELEASE, RELEASE_FORMAT, RELEASE_VERSION
from tests.support.integration.fleet_checks import (
    NAMES,
    VOTERS,
    check_games_are_kept,
    list_upgraded,
    read_builds,
    read_pids,
    wait_for_new_games,
)
from tests.support.integration.hosts import wait_for
from tests.support.integration.servers import (
    INSTALL_ENV,
    NODE_ENV,
    SHARED,
    Server,
    Servers,
    open_servers,
)
from tests.support.integration.wheels import ROOT, build_wheel, export_commit, modify_wheel

HOSTS = {name: {"role": "voter" if name in VOTERS else "node"} for name in NAMES}


def run_old(server: Server, arguments: str, suffix: str = "") -> str:
    profile = "voter" if server.name in VOTERS else "laptop"
    command = f"setsid old/bin/ringrift {arguments} --profile {profile} {suffix}"
    return server.ssh(command, env=NODE_ENV).stdout.strip()


def start_old(server: Server) -> None:
    run_old(server, "node", "</dev/null >>node.log 2>&1 &")
    wait_for(f"{server.name} has a leader", lambda: (s := server.status()) and s.leader_id)


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Servers]:
    wheel = build_wheel(export_commit(RELEASE, tmp_path), tmp_path / "old")
    with open_servers(tmp_path, NAMES) as servers:
        shutil.copy(wheel, servers.shared)
        first = servers["voter1"]
        for server in servers:
            # The hosts share a mount and a Python version, so one host's uv serves them all.
            venv = f"{SHARED}/{server.name}/old"
            install = f"uv venv -q {venv} && uv pip install -q -p {venv} {SHARED}/{wheel.name}"
            first.ssh(install, env=INSTALL_ENV)
            if server is first:
                run_old(first, "init --root root.pem")
                # While the key is on a voter, every new voter becomes a signer automatically.
                shutil.move(first.home / "root.pem", servers.operator.home / "ringrift-root.pem")
            else:
                token = run_old(first, f"token create --role {HOSTS[server.name]['role']}")
                run_old(server, f"join {token}")
            start_old(server)
        wait_for("three voters", lambda: len(first.status().voters) == 3)
        run_old(first, "config set pipeline.games_per_shard=16")
        wait_for_new_games(first)
        yield servers


def test_manually_started_release_is_upgraded(servers: Servers, tmp_path: Path) -> None:
    first, worker = servers["voter1"], servers["worker"]
    wheel = build_wheel(ROOT, tmp_path / "new")
    servers.write_inventory(HOSTS, settings={})
    assert {host["service"] for host in servers.fleet("status")["hosts"].values()} == {"manual"}
    refused = servers.fleet("upgrade", wheel, "--dry-run", code=1)["hosts"]["worker"]
    assert "RINGRIFT_WORKER_SLOTS" in refused["error"]
    servers.write_inventory(HOSTS, settings={}, env=NODE_ENV)

    edit = {"ringrift/node/lifecycle/sentinel.py": ("import ", "import import ")}
    report = servers.fleet("upgrade", modify_wheel(wheel, "bad", edit), code=1)
    assert "switched back" in report["hosts"]["worker"]["changes"]
    assert read_builds(servers) == {RELEASE_VERSION}

    with check_games_are_kept(servers):
        assert sorted(list_upgraded(servers.fleet("upgrade", wheel)["log"])) == sorted(NAMES)
        wait_for_new_games(first)
    assert servers.fleet("status")["format"] == RELEASE_FORMAT

    worker.ssh("sudo .local/bin/ringrift service uninstall --yes")
    start_old(worker)
    assert worker.status().build == RELEASE_VERSION
    servers.fleet("finalize", code=1)
    assert list_upgraded(servers.fleet("upgrade", wheel)["log"]) == ["worker"]

    before = read_pids(servers)
    servers.fleet("finalize")
    assert (servers.fleet("status")["format"], read_pids(servers)) == (NEWEST, before)

    assert servers.fleet("deploy")["changed"]
    wait_for("two signers", lambda: sum(bool(node.signer) for node in first.status().nodes) == 2)
    assert not servers.fleet("deploy")["changed"]
