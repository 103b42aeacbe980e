"""`ringrift fleet scale`, `providers` and `watch`, with a fake node, Slurm and provider."""

import dataclasses
import json
import os
import tempfile
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from ringrift.cli.shared.target import Target
from ringrift.client import Client
from ringrift.deploy.capacity.api_keys import KEY_VARIABLES
from ringrift.deploy.capacity.cluster import ClusterConnection, JoinToken
from ringrift.deploy.capacity.ledger_file import lock_ledger
from ringrift.deploy.fleet import Runtime
from ringrift.ops.watch import Watcher, WatchSettings
from ringrift.wire.fleet import FleetReport
from ringrift.wire.views import ProblemView
from tests.support import dashboard
from tests.support.cli import CommandResult, ringrift
from tests.support.deploy.fake_fleet import NEW, OLD, World
from tests.support.fake_node import FakeNode, fake_node
from tests.support.waiting import DEADLINE_S

POOL = """
name = "cpu"
target = 2
max_duration = "1h"
interval = "1s"
state_directory = "state"
[budget]
max_price = 1
hourly = 5
total = 100
[slurm]
directory = "jobs"
"""
PROGRAMS = {
    "sbatch": """case "$*" in *--test-only*) exit ;; esac
        grep -q "${1#*=}" state/ledger.json && echo "$$ RUNNING 30:00 ${1#*=}" >> queue""",
    "squeue": "cat queue",
    "scancel": """sed "/${2#*=}/s/RUNNING/CANCELLED/" queue > new && mv new queue""",
}


@pytest.fixture(autouse=True)
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeNode]:
    for variable in KEY_VARIABLES.values():  # A developer's key would select a real provider.
        monkeypatch.delenv(variable, raising=False)
        monkeypatch.delenv(f"{variable}_FILE", raising=False)
    for name, body in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "queue").touch()
    (tmp_path / "pool.toml").write_text(POOL)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    monkeypatch.setattr(ClusterConnection, "create_token", lambda _: JoinToken("abcd", "secret"))
    with (
        tempfile.TemporaryDirectory() as data,  # A socket needs a short path.
        fake_node(Path(data, "node.sock")) as server,
    ):
        (tmp_path / "data").symlink_to(data)
        yield server


@pytest.fixture
def reports(monkeypatch: pytest.MonkeyPatch) -> list[FleetReport]:
    received: list[FleetReport] = []

    def report_fleet(_: Client, report: FleetReport) -> None:
        received.append(msgspec.json.decode(msgspec.json.encode(report), type=FleetReport))

    monkeypatch.setattr(Client, "report_fleet", report_fleet)
    return received


def replace_sleep(monkeypatch: pytest.MonkeyPatch, sleep, module: str = "scaling") -> None:
    clock = SimpleNamespace(time=time.time, sleep=sleep)
    monkeypatch.setattr(f"ringrift.ops.{module}.time", clock)


def fleet(*arguments: str) -> CommandResult:
    return ringrift("fleet", *arguments, "--data", Path("data").resolve())


def scale(*options: str) -> dict:
    result = fleet("scale", "pool.toml", "--json", *options)
    assert result.returncode == 0, result
    return json.loads(result.stdout.splitlines()[-1])


def test_dry_run_changes_nothing(node: FakeNode, reports: list[FleetReport]) -> None:
    result = fleet("scale", "pool.toml")
    assert (result.returncode, result.stdout.count("Would launch")) == (0, 2)
    assert not (Path("queue").read_text() or Path("state").exists() or node.actions or reports)


def test_unknown_variable_of_a_pool_is_named() -> None:
    Path("pool.toml").write_text(POOL + '[env]\nRINGRIFT_COLOR = "red"')
    Path("hosts.toml").write_text('hosts.one.role = "voter"')
    lines = [fleet("scale", "pool.toml").stderr]
    settings = WatchSettings(Path("hosts.toml"), pools=[Path("pool.toml")])
    Watcher(settings, pytest.fail, Runtime(time.monotonic, time.sleep, lines.append))
    assert sum("Ignoring unknown variable RINGRIFT_COLOR" in line for line in lines) == 2


@pytest.mark.extended
def test_spending_survives_restarts(reports: list[FleetReport], monkeypatch) -> None:
    Path("pool.toml").write_text('join_timeout = "1h"' + POOL)
    assert [action["kind"] for action in scale("--apply", "--once")["actions"]] == ["launch"] * 2
    running = scale("--apply", "--once")
    assert (running["actions"], running["spent"], running["cost_per_hour"]) == ([], 1, 2)
    assert [instance.cost_per_hour for instance in reports[-1].instances] == [1, 1]
    assert fleet("scale", "pool.toml").stdout.count("30 min of 1 h") == 2

    replace_sleep(monkeypatch, lambda _: None)
    assert scale("--apply", "--size", "0")["workers"] == []
    assert (scale()["spent"], scale()["reserved"], list(Path("jobs").iterdir())) == (1, 0, [])


