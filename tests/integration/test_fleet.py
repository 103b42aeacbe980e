"""Deploy and upgrade four hosts that run real sshd and systemd.

The tests share one cluster and run in order, because deploying it takes most of the time.
"""

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from ringrift.cluster.state.formats import NEWEST
from tests.support.integration.fleet_checks import (
    JOB_TIMEOUT_S,
    NAMES,
    VOTERS,
    check_games_are_kept,
    find_leader,
    list_upgraded,
    measure_write_pauses,
    read_builds,
    read_pids,
    wait_for_new_games,
    wait_until_ready,
)
from tests.support.integration.hosts import RINGRIFT, wait_for
from tests.support.integration.servers import VOTER, Servers, open_servers
from tests.support.integration.wheels import ROOT, build_wheel, modify_wheel

AWKWARD_TEXT = "a\\b $HOME \"q\" `id` %h 'y'"
PIPELINE = {"games_per_shard": 16, "min_new_samples": 256, "evaluation_simulations": 8}
HOSTS = {
    "voter1": VOTER,
    "voter2": {**VOTER, "install_dir": "~/opt/a b's %h $HOME"},
    "voter3": VOTER,
    "worker": {
        "profile": "laptop",
        "service": "user",
        "data": '~/data %h $HOME "x"',
        "settings": {"worker": {"slots": 1}},
        "env": {"AWKWARD": AWKWARD_TEXT},
    },
}
SYNTAX_ERROR = ("import ", "import import ")
QUICKLY = ("--min-uptime", "2s")

# A node can stop between `Server.is_listening` and the connection.
pytestmark = pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with open_servers(tmp_path_factory.mktemp("consoles"), NAMES) as servers:
        servers.write_inventory(HOSTS)
        yield servers


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(ROOT, tmp_path_factory.mktemp("wheels"))


def outcomes(report: dict) -> dict[str, str]:
    return {name: host["outcome"] for name, host in report["hosts"].items()}


def is_switching(servers: Servers) -> bool:
    patterns = ("*/.local/opt/ringrift/trial.json", "*/opt/*/trial.json")
    return any(any(servers.shared.glob(pattern)) for pattern in patterns)


def test_dry_run_changes_nothing_and_host_keys_are_checked(servers: Servers, wheel: Path) -> None:
    known = servers.known_hosts.read_text()
    servers.known_hosts.write_text(known.replace(f"{servers['worker'].address} ", "other "))
    report = servers.fleet("deploy", "--dry-run", "--source", wheel, code=1)
    servers.known_hosts.write_text(known)

    assert outcomes(report) == {**dict.fromkeys(VOTERS, "pending"), "worker": "unreachable"}
    assert "Host key verification failed" in report["hosts"]["worker"]["error"]
    assert not any((server.home / ".local").exists() for server in servers)


def test_one_command_produces_a_training_cluster(servers: Servers, wheel: Path) -> None:
    report = servers.fleet("deploy", "hosts.toml", "--source", wheel)

    assert outcomes(report) == dict.fromkeys(NAMES, "changed")
    first, worker = servers["voter1"], servers["worker"]
    status = first.status()
    assert (len(status.voters), len(status.nodes)) == (3, 4)
    assert sum(bool(node.signer) for node in status.nodes) == 2
    (root_key,) = servers.operator.home.glob(".config/ringrift/*.pem")
    assert root_key.stat().st_mode & 0o777 == 0o600
    assert not list(first.home.glob(".local/opt/ringrift/root-key*"))
    environment = worker.ssh(f"cat /proc/{worker.status().pid}/environ").stdout
    assert f"AWKWARD={AWKWARD_TEXT}" in environment.split("\0")
    settings = " ".join(f"pipeline.{name}={value}" for name, value in PIPELINE.items())
    first.ssh(f".local/bin/ringrift config set {settings}")
    wait_for("a trained model", lambda: first.state().models.rows, JOB_TIMEOUT_S)


def test_second_run_changes_nothing(servers: Servers) -> None:
    before = read_pids(servers)
    assert outcomes(servers.fleet("deploy")) == dict.fromkeys(NAMES, "unchanged")
    assert read_pids(servers) == before


def test_rebooted_hosts_return(servers: Servers) -> None:
    servers["voter1"].reboot()
    servers["worker"].power_off()
    servers["worker"].power_on()
    # No SSH session is opened, so the user service must start without a login.
    wait_until_ready(servers["voter1"], servers["worker"])
    assert servers.fleet("status")["ok"]


def test_changed_setting_restarts_only_its_host(servers: Servers) -> None:
    before = read_pids(servers)
    servers.write_inventory({**HOSTS, "voter3": {**VOTER, "settings": {"node": {"provider": "x"}}}})
    assert outcomes(servers.fleet("deploy")) == dict.fromkeys(NAMES, "unchanged") | {
        "voter3": "changed"
    }
    assert [name for name, pid in read_pids(servers).items() if pid != before[name]] == ["voter3"]


def test_status_and_restart_work_when_a_node_does_not_respond(servers: Servers) -> None:
    voter = servers["voter2"]
    voter.ssh("sudo systemctl stop ringrift")
    host = servers.fleet("status", code=1)["hosts"]["voter2"]
    assert (host["service"], host["readiness"]) == ("stopped", "not_running")
    assert outcomes(servers.fleet("restart", "voter2"))["voter2"] == "changed"
    assert voter.status().readiness == "ready"


