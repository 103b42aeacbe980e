"""The web game's deployment files, with Compose, podman, nginx and PostgreSQL.

The game's own Compose files, its requests and Docker's DNS server are stand-ins.
"""

import json
import re
import shutil
import statistics
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from ringrift.base.bounded import MIB
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.integration.memory_limit import limit_memory
from tests.support.integration.podman import IMAGE, start_podman
from tests.support.integration.root_tree import cached_directory
from tests.support.paths import ROOT
from tests.support.train.legacy_games import build_final_state, play_games
from tests.support.webgame import WebGame, new_game

FILES = ROOT / "deploy/web-game"
CURL_CHECK = {"test": ["CMD", "curl", "-f", "http://localhost:8001/health"], "start_period": "20s"}
DEVELOPMENT = {
    "services": {
        "app": {"image": "game", "depends_on": ["ai-service"]},
        "ai-service": {
            "build": "./ai-service",
            "ports": ["8001:8001"],
            "healthcheck": CURL_CHECK,
            "deploy": {"resources": {"limits": {"memory": "512M"}}},
        },
    }
}
PRODUCTION = {
    "services": {
        "app": {
            "image": "game",
            "environment": ["AI_SERVICE_URL=http://ai-service:8001", "NODE_ENV=production"],
            "depends_on": {"ai-service": {"condition": "service_healthy"}},
            "networks": ["production-network"],
        },
        "ai-service": {
            "build": {"context": "."},
            "environment": ["RINGRIFT_LOG_LEVEL=INFO"],
            "volumes": ["./models:/app/models:ro"],
            "healthcheck": CURL_CHECK,
            "networks": ["production-network"],
        },
    },
    "networks": {"production-network": {"driver": "bridge"}},
}
NGINX_CONF = """
daemon off;
user root;
pid nginx.pid;
error_log stderr crit;
events {{ worker_connections 1024; }}
http {{
    client_body_temp_path bodies;
    proxy_temp_path responses;
    include {include};
}}
"""
HTTP_SCRIPT = """
import sys, urllib.request
print(urllib.request.urlopen(sys.argv[1], sys.stdin.buffer.read() or None).read().decode())
"""


