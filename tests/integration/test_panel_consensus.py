"""Four real evaluators behind NAT, one of which falsifies its results, evaluate real models."""

import shutil
import signal
import sys
import time
from pathlib import Path

import pytest

from ringrift.base.caches import cache_directory
from ringrift.cluster.state.models import Verdict
from ringrift.engine.config import Config
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.network.network import initial_network
from tests.support.integration.cluster import Cluster, StandaloneNode, is_listening
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.paths import ROOT
from tests.support.train.damaged_models import save_model

CONFIG = "hex8_2p"
FALSIFIER = ROOT / "tests/support/jobs/falsifying_job.py"
VERDICT_TIMEOUT_S = 1800.0
OUTAGE_S = 20


@pytest.fixture
def strong_model(network: Network) -> Path:
    """The first champion of a default node. It is cached, because training takes minutes."""
    path = cache_directory() / "ringrift-integration" / f"{CONFIG}-champion.safetensors"
    if not path.exists():
        node = StandaloneNode(network.add_host("trainer"), "laptop")

        def has_champion() -> bool:
            return any(row.champion for row in node.state().configs.rows.values())

        wait_for("the first promotion", has_champion, VERDICT_TIMEOUT_S)
        node.command("models", "export", "champion", "champion.safetensors")
        node.host.terminate()
        path.parent.mkdir(exist_ok=True)
        shutil.copy(node.host.home / "champion.safetensors", path)
    return path


@pytest.fixture
def weak_models(tmp_path: Path) -> list[Path]:
    """Two untrained models. Another preset would be tested at equal time, which is far slower."""
    config = Config.parse(CONFIG)
    networks = (initial_network(config, seed, "scout") for seed in (1, 2))
    return [save_model(tmp_path, config, network).path for network in networks]


def start_evaluators(cluster: Cluster) -> list[Host]:
    hosts = [cluster.add_rented_host(name) for name in ("alpha", "beta", "gamma", "liar")]
    hosts[-1].env["RINGRIFT_WORKER_COMMAND"] = f"{sys.executable},{FALSIFIER}"
    for host in hosts:
        host.env |= {"RINGRIFT_WORKER_KINDS": "evaluation", "RINGRIFT_WORKER_SLOTS": "1"}
        cluster.start_worker(host, "cpu")
    wait_for("all evaluators use relays", lambda: all(map(cluster.uses_relays, hosts)))
    return hosts


def import_model(cluster: Cluster, path: Path) -> str:
    cluster.command("import", str(path))
    return inspect_model_file(path).sha256


def wait_for_second_stage(cluster: Cluster, model: str) -> None:
    def is_midway() -> bool:
        panel = cluster.state().panels.find_open(model)
        return panel is not None and bool(panel.stages) and panel.current is not None

    wait_for("the panel is midway", is_midway, VERDICT_TIMEOUT_S)


def wait_for_verdict(cluster: Cluster, model: str) -> Verdict:
    return wait_for(
        "a verdict", lambda: cluster.state().models.rows[model].verdict, VERDICT_TIMEOUT_S
    )


def crash_and_restart(host: Host, profile: str) -> None:
    host.signal_all(signal.SIGKILL)
    time.sleep(OUTAGE_S)
    host.start(RINGRIFT, "node", "--profile", profile)
    wait_for(f"{host.name} restarts", lambda: is_listening(host))


def test_panel_outvotes_and_quarantines_a_liar(
    network: Network, strong_model: Path, weak_models: list[Path]
) -> None:
    cluster = Cluster(network)
    cluster.command("config", "set", "promotion.consensus=required")
    cluster.configure(evaluation_share=1, evaluation_simulations=8)
    cluster.command("promote", CONFIG, import_model(cluster, weak_models[0]))
    honest, *_, liar = start_evaluators(cluster)
    leader = cluster.voters[1]
    cluster.command("operator", "raft", "transfer", leader.name)

    strong = import_model(cluster, strong_model)
    wait_for_second_stage(cluster, strong)
    crash_and_restart(leader, "voter")
    assert wait_for_verdict(cluster, strong).certificate is not None

    weak = import_model(cluster, weak_models[1])
    wait_for("a panel opens", lambda: cluster.state().panels.find_open(weak))
    crash_and_restart(honest, "cpu")
    assert wait_for_verdict(cluster, weak).decision == "rejected"

    state = cluster.state()
    assert state.configs.rows[CONFIG].champion == strong
    assert [row.name for row in state.members.nodes() if row.is_quarantined] == [liar.name]
    assert len(state.voters) == 3
    assert "quarantined" in cluster.command("tui", "--once", "--screen", "nodes")
    cluster.command("models", "export", "champion", "champion.safetensors")
    (cluster.voters[0].home / "members.json").write_text(cluster.command("members", "--json"))
    verify = ("models", "verify", "champion.safetensors", "--members", "members.json")
    print(cluster.voters[0].run(RINGRIFT, *verify))
    print(cluster.command("events", "--limit", "1000", "--match", "panel"))