@pytest.mark.parametrize(
    ("module", "switches"), [("node/node.py", False), ("node/lifecycle/sentinel.py", True)]
)
def test_syntax_error_stops_at_the_canary(
    servers: Servers, wheel: Path, module: str, switches: bool
) -> None:
    """The self-test finds the first error. The second appears only when the service starts."""
    pids, builds = read_pids(servers), read_builds(servers)
    broken = modify_wheel(wheel, f"bad{switches:d}", {f"ringrift/{module}": SYNTAX_ERROR})
    report = servers.fleet("upgrade", broken, code=1)

    voters = dict.fromkeys(VOTERS, "pending" if switches else "failed")
    assert outcomes(report) == {**voters, "worker": "failed"}
    assert "SyntaxError" in report["hosts"]["worker"]["error"]
    assert ("switched back" in report["hosts"]["worker"]["changes"]) == switches
    restarted = [name for name, pid in read_pids(servers).items() if pid != pids[name]]
    assert restarted == (["worker"] if switches else [])
    assert read_builds(servers) == builds
    hosts = servers.fleet("status")["hosts"].values()
    assert not any(host["format_held"] or host["unconfirmed_release"] for host in hosts)


def test_upgrade_under_load_keeps_games_and_writes(
    record_property, servers: Servers, wheel: Path
) -> None:
    edit = (f"\nNEWEST = {NEWEST}", f"\nNEWEST = {NEWEST + 1}")
    newer = modify_wheel(wheel, "newer", {"ringrift/cluster/state/formats.py": edit})
    leader = find_leader(servers)
    with check_games_are_kept(servers):
        with measure_write_pauses(servers) as pauses:
            order = list_upgraded(servers.fleet("upgrade", newer)["log"])
        wait_for_new_games(servers["voter1"])

    assert (order[0], order[-1], len(order)) == ("worker", leader, 4)
    record_property("upgrade_pause_s", max(pauses))
    assert {build.partition("+")[2] for build in read_builds(servers)} == {"newer"}
    assert servers.fleet("status")["format"] == NEWEST
    assert not servers.fleet("upgrade", newer)["changed"]


def test_no_other_voter_restarts_while_one_is_down(servers: Servers) -> None:
    previous = servers.fleet("status")["hosts"]["worker"]["previous_release"]
    down = min(set(VOTERS) - {find_leader(servers)})
    servers[down].power_off()
    before = read_pids(servers)
    report = servers.fleet("upgrade", previous, *QUICKLY, code=1)

    expected = {**dict.fromkeys(VOTERS, "pending"), down: "unreachable", "worker": "changed"}
    assert outcomes(report) == expected
    assert [name for name, pid in read_pids(servers).items() if pid != before[name]] == ["worker"]
    servers.fleet("finalize", code=1)
    servers[down].power_on()
    wait_until_ready(servers[down])
    assert servers.fleet("status", code=1)["other_releases"] == {previous: ["worker"]}


def test_interrupted_downgrade_resumes(servers: Servers) -> None:
    previous = servers.fleet("status", code=1)["hosts"]["worker"]["release"]
    with servers.spawn(RINGRIFT, "fleet", "upgrade", previous) as process:
        wait_for("a switch", lambda: is_switching(servers))
        os.killpg(process.pid, signal.SIGKILL)

    assert sorted(list_upgraded(servers.fleet("upgrade", previous, *QUICKLY)["log"])) == [*VOTERS]
    assert {host["release"] for host in servers.fleet("status")["hosts"].values()} == {previous}


def test_branch_is_followed_and_finalize_prevents_a_downgrade(
    servers: Servers, wheel: Path, tmp_path: Path
) -> None:
    def git(*arguments: str | Path) -> None:
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.invalid"]
        subprocess.run(["git", *identity, *arguments], cwd=tmp_path, check=True)

    git("clone", "--quiet", ROOT, ".")
    git("checkout", "--quiet", "-b", "fleet")
    formats = tmp_path / "ringrift/cluster/state/formats.py"
    formats.write_text(formats.read_text().replace(f"NEWEST = {NEWEST}", f"NEWEST = {NEWEST + 1}"))
    git("commit", "--quiet", "--all", "--message", "Add a state format")
    servers.operator.env["PIP_NO_BUILD_ISOLATION"] = "0"  # pip inverts this variable
    options = ("--follow", "--interval", "1s", *QUICKLY)
    url = f"git+file://{tmp_path}@fleet"
    with servers.spawn(RINGRIFT, "fleet", "upgrade", url, *options) as process:
        for line in process.stderr:
            print(line, end="")
            if "fleet finalize" in line or "Retrying" in line or "Waiting for a new" in line:
                process.terminate()
    assert {server.status().supported_format for server in servers} == {NEWEST + 1}
    assert servers.fleet("status")["format"] == NEWEST

    before = read_pids(servers)
    servers.fleet("finalize")
    assert servers.fleet("status")["format"] == NEWEST + 1
    assert not servers.fleet("upgrade", wheel, code=2)["changed"]
    assert read_pids(servers) == before
