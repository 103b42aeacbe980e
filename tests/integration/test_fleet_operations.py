"""Bad changes, stalls, lost disks, `fleet watch` and teardown on hosts that run real sshd.

The worker has no systemd, and its `python3` is 3.10. Another node is
left out of the inventory after the deployment. The tests share one cluster and run in order.
"""

import os
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from ringrift.cluster.state.formats import NEWEST
from ringrift.wire.work_kinds import WORK_KINDS
from tests.support.integration.fleet_checks import (
    CONFIG,
    JOB_TIMEOUT_S,
    NAMES,
    VOTERS,
    check_games_are_kept,
    find_leader,
    read_builds,
    read_pids,
    wait_for_new_games,
    wait_until_ready,
)
from tests.support.integration.hosts import RINGRIFT, wait_for
from tests.support.integration.root_tree import UBUNTU_PYTHON, install_python
from tests.support.integration.servers import (
    SETTINGS,
    UID,
    VOTER,
    WORKER,
    Server,
    Servers,
    open_servers,
)
from tests.support.integration.wheels import ROOT, break_jobs, build_wheel, modify_wheel

SECRET = 'hunter2 $HOME "q" \\ `id`'
LISTED = {**dict.fromkeys(VOTERS, VOTER), "worker": {**WORKER, "env": {"API_KEY": SECRET}}}
ALL_HOSTS = {**LISTED, "outsider": {"profile": "voter"}}
QUICKLY = ("--min-uptime", "2s")
RESTART_TIMEOUT_S = 420.0

# A node can stop between `Server.is_listening` and the connection.
pytestmark = pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    logs = tmp_path_factory.mktemp("consoles")
    with open_servers(logs, list(ALL_HOSTS), containers=["worker"]) as servers:
        servers["worker"].replace_python(install_python(UBUNTU_PYTHON))
        yield servers


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(ROOT, tmp_path_factory.mktemp("wheels"))


def list_restarted(servers: Servers, before: dict[str, int | None]) -> list[str]:
    return [name for name, pid in read_pids(servers).items() if pid != before[name]]


def read_audit_log(server: Server) -> str:
    return server.ssh(".local/bin/ringrift audit --limit 1000").stdout


def list_problems(servers: Servers) -> set[str]:
    return {problem.kind for problem in servers["outsider"].status().problems}


def test_host_without_systemd_is_deployed_and_a_model_is_promoted(
    servers: Servers, wheel: Path
) -> None:
    servers.write_inventory(ALL_HOSTS)
    servers.fleet("deploy", "--source", wheel)
    servers.write_inventory(LISTED)

    status, worker = servers.fleet("status"), servers["worker"]
    assert [status["hosts"][name]["supervisor"] for name in NAMES] == [*["systemd"] * 3, "sentinel"]
    assert [member["name"] for member in status["unlisted"]] == ["outsider"]
    environment = worker.ssh(f"cat /proc/{worker.status().pid}/environ").stdout
    assert f"API_KEY={SECRET}" in environment.split("\0")
    first = servers["voter1"]
    wait_for("a champion", lambda: first.state().configs.rows[CONFIG].champion, JOB_TIMEOUT_S)
    wait_for_new_games(first)
    # An upgrade must notice broken jobs even if the cluster has no work for it.
    first.ssh(f".local/bin/ringrift pause {CONFIG}")
    assert not servers.fleet("deploy")["changed"]


def test_system_python_may_be_older_than_ringrift_supports(servers: Servers) -> None:
    assert "Python 3.10" in servers["worker"].ssh("python3 --version").stdout
    assert servers["worker"].status().readiness == "ready"


@pytest.mark.parametrize("kind", WORK_KINDS)
def test_release_whose_jobs_crash_restarts_no_node(servers, wheel: Path, kind: str) -> None:
    pids, builds = read_pids(servers), read_builds(servers)
    broken = modify_wheel(wheel, f"bad{kind}", break_jobs(kind))
    worker = servers.fleet("upgrade", broken, *QUICKLY, code=1)["hosts"]["worker"]

    assert f"broken {kind}" in worker["error"]
    assert (list_restarted(servers, pids), read_builds(servers)) == ([], builds)


def test_bad_setting_is_undone_however_often_it_is_deployed(servers: Servers) -> None:
    pids = read_pids(servers)
    hosts = {**LISTED, "worker": WORKER}
    servers.write_inventory(hosts, settings={**SETTINGS, "peers": {"listen": "10.77.0.99"}})
    preview = servers.fleet("deploy", "--dry-run")
    expected = ["remove API_KEY", "add RINGRIFT_PEERS_LISTEN", "restart"]
    assert preview["hosts"]["worker"]["pending"] == expected
    assert "hunter2" not in str(preview)
    for _ in range(2):
        assert "switched back" in servers.fleet("deploy", code=1)["hosts"]["worker"]["changes"]
    assert list_restarted(servers, pids) == ["worker"]

    servers.write_inventory(LISTED)
    assert not servers.fleet("deploy")["changed"]
    for server in servers:
        server.power_off()
        server.power_on()
    servers["worker"].wait_for_ssh()
    servers["worker"].ssh("setsid .local/opt/ringrift/start </dev/null >/dev/null 2>&1 &")
    wait_until_ready(*servers)


