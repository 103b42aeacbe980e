"""Real nodes serve each other's logs, and no planted secret reaches a log or a support archive."""

import gc
import json
import os
import random
import socket
import stat
import string
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

import psutil
import pytest

from ringrift.client import RefusedError
from ringrift.wire.actions import CancelWork, CreateToken
from tests.support.cli import ringrift as run_cli
from tests.support.node.process import NodeProcess
from tests.support.node.process_cluster import ringrift
from tests.support.paths import ROOT
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.extended

LEAKY_JOB = ROOT / "tests/support/jobs/leaky_job.py"
COMMON_SETTINGS = """
[node]
log_level = "debug"
disk_floor_bytes = 0
memory_tiers = [96.0, 97.0, 98.0, 99.0]
[discovery]
mdns = false
tailscale = false
[peers]
listen = "127.0.0.1"
"""
# The job prints the bare values of these, which only the node's knowledge of them can identify.
VARIABLES = (
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "TS_AUTHKEY",
    "LAMBDA_API_KEY",
    "VAST_API_KEY",
    "DATABASE_PASSWORD",
    "CLIENT_SECRET",
)
# The node has never seen these secrets.
FORMATS = (
    "tskey-auth-{}",
    "sk-{}",
    "hf_{}",
    "rpa_{}",
    "Authorization: Bearer {}",
    "postgres://admin:{}@db.example/ringrift",
    "https://hooks.slack.com/services/T0/B0/{}",
    "https://bucket.example/model?X-Amz-Signature={}",
    "login --password {}",
    "-----BEGIN RSA PRIVATE KEY-----\n{}\n-----END RSA PRIVATE KEY-----",
)


@dataclass
class LeakyCluster:
    """A voter whose jobs leak `secrets`, a node that runs no jobs, and two users."""

    directory: Path
    worker: NodeProcess
    entry: NodeProcess
    secrets: list[str]
    item: int

    def remote(self, role: str) -> tuple[str | Path, ...]:
        url = f"https://127.0.0.1:{8775 + self.entry.offset}"
        return "--url", url, "--data", self.directory / role, "--profile", self.entry.profile

    def assert_no_secrets(self, text: str) -> None:
        # Also look for halves, in case a secret was split or truncated.
        parts = [part for secret in self.secrets for part in (secret[:14], secret[-14:])]
        assert [part for part in parts if part in text] == []


def create_token(voter: NodeProcess, role: str) -> str:
    token = voter.act(CreateToken(role=role, lifetime_s=600)).token  # type: ignore[arg-type]
    assert token is not None
    return token


@pytest.fixture
def cluster() -> Iterator[LeakyCluster]:
    rng, secrets = random.Random(1), []

    def plant(alphabet: str = string.ascii_letters + string.digits, length: int = 40) -> str:
        secrets.append("".join(rng.choices(alphabet, k=length)))
        return secrets[-1]

    with ExitStack() as stack:
        stack.callback(gc.collect)
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rr-")))
        nodes = []
        for name in ("worker", "entry"):
            (directory / name).mkdir()
            nodes.append(NodeProcess(directory / name))
            stack.enter_context(closing(nodes[-1].client))
        worker, entry = nodes
        closed_port = stack.enter_context(socket.socket())
        closed_port.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed_port.getsockname()[1]}"
        environment = {name: plant() for name in VARIABLES}
        password, webhook = plant(), f"http://{address}/{plant()}"
        texts = [*environment.values(), password, webhook]
        texts += [template.format(plant()) for template in FORMATS]
        texts.append("AKIA" + plant(string.ascii_uppercase, 16))
        leaks = directory / "leaks.json"
        entry.profile.write_text(f"{COMMON_SETTINGS}[worker]\nkinds = []\n")
        worker.profile.write_text(
            f'{COMMON_SETTINGS}proxy = "http://user:{password}@{address}"\n'
            f'[alerts]\nwebhook_url = "{webhook}"\n'
            f"[worker]\nslots = 1\ncommand = ['{sys.executable}', '{LEAKY_JOB}', '{leaks}']\n"
        )
        where = ("--data", worker.data, "--profile", worker.profile, "--root", directory / "root")
        ringrift("init", *where, "--name", "worker", "--timing", "local")
        for key in (worker.data / "tls/node.key", worker.data / "tls/signer.key"):
            texts.append(key.read_text())
            secrets.append(texts[-1].splitlines()[2])
        texts.append(f"rr1.{plant()}")
        leaks.write_text(json.dumps(texts))
        with patch.dict(os.environ, environment):
            stack.enter_context(worker.running("ringrift.node"))
        worker.until(lambda status: status.leader_id == status.node_id)
        for role, name in (("node", "entry"), ("operator", "operator"), ("viewer", "viewer")):
            data = entry.data if role == "node" else directory / role
            token = create_token(worker, role)
            ringrift("join", token, "--name", name, "--data", data, "--profile", entry.profile)
        stack.enter_context(entry.running("ringrift.node"))
        status = entry.until(lambda s: s.alive_peers == 1 and any(work.error for work in s.work))
        item = next(work for work in status.work if work.error)
        with suppress(RefusedError):  # The item may have used all of its attempts already.
            worker.act(CancelWork(item=item.id))
        assert len(set(secrets)) >= 20
        yield LeakyCluster(directory, worker, entry, secrets, item.id)


