"""`ringrift service` on a host with a real systemd."""

import json
import shlex
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from ringrift.ops.node_processes import find_node_processes
from tests.support.integration.hosts import wait_for
from tests.support.integration.root_tree import PYTHON
from tests.support.integration.servers import INSTALL_ENV, SHARED, USER, Server, open_servers
from tests.support.integration.wheels import ROOT, build_wheel

HOME = f"{SHARED}/host"
RINGRIFT = f"{HOME}/venv/bin/ringrift"
AWKWARD = "a b\"c'%h$HOME\\*"
ENVIRONMENT = "RINGRIFT_DISCOVERY_MDNS=false\nRINGRIFT_DISCOVERY_TAILSCALE=false\n"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with open_servers(tmp_path_factory.mktemp("logs"), ["host"]) as servers:
        wheel = build_wheel(ROOT, servers.shared)
        variables = " ".join(f"{name}={value}" for name, value in INSTALL_ENV.items())
        servers["host"].ssh(
            f"export {variables} && python{PYTHON} -m venv venv && venv/bin/pip install uv && "
            f"venv/bin/uv pip install --python venv/bin/python {SHARED}/{wheel.name}"
        )
        yield servers["host"]


def run_json(server: Server, *command: str) -> Any:
    result = server.ssh(shlex.join([*command, "--json"]), check=False)
    assert result.stdout, result.stderr
    return json.loads(result.stdout)


def check_reboot(server: Server, data: str) -> dict[str, str]:
    (result,) = run_json(server, RINGRIFT, "doctor", "reboot", "--data", data)
    return result


def test_system_service_survives_a_hang_and_a_reboot(server: Server) -> None:
    name = f"{AWKWARD}\nx"
    data, outside = f"{HOME}/{name}", server.home / name
    (server.home / f"{AWKWARD}.env").write_text(ENVIRONMENT)
    (server.home / f"{name}.link").symlink_to("venv")
    server.ssh(shlex.join([RINGRIFT, "init", "--profile", "voter", "--data", data]))
    assert check_reboot(server, data)["state"] == "warning"

    install = ["sudo", RINGRIFT, "service", "install", "--data", data]
    install += ["--executable", f"{data}.link/bin/ringrift", "--env-file", f"{HOME}/{AWKWARD}.env"]
    first, second = run_json(server, *install), run_json(server, *install)
    assert first["changed"] and first["service"]["state"] == "active"
    assert not second["changed"] and second["service"]["pid"] == first["service"]["pid"]
    verified = server.ssh("systemd-analyze verify ringrift.service")
    assert verified.stdout + verified.stderr == ""
    (sentinel,), (node,) = find_node_processes(outside)
    assert node.environ()["USER"] == USER and node.environ()["RINGRIFT_DISCOVERY_MDNS"] == "false"
    assert "NOTIFY_SOCKET" not in node.environ()
    assert check_reboot(server, data)["state"] == "ok"

    def is_active() -> bool:
        return server.ssh("systemctl is-active ringrift", check=False).returncode == 0

    sentinel.send_signal(signal.SIGSTOP)
    wait_for("the watchdog ends the sentinel", lambda: not sentinel.is_running())
    wait_for("systemd restarts the service", is_active)
    assert not node.is_running()

    server.reboot()
    wait_for("the service starts at boot", is_active)

    # A second node becomes active while it waits to join, and only then.
    token = server.ssh(shlex.join([RINGRIFT, "token", "create", "--data", data])).stdout
    (server.home / "token").write_text(token)
    assert run_json(server, "sudo", RINGRIFT, "service", "uninstall")["changed"]
    assert not any(find_node_processes(outside)) and (outside / "identity.json").exists()
    join = ["sudo", RINGRIFT, "service", "install", "--join-file", "token", "--profile", "voter"]
    waiting = run_json(server, *join)["service"]
    assert (waiting["state"], waiting["detail"]) == ("active", "Waiting to join the cluster")
    assert waiting["data"] == f"{HOME}/.local/share/ringrift/voter"
    assert run_json(server, "sudo", RINGRIFT, "service", "uninstall")["changed"]


def test_user_service_reports_missing_lingering_and_a_lost_disk(server: Server) -> None:
    data = f"{HOME}/user"
    (server.home / "user.env").write_text(ENVIRONMENT)
    server.ssh(f"{RINGRIFT} init --profile voter --data {data} --root user.pem")
    install = [RINGRIFT, "service", "install", "--data", data, "--env-file", "user.env"]
    status = run_json(server, *install)["service"]
    assert (status["scope"], status["running"], status["survives_reboot"]) == ("user", True, True)

    server.ssh(f"sudo rm /var/lib/systemd/linger/{USER}")
    finding = check_reboot(server, data)
    assert finding["state"] == "warning"
    server.ssh(finding["fix"])
    assert check_reboot(server, data)["state"] == "ok"

    server.ssh(f"{RINGRIFT} stop --data {data} && echo damaged > {data}/identity.json")
    assert server.ssh("systemctl --user start ringrift", check=False).returncode != 0
    status = run_json(server, RINGRIFT, "service", "status")
    assert status["state"] == "failed" and status["detail"].endswith("status 2")
    assert run_json(server, RINGRIFT, "service", "uninstall")["changed"]


def test_move_server_runs_as_a_service(server: Server) -> None:
    install = ["sudo", RINGRIFT, "service", "install", "--json"]
    install += ["--", "serve", "hex8_2p:builtin", "--port", "8001", "--workers", "1"]
    assert json.loads(server.ssh(shlex.join(install)).stdout)["service"]["state"] == "active"
    verified = server.ssh("systemd-analyze verify ringrift-serve.service")
    assert verified.stdout + verified.stderr == ""
    probe = "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8001/health')"

    def is_healthy() -> bool:
        return server.ssh(shlex.join(["python3", "-c", probe]), check=False).returncode == 0

    wait_for("the move server is healthy", is_healthy, timeout_s=600)
    uninstall = ["sudo", RINGRIFT, "service", "uninstall", "--name", "ringrift-serve"]
    assert run_json(server, *uninstall)["changed"] and not is_healthy()
