"""A real Prometheus scrapes a cluster over verified TLS, and a webhook reports an outage."""

import datetime as dt
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from ringrift.node.health.alerts.notifier import BATCH_WAIT_S, TAKEOVER_S
from ringrift.node.net import credentials as own
from ringrift.wire import certificates
from tests.support.deploy.monitoring import PROMETHEUS, list_panel_queries
from tests.support.integration.cluster import Cluster, data_directory, use_fake_jobs
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.node.net.authority import remove_server_name
from tests.support.paths import ROOT

SECRET = "T0KEN-in-the-webhook-path"
LISTEN = "127.0.0.1:9090"
RECEIVER = ROOT / "tests/support/integration/webhook_receiver.py"
PANELS_WITHOUT_DATA = {
    "GPU utilization",
    "GPU memory",
    # Fake training and evaluation jobs report no speed or losses.
    "Training job loss",
    "Training samples per second",
    "Evaluation games per second",
    # The outage test checks this metric.
    "Election latency",
}


class MonitoredNetwork(Network):
    """A network whose first host runs Prometheus and receives the webhooks of all later hosts."""

    def __init__(self, directory: Path, logs: Path, stack: ExitStack) -> None:
        super().__init__(directory, logs, stack)
        self.monitor = super().add_host("monitor")
        self._received = self.monitor.home / "received.jsonl"
        self._received.touch()
        self.monitor.start(sys.executable, RECEIVER, self.monitor.address, "8000", self._received)

    def add_host(self, name: str) -> Host:
        host = super().add_host(name)
        host.env["RINGRIFT_ALERTS_WEBHOOK_URL"] = f"http://{self.monitor.address}:8000/{SECRET}"
        if name == "voter2":
            (host.home / "backup").mkdir()
            host.env["RINGRIFT_BACKUP_TO"] = str(host.home / "backup")
            host.env["RINGRIFT_BACKUP_INTERVAL_S"] = "10"
        return host

    def list_alerts(self) -> list[dict]:
        messages = map(json.loads, self._received.read_text().split("\n")[:-1])
        return [alert | {"text": each["text"]} for each in messages for alert in each["alerts"]]

    def list_outage_statuses(self) -> list[str]:
        outages = [a for a in self.list_alerts() if a["kind"] in ("quorum_lost", "no_leader")]
        return [f"{alert['kind']} {alert['status']}" for alert in outages]


class Prometheus:
    """A server that uses the example configuration with a viewer's credentials."""

    def __init__(self, cluster: Cluster) -> None:
        self.host = host = cluster.network.monitor
        self.data = host.home / "viewer"
        token = cluster.command("token", "create", "--role", "viewer")
        host.run(RINGRIFT, "join", token, "--name", "prometheus", "--data", self.data)

        config = (PROMETHEUS / "prometheus.yml").read_text().replace("15s", "2s")
        config = config.replace("/var/lib/prometheus/ringrift", str(self.data))
        config = config.replace("- alerts.yml", f"- {PROMETHEUS / 'alerts.yml'}")
        for number, voter in enumerate(cluster.voters, start=1):
            config = config.replace(f"voter-{number}:", f"{voter.address}:")
        # A copy of the job with another server name shows that verification is on.
        job = config[config.index("  - job_name: ringrift\n") :]
        config += job.replace("job_name: ringrift\n", "job_name: wrong-name\n").replace(
            certificates.SERVER_NAME, "other.ringrift.internal"
        )
        (host.home / "prometheus.yml").write_text(config)
        host.run("promtool", "check", "config", "prometheus.yml")
        host.start(
            "prometheus",
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=tsdb",
            f"--web.listen-address={LISTEN}",
        )
        wait_for("Prometheus is ready", lambda: "Server is ready" in host.log.read_text())

    def query(self, expression: str) -> list[float]:
        """Return the values of an instant query. Fails if Prometheus rejects it."""
        command = ("promtool", "query", "instant", "-o", "json", f"http://{LISTEN}", expression)
        return [float(series["value"][1]) for series in json.loads(self.host.run(*command))]

    def query_panel(self, expression: str) -> list[float]:
        for variable, value in {"$job": "ringrift", "$config": ".*", "$node": ".*"}.items():
            expression = expression.replace(variable, value)
        assert "$" not in expression
        return self.query(expression)

    def wait_for(self, expression: str, expected: list[float]) -> None:
        wait_for(f"{expression} is {expected}", lambda: self.query(expression) == expected)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    logs = tmp_path_factory.mktemp("monitoring")
    print(f"Logs are in {logs}")
    # Data directories need a short path, because they contain a Unix socket.
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        yield Cluster(MonitoredNetwork(Path(directory), logs, stack))
    for log in logs.glob("*.log"):
        assert SECRET not in log.read_text(), log
        assert "Traceback" not in log.read_text(), log


@pytest.fixture(scope="module")
def prometheus(cluster: Cluster) -> Prometheus:
    return Prometheus(cluster)