def read_archive(path: Path) -> dict[str, str]:
    with tarfile.open(path) as archive:
        return {
            member.name.split("/", 1)[1]: archive.extractfile(member).read().decode()  # type: ignore[union-attr]
            for member in archive
        }


def test_logs_and_archives_have_tracebacks_but_no_secrets(cluster: LeakyCluster) -> None:
    # One test, so that parallel test runs start only one cluster.
    check_remote_logs(cluster)
    check_archive(cluster, "remote", cluster.remote("operator"), f"cluster/jobs/{cluster.item}.log")
    local = ("--data", cluster.worker.data)
    check_archive(cluster, "running", local, "local/node.log")
    stop_worker(cluster)
    check_files(cluster)
    done = run_cli("logs", "worker", "--job", str(cluster.item), "--lines", "1000", *local)
    assert done.returncode == 0 and "Traceback" in done.stdout
    cluster.assert_no_secrets(done.stdout)
    manifest = check_archive(cluster, "stopped", local, f"local/jobs/{cluster.item}.log")
    assert "cluster/" in manifest["missing"]
    assert run_cli("logs", "worker", "--data", cluster.entry.data).returncode == 1


def check_remote_logs(cluster: LeakyCluster) -> None:
    operator = cluster.remote("operator")
    job = ringrift("logs", "--job", f"#{cluster.item}", "--follow", "--lines", "1000", *operator)
    assert "Traceback (most recent call last)" in job and "in leak" in job
    assert r"\x1b]0;title\x07\x1b[2J [bold red]markup[/]" in job and "\x1b" not in job
    output = ringrift("logs", "worker", "--json", "--level", "warning", *operator)
    lines = [json.loads(line) for line in output.splitlines()]
    assert {line["level"] for line in lines} == {"warning", "error"}
    assert any(line["source"] == "event" and f"#{cluster.item}" in line["text"] for line in lines)
    cluster.assert_no_secrets(job + output)
    refused = run_cli("logs", *cluster.remote("viewer"))
    assert refused.returncode == 1 and "operator" in refused.stderr


def check_archive(
    cluster: LeakyCluster, name: str, target: tuple[str | Path, ...], expected: str
) -> dict[str, dict[str, str]]:
    path = cluster.directory / f"{name}.tar.gz"
    result = json.loads(ringrift("debug", "--json", "--skip-doctor", "--output", path, *target))
    files = read_archive(path)
    manifest = json.loads(files["manifest.json"])
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert set(files) == set(manifest["files"]) == set(result["files"]) and files[expected]
    cluster.assert_no_secrets("".join(files.values()))
    return manifest


def stop_worker(cluster: LeakyCluster) -> None:
    process = psutil.Process(cluster.worker.client.status().pid)
    process.kill()
    process.wait(DEADLINE_S)


def check_files(cluster: LeakyCluster) -> None:
    """Search everything that the nodes wrote, including the Raft log and the event history."""
    for node in (cluster.worker, cluster.entry):
        for path in (node.profile.with_name("stderr"), *node.data.rglob("*")):
            if path.is_file() and path.parent.name != "tls":
                cluster.assert_no_secrets(path.read_bytes().decode(errors="replace"))
