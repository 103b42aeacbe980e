"""The README's cluster commands, as printed, on hosts with empty homes and default settings."""

import json
import re
import shlex
import subprocess
from contextlib import suppress

import psutil
import pytest

from ringrift.engine.config import CONFIGS
from ringrift.node.api.references import read_builtin_model
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.manual import read_readme_commands
from tests.support.tui.terminal import run_in_terminal

README = read_readme_commands()
NAMES = ("alpha", "beta", "gamma")
GAMES_TIMEOUT_S = 900.0


def add_server(network: Network, name: str) -> Host:
    host = network.add_host(name)
    host.env = {key: it for key, it in host.env.items() if not key.startswith("RINGRIFT_")}
    host.env["PATH"] = f"{host.home}/bin:{RINGRIFT.parent}:{host.env['PATH']}"
    host.enter += ("unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', name)
    return host


def open_terminal(host: Host, command: list[str]):
    env = [f"{key}={value}" for key, value in host.env.items()]
    env += ["TERM=xterm-256color", "LANG=C.UTF-8"]
    return run_in_terminal([*host.enter, "env", "-i", "-C", host.home, *env, *command], 120, 40)


def read_status(host: Host) -> dict:
    # Polling with `ringrift status` would take a core from the jobs.
    return json.loads(host.run("curl", "--silent", "--fail", "http://127.0.0.1:8770/status"))


def wait_for_status(host: Host, description: str, check) -> None:
    def is_met():
        with suppress(AssertionError):  # The node is restarting.
            return check(read_status(host))

    wait_for(f"{host.name}: {description}", is_met, GAMES_TIMEOUT_S)


def count_games(status: dict) -> int:
    return sum(config["games"] for config in status["configs"])


def get_own_node(status: dict) -> dict:
    return next(node for node in status["nodes"] if node["id"] == status["node_id"])


def join(host: Host, admit) -> str:
    """Run `ringrift join`, pass its code to `admit`, and return the output."""
    with open_terminal(host, README["join"]) as terminal:
        admit(terminal.wait_for(r"(?s)Code: (\S+).*\[y/N\]")[1])
        terminal.type("y\n")
        assert terminal.wait_for_exit() == 0, terminal.text
        print(terminal.text.rstrip())
        return terminal.text.replace("\n", "")


def admit_in_dashboard(host: Host, key: str):
    def admit(code: str) -> None:
        with open_terminal(host, README["tui"]) as dashboard:
            dashboard.wait_for(f"{code} .* asks to join")
            dashboard.type(key)
            dashboard.wait_for("Admit ")
            dashboard.type("y")
            dashboard.wait_for(f"{code} .* is approved")

    return admit


def open_circuit_breaker(host: Host) -> str:
    """Kill the node's jobs until one of its circuit breakers opens, and return its name."""

    def kill_jobs() -> str | None:
        circuits = read_status(host)["circuits"]
        for circuit in circuits:
            if circuit["state"] == "open" and "selfplay" in circuit["name"]:
                return circuit["name"]
        for record in host.home.glob(".local/share/ringrift/*/work/*/child.json"):
            with suppress(OSError, ValueError, psutil.Error):
                if (pid := json.loads(record.read_text())["pid"]) in host.list_processes():
                    psutil.Process(pid).kill()
        return None

    return wait_for(f"{host.name} opens a circuit breaker", kill_jobs, GAMES_TIMEOUT_S)


def operate(host: Host) -> None:
    """Reset, elect, drain, undrain and restart in this host's dashboard, and check each effect."""

    def run(command: str, check) -> None:
        dashboard.type(f":{command}\r")
        dashboard.wait_for(r"cancel \(n\)")
        dashboard.type("y")

        def is_done(status: dict) -> bool:
            dashboard.read_pending()
            return check(status)

        wait_for_status(host, command, is_done)

    wait_for_status(host, "three voters", lambda it: it["voters_alive"] == 3 and it["leader_id"])
    name = open_circuit_breaker(host)
    with open_terminal(host, README["tui"]) as dashboard:
        dashboard.wait_for("3/3 nodes")
        run(
            f"reset {host.name}",
            lambda it: all(c["state"] == "closed" for c in it["circuits"] if c["name"] == name),
        )
        before = read_status(host)
        run("elect", lambda it: it["leader_id"] not in (None, before["leader_id"]))
        run(f"drain {host.name}", lambda it: get_own_node(it)["mode"] == "drained")
        # The next host's drain needs an active node that keeps the files.
        run(f"undrain {host.name}", lambda it: get_own_node(it)["mode"] == "active")
        run(f"restart {host.name}", lambda it: it["pid"] != before["pid"] and it["leader_id"])


def test_three_servers_form_and_operate_a_cluster(network):
    first, second, third = hosts = [add_server(network, name) for name in NAMES]
    doctor = subprocess.run(
        [*first.enter, *README["doctor"]], env=first.env, capture_output=True, text=True
    )
    assert doctor.returncode == 0, doctor.stdout
    assert "✓ kernel-cache" in doctor.stdout

    for host in hosts:
        host.start(*README["node"])
    with open_terminal(third, README["tui"]) as dashboard:  # The node is still starting.
        dashboard.wait_for("1/1 nodes")
    for host in (first, second):
        wait_for_status(host, "standalone games", count_games)
        assert "`ringrift init`" in host.log.read_text()
        listeners = [line.split()[4] for line in host.run("ss", "-Hltun").splitlines()]
        assert all(address.startswith("127.0.0.1:") for address in listeners)

    alone = read_status(first)
    print(first.run(*README["init"]))
    assert read_status(first)["cluster"] == alone["cluster"]
    assert count_games(read_status(first)) >= count_games(alone)

    output = join(second, admit_in_dashboard(first, "W"))
    wait_for_status(second, "two voters", lambda it: it["voters_alive"] == 2)
    join(third, admit_in_dashboard(second, "W"))
    wait_for_status(third, "three voters", lambda it: it["voters_alive"] == 3)
    join(add_server(network, "delta"), admit_in_dashboard(third, "w"))
    third.run("ringrift", "operator", "revoke", "delta")
    print(second.run(*shlex.split(re.search(r"ringrift import \S+ --data \S+", output)[0])))

    for host in hosts:
        assert host.process.poll() is None
        assert [path.name for path in (host.home / ".local/share/ringrift").iterdir()] == ["h100"]
        own_games = ("ringrift", "games", "drop", "--dry-run", "--node", host.name)
        wait_for_status(first, f"games of {host.name}", lambda _, it=own_games: first.run(*it))
    for host in hosts:
        operate(host)


def test_trial_run_grows_into_a_complete_cluster(network):
    first, *others = hosts = [add_server(network, name) for name in NAMES]
    for host in hosts:
        host.env["RINGRIFT_WORKER_SLOTS"] = "1"  # The hosts share this machine's cores.
        host.start("ringrift", README["up"][1])
        wait_for_status(host, "a configuration", lambda it: it["configs"])
        if host is first:
            wait_for_status(host, "a weak champion", lambda it: it["configs"][0]["champion"])
        host.terminate()
    node = [*README["node"][:-1], "cpu"]  # as the README says for a server without a GPU
    first.start(*node)
    assert "all 12 game configurations" in first.run(*README["init"])
    for host in others:
        host.start(*node)
        join(host, admit_in_dashboard(first, "W"))

    def starts_from_builtin(status: dict) -> bool:
        models = json.loads(first.run("curl", "--silent", "http://127.0.0.1:8770/models"))["models"]
        # Every later champion has beaten its predecessor.
        champions = {model["sha256"] for model in models if model["promoted_s"]}
        return all(read_builtin_model(config.name).sha256 in champions for config in CONFIGS)

    def is_complete(status: dict) -> bool:
        signers = sum(bool(node["signer"]) for node in status["nodes"])
        return signers == status["voters_alive"] == 3 and len(status["configs"]) == len(CONFIGS)

    wait_for_status(first, "the built-in models are champions", starts_from_builtin)
    for host in hosts:
        wait_for_status(host, "three signers and twelve configurations", is_complete)
        wait_for_status(host, "no warning", lambda it: it["problems"] == [])


def test_worker_keeps_the_public_address_of_a_voter_behind_nat(network):
    cloud, voter, worker, rails = (add_server(network, it) for it in ("cloud", *NAMES))
    voter.run("ip", "link", "delete", "eth0")
    for number in range(9):
        voter.connect(rails, f"ib{number}", f"10.20.{number}.11/24", f"10.20.{number}.12/24")
    voter.connect(cloud, "inside", "10.19.0.5/24", "10.19.0.1/24")
    voter.run("ip", "route", "add", "default", "via", "10.19.0.1")
    cloud.run("sysctl", "-qw", "net.ipv4.ip_forward=1")
    rule = f"type nat hook prerouting priority -100; ip daddr {cloud.address} dnat to 10.19.0.5;"
    cloud.run("nft", "-f", "-", stdin=f"table ip nat {{ chain public {{ {rule} }}; }}")

    voter.env["RINGRIFT_PIPELINE_CONFIGS"] = "hex8_2p"
    worker.env["RINGRIFT_WORKER_SLOTS"] = "1"
    voter.start("ringrift", "node", "--profile", "voter")
    voter.run(*README["init"])
    assert "10.19.0.5:8775" in read_status(voter)["members"][0]["addresses"]
    token = voter.run("ringrift", "token", "create")
    worker.run("ringrift", "join", token, "--at", cloud.address, "--profile", "cpu")
    assert "connected to 1 of 1" in worker.run("ringrift", "doctor", "voters")
    worker.start("ringrift", "node")
    wait_for_status(voter, "games", count_games)

    for host in (worker, voter):
        host.terminate()
    for host in (voter, worker):
        host.start("ringrift", "node")
    wait_for_status(worker, "a leader", lambda it: it["leader_id"] and it["members"])
    before = count_games(read_status(voter))
    wait_for_status(voter, "more games", lambda it: count_games(it) > before)
    assert "connected to 1 of 1" in worker.run("ringrift", "doctor", "voters")


def join_tailnet(hosts: list[Host]) -> None:
    """Give each host a tailnet address and a stand-in `tailscale` command, and block mDNS."""
    machines = {
        host.name: {"Online": True, "TailscaleIPs": [f"100.64.0.{number}"]}
        for number, host in enumerate(hosts, 1)
    }
    for host in hosts:
        own = machines[host.name]
        peers = {name: each for name, each in machines.items() if each is not own}
        status = json.dumps({"BackendState": "Running", "Self": own, "Peer": peers})
        program = host.home / "bin/tailscale"
        program.parent.mkdir()
        program.write_text(f"#!/bin/sh\necho '{status}'\n")
        program.chmod(0o755)
        host.run("ip", "address", "add", f"{own['TailscaleIPs'][0]}/24", "dev", "eth0")
        host.firewall(inbound="udp dport 5353 drop; ip saddr 10.77.0.0/24 drop")


def test_servers_join_through_tailscale_without_mdns(network):
    first, *others = hosts = [add_server(network, name) for name in NAMES]
    join_tailnet(hosts)
    first.start(*README["node"])
    first.run(*README["init"])
    for host in others:
        host.start(*README["node"])
        output = join(host, lambda code: first.run("ringrift", "admit", code, "--role", "voter"))
        # The second server becomes a signer, so either voter may admit the third.
        assert re.search(r"at 100\.64\.0\.[12]:8775", output)
        assert f"Found cluster {read_status(first)['cluster'][:8]}" in host.log.read_text()
    wait_for_status(first, "three voters", lambda it: it["voters_alive"] == 3)


def test_token_works_after_the_voter_has_moved(network):
    voter, worker = (add_server(network, name) for name in NAMES[:2])
    voter.start("ringrift", "node", "--profile", "voter")
    voter.run(*README["init"])
    token = voter.run("ringrift", "token", "create")
    voter.terminate()
    voter.run("ip", "address", "flush", "dev", "eth0")
    voter.run("ip", "address", "add", "10.77.0.99/24", "dev", "eth0")
    with pytest.raises(AssertionError, match="create a new token"):
        worker.run("ringrift", "join", token)
    voter.start("ringrift", "node")
    wait_for_status(voter, "a leader", lambda it: it["leader_id"])
    assert "joined cluster" in worker.run("ringrift", "join", token)