@pytest.mark.parametrize("name", ["alerts", "serve_alerts"])
def test_alert_rules_pass_their_tests(name: str) -> None:
    for arguments in (f"check rules --lint-fatal {name}.yml", f"test rules {name}_test.yml"):
        subprocess.run(["promtool", *arguments.split()], cwd=PROMETHEUS, check=True)


def test_voters_are_scraped_with_verification(prometheus: Prometheus) -> None:
    prometheus.wait_for('up{job="ringrift"}', [1, 1, 1])
    prometheus.wait_for('up{job="wrong-name"}', [0, 0, 0])
    prometheus.wait_for("sum(ringrift_is_leader)", [1])


def test_dashboard_shows_a_worker_behind_nat(cluster: Cluster, prometheus: Prometheus) -> None:
    cluster.configure(games_per_shard=32)
    worker = cluster.add_rented_host("worker")
    use_fake_jobs(worker, "selfplay,training,evaluation")
    cluster.start_worker(worker)
    wait_for("the worker uses relays", lambda: cluster.uses_relays(worker))
    for metric in ("up", "cpu_usage_ratio", "memory_usage_ratio", "disk_free_bytes"):
        prometheus.wait_for(f'count(ringrift_node_{metric}{{node=~"worker.*"}})', [3])

    for title, expression in list_panel_queries():
        prometheus.query_panel(expression)
        if title not in PANELS_WITHOUT_DATA:
            wait_for(title, lambda query=expression: prometheus.query_panel(query))
    # Three nodes are scraped, but each node counts once.
    queries = dict(list_panel_queries())
    assert prometheus.query_panel(queries["Nodes up"]) == [4]
    assert prometheus.query_panel(queries["Slots"]) == [1]

    fetch = "import sys, urllib.request as r; print(r.urlopen(sys.argv[1]).read().decode())"
    for port in (8770, 8790):
        text = cluster.voters[0].run(
            sys.executable, "-c", fetch, f"http://127.0.0.1:{port}/metrics"
        )
        # This released name does not use base units.
        lines = [line for line in text.splitlines() if "ringrift_event_loop_lag_ms" not in line]
        prometheus.host.run("promtool", "check", "metrics", stdin="\n".join(lines) + "\n")
    worker.terminate()


def test_scraper_certificate_is_renewed_in_place(cluster: Cluster, prometheus: Prometheus) -> None:
    viewer, signer = own.read(prometheus.data / "tls"), cluster.voters[0]
    aged = certificates.issue_certificate(
        own.read(data_directory(signer) / "tls").signer,
        viewer.subject.node,
        viewer.key.public_key(),
        dt.datetime.now(dt.UTC) - dt.timedelta(days=25),
        server_auth=False,
    )
    own.write(prometheus.data / "tls", replace(viewer, chain=[aged, *viewer.chain[1:]]))
    days_left = "round(ringrift_scraper_certificate_expiry_seconds / 86400)"
    prometheus.wait_for(days_left, [5, 5, 5])

    # The documented cron job. This voter cannot sign, so the command must find one that can.
    url = f"https://{cluster.voters[2].address}:8775"
    prometheus.host.run(RINGRIFT, "members", "--url", url, "--data", prometheus.data)
    prometheus.wait_for(days_left, [30, 30, 30])


def test_quorum_loss_and_recovery_are_sent_once(cluster: Cluster, prometheus: Prometheus) -> None:
    network, lost = cluster.network, cluster.voters[:2]  # These include the current sender.
    assert network.list_outage_statuses() == []
    for voter in lost:
        voter.signal_all(signal.SIGKILL)
    wait_for("the webhook reports the loss", network.list_outage_statuses)
    prometheus.wait_for('count(ALERTS{alertname="RingriftQuorumLost"})', [1])

    # The voters return with certificates from an earlier release, which have no server name.
    signer = own.read(data_directory(lost[0]) / "tls").signer
    for voter in lost:
        directory = data_directory(voter) / "tls"
        current = own.read(directory)
        old = remove_server_name(current.chain[0], signer)
        own.write(directory, replace(current, chain=[old, *current.chain[1:]]))
        voter.start(RINGRIFT, "node", "--profile", "voter")
    wait_for("the webhook reports the recovery", lambda: len(network.list_outage_statuses()) > 1)
    prometheus.wait_for('up{job="ringrift"}', [1, 1, 1])
    prometheus.wait_for("count(ringrift_election_duration_seconds) > bool 0", [1])

    time.sleep(TAKEOVER_S + BATCH_WAIT_S)  # Leave time for a duplicate from another voter.
    assert network.list_outage_statuses() == ["quorum_lost firing", "quorum_lost resolved"]
    alerts = network.list_alerts()
    assert len({(each["id"], each["status"], each["severity"]) for each in alerts}) == len(alerts)
    print(*dict.fromkeys(alert["text"] for alert in alerts), sep="\n\n")

    assert SECRET not in cluster.command("status", "--json")
    for voter in cluster.voters:
        for path in filter(Path.is_file, data_directory(voter).rglob("*")):
            with suppress(FileNotFoundError):  # The node is running.
                assert SECRET.encode() not in path.read_bytes(), path