def test_stalled_voters_are_never_restarted_together(servers: Servers, wheel: Path) -> None:
    edit = (f"\nNEWEST = {NEWEST}", f"\nNEWEST = {NEWEST + 1}")
    newer = modify_wheel(wheel, "newer", {"ringrift/cluster/state/formats.py": edit})
    pauses_s, steps = [8, 60], []
    with servers.spawn(RINGRIFT, "fleet", "upgrade", newer, *QUICKLY) as process:
        for line in process.stderr:
            print(line, end="")
            if ": upgrading" in line or ": upgraded to" in line:
                steps.append(line.partition(":")[0])
            if ": upgraded to" in line and pauses_s:
                for name in VOTERS:
                    servers[name].signal_node(signal.SIGSTOP)
                time.sleep(pauses_s.pop(0))
                for name in VOTERS:
                    servers[name].signal_node(signal.SIGCONT)

    assert process.returncode == 0
    assert steps[::2] == steps[1::2] and sorted(steps[::2]) == sorted(NAMES)
    assert servers.fleet("status")["fault_tolerance"] == 1


def test_finalize_changes_nothing_while_an_unlisted_worker_is_outdated(servers: Servers) -> None:
    report = servers.fleet("finalize", code=1)
    assert "outsider" in report["error"] and not report["changed"]
    assert all(host["format_held"] for host in servers.fleet("status")["hosts"].values())


def test_wiped_voter_is_replaced_and_another_voter_may_then_fail(servers: Servers) -> None:
    wiped, former = servers["voter1"], servers["voter1"].status().node_id
    unit = "/etc/systemd/system/ringrift.service"
    wiped.ssh(f"sudo systemctl disable --now ringrift; sudo rm -r {unit} .local")
    wiped.ssh("sudo systemctl daemon-reload")
    wait_for("a new leader", lambda: wiped.name != find_leader(servers))
    assert servers.fleet("status", code=1)["replaced"][0]["id"] == former
    servers.fleet("deploy")

    status = servers.fleet("status")
    assert ([member["id"] for member in status["revoked"]], status["fault_tolerance"]) == (
        [former],
        1,
    )
    servers["voter2"].power_off()
    wait_for(
        "a write", lambda: not wiped.ssh(".local/bin/ringrift token create", check=False).returncode
    )
    servers["voter2"].power_on()
    wait_until_ready(*servers)


def test_watch_service_restarts_a_dead_and_a_hung_host_and_is_missed(servers: Servers) -> None:
    worker, watcher = servers["worker"], servers["outsider"]
    files = {
        "key": ".ssh/id_ed25519",
        "known_hosts": ".ssh/known_hosts",
        "hosts.toml": "hosts.toml",
    }
    for source, destination in files.items():
        os.chown(shutil.copy(servers.operator.home / source, watcher.home / destination), UID, UID)
    unit = watcher.ssh(".local/bin/ringrift fleet watch --install").stdout.partition(":")[0]

    for number, cause in ((signal.SIGKILL, "was not running"), (signal.SIGSTOP, "did not respond")):
        before = worker.status().pid
        worker.signal_node(number)
        line = f"worker: restarted (its node {cause})"
        wait_for(line, lambda line=line: line in read_audit_log(watcher), RESTART_TIMEOUT_S)
        assert worker.status().pid != before
    wait_for("a health problem", lambda: "watch_restarted" in list_problems(servers))

    watcher.ssh(f"systemctl --user stop {unit}")
    wait_for("the watcher's absence", lambda: "watch_absent" in list_problems(servers))
    assert unit in watcher.ssh(".local/bin/ringrift fleet watch --uninstall").stdout
    wait_for("its retirement", lambda: "watch_absent" not in list_problems(servers))
    watcher.ssh(f"! systemctl --user cat {unit}")


def test_stopped_cluster_starts_again_undrained(servers: Servers) -> None:
    servers.write_inventory(ALL_HOSTS)
    servers.fleet("stop", "voter1", "voter2", code=1)
    servers.fleet("stop")
    assert {host["service"] for host in servers.fleet("status", code=1)["hosts"].values()} == {
        "stopped"
    }
    servers.fleet("restart", "--all")
    assert {node.mode for node in servers["voter3"].status().nodes} == {"active"}


def test_removal_keeps_the_games_and_the_quorum(servers: Servers) -> None:
    assert servers.run(RINGRIFT, "fleet", "remove", "worker").returncode == 2
    leader = find_leader(servers)
    with check_games_are_kept(servers):
        servers.fleet("remove", "worker", "--yes")
    servers.fleet("remove", leader, "--yes")
    survivor = servers[min(set(VOTERS) - {leader})]
    wait_until_ready(survivor)
    assert (len(survivor.status().voters), len(survivor.status().nodes)) == (2, 3)


def test_destroy_leaves_no_process_unit_key_or_credential(servers: Servers) -> None:
    servers.fleet("destroy", "--yes", code=1)  # There is no backup.
    servers.fleet("destroy", "--yes", "--force")
    for server in servers:
        processes = server.ssh("cat /proc/[0-9]*/cmdline; true").stdout
        assert "ringrift" not in processes.replace(str(server.host.home), "")
        left = server.ssh("find .local /etc/systemd -path '*ringrift*' ! -type d").stdout
        assert left == ""
    assert not list(servers.operator.home.glob(".config/ringrift/*.pem"))
