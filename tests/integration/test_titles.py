"""Real nodes promote, serve, roll back and upgrade a CPU champion beside a GPU champion."""

import json

from ringrift import load_model
from ringrift.engine.config import Config
from ringrift.node.state.formats import NEWEST
from ringrift.train.network import initial_network
from tests.support.integration.cluster import Cluster, StandaloneNode, is_listening
from tests.support.integration.hosts import RINGRIFT, wait_for
from tests.support.integration.wheels import export_commit
from tests.support.simulated_gpu import build_environment
from tests.support.train.damaged_models import save_damaged_model, save_model

CONFIG = Config("hex8", 2)
TIMEOUT_S = 1200.0
SETTINGS = {
    "RINGRIFT_WORKER_KINDS": "evaluation",
    "RINGRIFT_WORKER_SLOTS": "1",
    "RINGRIFT_PIPELINE_CONFIGS": CONFIG.name,
    "RINGRIFT_PIPELINE_INITIAL_MODELS": "random",
}


def read_holders(cluster):
    row = cluster.state().configs.rows[CONFIG.name]
    return row.cpu_champion, row.champion


def fill_both_titles(cluster, directory, small):
    """Promote a small model and then a GPU model, and return their hashes."""
    large = save_model(directory, CONFIG, initial_network(CONFIG, 0, "v3"))
    for model in (small, large):
        cluster.command("import", str(model.path))
        cluster.command("promote", CONFIG.name, model.sha256)
    holders = small.sha256, large.sha256
    wait_for("both titles are held", lambda: read_holders(cluster) == holders, TIMEOUT_S)
    return holders


def get_served_model(host):
    request = {"position": load_model("builtin", config=CONFIG.name).new_game().state}
    curl = f"curl -fs http://127.0.0.1:8780/move -d '{json.dumps(request)}' || true"
    response = host.run("sh", "-c", curl)
    return response and json.loads(response)["model"]["sha256"]


def test_cpu_champion_is_promoted_by_a_panel_and_rolled_back(network):
    cluster = Cluster(network)
    voter = cluster.voters[0]
    cluster.command("config", "set", "promotion.consensus=required")
    gpu, *cpus = (network.add_host(name) for name in ("gpu", "cpu1", "cpu2"))
    gpu.env |= build_environment()
    for host in (gpu, *cpus):
        host.env |= SETTINGS
        cluster.start_worker(host, "h100" if host is gpu else "cpu")
        wait_for(f"{host.name} joins", lambda host=host: cluster.member(host), TIMEOUT_S)
    weak = save_damaged_model(voter.home, CONFIG, 0.5)
    small, large = fill_both_titles(cluster, voter.home, weak)
    voter.start(RINGRIFT, "serve", "cpu-champion", "--config", CONFIG.name)

    cluster.command("import", f"{CONFIG.name}:builtin")
    [strong] = cluster.state().models.rows.keys() - {small, large}
    wait_for("a panel opens", lambda: cluster.state().panels.find_open(strong), TIMEOUT_S)
    wait_for("the stronger model wins", lambda: read_holders(cluster)[0] == strong, TIMEOUT_S)
    wait_for("it is served", lambda: get_served_model(voter) == strong)

    cluster.command("rollback", CONFIG.name, "--title", "cpu-champion")
    wait_for("its predecessor is served", lambda: get_served_model(voter) == small)
    assert read_holders(cluster) == (small, large)


def test_upgrade_from_release_0_4_keeps_both_titles(network, tmp_path):
    host = network.add_host("node")
    host.env |= build_environment() | SETTINGS
    path = host.env["PYTHONPATH"]
    host.env["PYTHONPATH"] = f"{export_commit('f22057c', tmp_path)}:{path}"
    node = StandaloneNode(host, "cuda")
    node.command("drain", "--detach")
    # That release cannot load the built-in model's version of the lookahead features.
    small = save_model(host.home, CONFIG, initial_network(CONFIG, 0, "scout"))
    holders = fill_both_titles(node, host.home, small)
    assert node.state().parameters.current.format == 16
    host.terminate()
    wait_for("the node stops", lambda: not is_listening(host))

    host.env["PYTHONPATH"] = path
    node = StandaloneNode(host, "cuda")
    wait_for("the new format", lambda: node.state().parameters.current.format == NEWEST)
    assert read_holders(node) == holders