def merge_compose_files(directory: Path, base: object) -> dict[str, Any]:
    """Return the services that Compose makes of the game's file and the override."""

    def install(prefix: Path) -> None:
        options = ["--yes", "--quiet", "--prefix", prefix / "env", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", *options, "docker-compose"], check=True)

    compose = shutil.which("docker-compose")
    compose = compose or cached_directory("compose", install) / "env/bin/docker-compose"
    (directory / "game.yml").write_text(json.dumps(base))
    shutil.copytree(FILES, directory / "ringrift")
    files = ["--file=game.yml", "--file=ringrift/compose.yml", "--profile=upgrade"]
    output = subprocess.check_output([compose, *files, "config", "--format=json"], cwd=directory)
    return json.loads(output)["services"]


def fetch(client: Host, url: str, body: str = "") -> str:
    return client.run(sys.executable, "-c", HTTP_SCRIPT, url, stdin=body)


def build_load_command(address: str, *options: object) -> list[str]:
    load = [sys.executable, "-m", "benchmarks.serve_games", address, *map(str, options)]
    return ["env", f"PYTHONPATH={ROOT}", *load]


@pytest.mark.parametrize("base", [DEVELOPMENT, PRODUCTION], ids=["development", "production"])
def test_override_replaces_the_games_service(base: object, tmp_path: Path) -> None:
    services = merge_compose_files(tmp_path, base)
    app, server, standby = (services[name] for name in ("app", "ai-service", "ai-standby"))
    assert server.keys().isdisjoint({"build", "ports", "volumes", "environment"})
    assert server == {name: value for name, value in standby.items() if name != "profiles"}
    assert app["depends_on"]["ai-service"]["condition"] == "service_healthy"
    assert app["environment"]["AI_SERVICE_URL"] == "http://ai-proxy:8001"
    assert app["networks"] == server["networks"] == services["ai-proxy"]["networks"]
    assert Path(services["ai-proxy"]["volumes"][0]["source"]).is_file()


def test_image_plays_level_10_in_the_documented_memory(network: Network, tmp_path: Path) -> None:
    limit_bytes = 640 * MIB  # The image is built offline, with PyPI's CUDA build of PyTorch.
    service = merge_compose_files(tmp_path, DEVELOPMENT)["ai-service"]
    kind, *check_command = service["healthcheck"]["test"]
    assert kind == "CMD"  # podman adds this word itself.
    host, game = network.add_host("ai-service"), network.add_host("game")
    address = f"{host.address}:8001"
    with start_podman(network.directory) as engine:
        engine.build_image()
        with limit_memory(engine, network.directory, limit_bytes) as limit:
            podman = limit.podman
            podman.run(
                *("run", "--detach", "--name=ai", "--init", "--http-proxy=false", *limit.options),
                f"--network=ns:/run/netns/{host.run('ip', 'netns', 'identify')}",
                f"--health-cmd={json.dumps(check_command)}",
                "--health-interval=disable",  # The engine has no systemd to time the checks.
                *(IMAGE, *service["command"]),
            )

            def is_healthy() -> bool:
                state = json.loads(engine.run("inspect", "--format={{json .State}}", "ai"))
                if not state["Running"]:
                    subprocess.run([*podman.command, "logs", "ai"], check=False)
                    pytest.fail(f"The container exited with code {state['ExitCode']}.")
                check = [*podman.command, "healthcheck", "run", "ai"]
                return subprocess.run(check, capture_output=True).returncode == 0

            assert not is_healthy()
            wait_for("the container is healthy", is_healthy, timeout_s=600)
            limits = json.loads(fetch(game, f"http://{address}/status"))["limits"]
            assert limits["worker_memory_bytes"] < limit_bytes
            load = build_load_command(address, "--level=10", "--in-turn", "--requests=204")
            results = json.loads(subprocess.check_output([*game.enter, *load], env=game.env))
            print(f"{limit.read_private_bytes() / MIB:.0f} MiB private after level 10")
            large = WebGame(new_game("hexagonal_4p")).build_request(10)
            large["game_state"]["history"] = ["x" * 1000] * 6000
            (game.home / "large").write_text(json.dumps(large))
            post = f'"$0" -c "$1" http://{address}/ai/move < large'
            burst = f"for _ in $(seq 16); do {post} & done; wait"
            replies = game.run("sh", "-c", burst, sys.executable, HTTP_SCRIPT)
            metrics = fetch(game, f"http://{address}/metrics")
            print(*re.findall(r"^ringrift.*searches_total.*", metrics, re.MULTILINE), sep="\n")
            assert (results["failures"], replies.count('"place_ring"')) == ([], 16)
            assert limit.count_kills() == 0 and "worker_restarts_total 0.0" in metrics
            assert is_healthy()
            compiled = podman.run("exec", "ai", "find", "/data", "/tmp", "-name", "*.nbc")
            assert not compiled, "The compiler takes memory from the search trees."
            podman.run("stop", "--time=30", "ai")
            assert podman.run("inspect", "--format={{.State.ExitCode}}", "ai") == "0"


class Site:
    """The game's host, and nginx in front of move servers that get a new address on each start."""

    def __init__(self, network: Network, command: list[str]) -> None:
        self._network, self._command = network, command
        self._records = network.directory / "dns"
        self._records.mkdir()
        self._servers: dict[str, Host] = {}
        self.game, proxy = network.add_host("game"), network.add_host("ai-proxy")
        self.address = f"{proxy.address}:8001"
        stub = (sys.executable, "-m", "tests.support.integration.dns_stub", self._records)
        proxy.start("env", f"PYTHONPATH={ROOT}", *stub)
        (proxy.home / "nginx.conf").write_text(NGINX_CONF.format(include=FILES / "nginx.conf"))
        proxy.start("nginx", "-e", "stderr", "-p", proxy.home, "-c", "nginx.conf")

    def start(self, name: str) -> None:
        """Start a server. As under Docker, its name resolves before it listens."""
        host = self._servers[name] = self._network.add_host(f"{name}-{len(self._network.hosts)}")
        (self._records / name).write_text(host.address)
        host.start(RINGRIFT, *self._command)
        wait_for(f"{name} is ready", lambda: "Serving" in host.log.read_text(), timeout_s=600)

    def stop(self, name: str) -> None:
        host = self._servers.pop(name)
        host.terminate()
        host.run("ip", "link", "set", "eth0", "down")
        (self._records / name).unlink()

    def play(self, *options: object) -> dict[str, Any]:
        return json.loads(self.game.run(*build_load_command(self.address, *options)))


@pytest.fixture
def site(network: Network, tmp_path: Path) -> Site:
    site = Site(network, merge_compose_files(tmp_path, PRODUCTION)["ai-service"]["command"])
    site.start("ai-service")
    return site


@pytest.mark.parametrize("pause_s", [0, 0.5])
def test_analysis_costs_no_move(record_property, site: Site, pause_s: float) -> None:
    site.play("--requests=200")
    durations_s: dict[str, list[float]] = {"off": [], "on": []}
    statuses: list[int] = []
    for mode in ("off", "on", "on", "off") * 2:  # This order cancels a drift of the machine's load.
        options = ["--analysis"] if mode == "on" else []
        results = site.play(
            f"--pause={pause_s}", f"--requests={300 if pause_s else 1000}", *options
        )
        assert results["failures"] == []
        durations_s[mode] += results["durations_s"]
        statuses += results["evaluation_statuses"]
    off_s, on_s = map(statistics.median, durations_s.values())
    print(f"Median move: {1000 * off_s:.1f} ms, and {1000 * on_s:.1f} ms with analysis")
    print(f"{statuses.count(200)} of {len(statuses)} evaluations were answered")
    record_property("analysis_slowdown", on_s / off_s)
    assert 200 in statuses and set(statuses) <= {200, 429}


def test_upgrade_costs_no_move(site: Site) -> None:
    request = WebGame(new_game("hex8_2p")).build_request()
    request["game_state"]["history"] = ["x" * 1000] * 6000

    def send_long_game() -> None:
        reply = fetch(site.game, f"http://{site.address}/ai/move", json.dumps(request))
        assert json.loads(reply)["move"]

    site.game.start(*build_load_command(site.address, "--analysis", "--requests=1000000"))
    send_long_game()
    site.start("ai-standby")
    site.stop("ai-service")
    send_long_game()
    site.start("ai-service")
    site.stop("ai-standby")
    send_long_game()
    metrics = fetch(site.game, f"http://{site.address}/metrics")
    site.game.terminate()
    results = json.loads(site.game.log.read_text())
    print(f"{len(results['durations_s'])} moves, the longest {max(results['durations_s']):.1f} s")
    assert results["failures"] == [] and len(results["durations_s"]) > 100
    assert 'route="/ai/move",status="503"} 0.0' not in metrics  # Moves arrived while it loaded.


def test_exported_games_are_imported_without_names(network: Network) -> None:
    host = network.add_host("postgres")
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    network.directory.chmod(0o755)
    shutil.chown(host.home, "postgres")
    host.launcher = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups")
    host.run(*host.launcher, programs / "initdb", "--auth=trust", "--username=ringrift", "db")
    host.start(programs / "postgres", "-D", "db", "-k", host.home)
    wait_for("PostgreSQL starts", lambda: "ready to accept" in host.log.read_text())
    psql = (programs / "psql", "-h", host.home, "-U", "ringrift", "-d", "postgres", "-XAtq")
    states = [json.dumps(build_final_state(game)) for game in play_games("hex8_2p", 2, seed=1)]
    values = ", ".join(f"('{text}')" for text in (states[0], json.dumps(states[1]), "null", "{}"))
    table = f'CREATE TABLE games ("finalState" jsonb); INSERT INTO games VALUES {values}, (NULL);'
    host.run(*psql, stdin=table)
    exported = host.run(*psql, stdin=(FILES / "export-games.sql").read_text())
    assert "private" in states[0] and "private" not in exported
    (host.home / "games.jsonl").write_text(exported)
    report = host.run(RINGRIFT, "import", "--dry-run", "games.jsonl")
    assert "hex8_2p 2" in report and len(exported.splitlines()) == 2