@pytest.mark.extended
def test_invalid_edit_keeps_the_previous_settings(reports, monkeypatch) -> None:
    edits = ["target = ", POOL.replace("cpu", "other"), POOL.replace("= 2", "= 3")]

    def edit(_: float) -> None:
        if not edits:
            raise KeyboardInterrupt
        Path("pool.toml").write_text(edits.pop(0))

    replace_sleep(monkeypatch, edit)
    result = fleet("scale", "pool.toml", "--apply", "--json")
    rounds = [json.loads(line) for line in result.stdout.splitlines()]
    assert [(r["target"], len(r["warnings"])) for r in rounds] == [(2, 0), (2, 1), (2, 1), (3, 0)]
    assert result.returncode == 130


@pytest.mark.extended
def test_second_autoscaler_is_refused() -> None:
    with lock_ledger(Path("state/ledger.json")):
        assert fleet("scale", "pool.toml", "--apply", "--once").returncode == 2
        assert scale()["dry_run"]
    assert not Path("queue").read_text()


@pytest.mark.extended
@pytest.mark.parametrize("content", ["", "{}", '{"pool":"x","id":"1","settled":0,"launches":[]}'])
def test_unusable_ledger_is_never_reset(content: str) -> None:
    Path("state").mkdir()
    Path("state/ledger.json").write_text(content)
    assert fleet("scale", "pool.toml", "--apply", "--once").returncode == 2
    assert (Path("state/ledger.json").read_text(), Path("queue").read_text()) == (content, "")


@pytest.mark.extended
@pytest.mark.parametrize("change", [{"leader_id": None}, {"cluster": "another"}])
def test_workers_are_kept_while_their_cluster_is_unavailable(node, reports, change) -> None:
    scale("--apply", "--once")
    node.status = replace(dashboard.STATUS, **change)
    result = fleet("scale", "pool.toml", "--apply", "--once", "--size", "0", "--json")
    assert (result.returncode, json.loads(result.stdout)["actions"]) == (1, [])


class ProviderHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        pods = [{"id": "pod-1", "name": "\x1b[2Jbox", "status": "RUNNING", "cost": 0.5}]
        self.send_response(200 if self.path.startswith("/v2/pods?") else 401)
        self.end_headers()
        self.wfile.write(json.dumps({"pods": pods}).encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def providers(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with HTTPServer(("127.0.0.1", 0), ProviderHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        for provider in ("RUNPOD", "VAST"):
            monkeypatch.setenv(f"{provider}_API_URL", f"http://127.0.0.1:{server.server_port}")
            monkeypatch.setenv(f"{provider}_API_KEY", "the-api-key")
        monkeypatch.setenv("no_proxy", "*")
        yield
        server.shutdown()


@pytest.mark.extended
def test_providers_are_checked_and_published(node, providers, reports, monkeypatch) -> None:
    def interrupt(_: float) -> None:
        raise KeyboardInterrupt

    relayed = ProblemView("tailscale_relayed", "warning", "Mostly relayed", "No direct path")
    node.status = replace(dashboard.STATUS, problems=(relayed,))
    text, as_json = fleet("providers"), fleet("providers", "--json")
    assert not reports
    replace_sleep(monkeypatch, interrupt, "providers")
    fleet("providers", "--watch", "1m")
    assert (text.returncode, "pod-1" in text.stdout, "\x1b" in text.stdout) == (1, True, False)
    kinds = ["provider_unreachable", "instance_not_joined"]
    assert [f["kind"] for f in json.loads(as_json.stdout)["findings"]] == [*kinds, relayed.kind]
    assert [finding.kind for finding in reports[0].findings] == kinds
    assert "the-api-key" not in f"{text}{as_json}{reports}"


@pytest.mark.extended
def test_watcher_scales_pools_and_checks_providers(providers, reports, monkeypatch) -> None:
    first_rounds = threading.Barrier(4, timeout=DEADLINE_S)  # Hosts, reports, pool and providers.

    def stop_after_first_round(_: float) -> None:
        first_rounds.wait()
        raise KeyboardInterrupt

    world = World.deployed()
    world.format = 15
    for host in world:
        host.installed[OLD.name] = NEW
    Path("hosts.toml").write_text("".join(f'hosts.{h.name}.role = "{h.role}"\n' for h in world))
    replace_sleep(monkeypatch, stop_after_first_round, "scaling")
    replace_sleep(monkeypatch, stop_after_first_round, "providers")
    watcher = Watcher(
        WatchSettings(Path("hosts.toml"), pools=[Path("pool.toml")]),
        Target(data=Path("data").resolve()).create_connection,
        dataclasses.replace(world.runtime, sleep=stop_after_first_round),
        world.open_hosts,
    )
    with pytest.raises(KeyboardInterrupt):
        watcher.run()
    watcher.publish()

    assert len(Path("queue").read_text().splitlines()) == 2
    assert sum("pool cpu: launch" in line for line in world.audit) == 2
    assert "instance_not_joined" in {each.kind for report in reports for each in report.findings}
    assert world.report["watch"]["problems"] == ()
