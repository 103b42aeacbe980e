"""Real nodes promote, serve, roll back and upgrade a CPU champion beside a GPU champion."""

import json

from ringrift import Client, load_model
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.titles import get_titles
from ringrift.engine.config import Config
from ringrift.train.network import initial_network
from tests.integration.test_mixed_versions import RELEASE, RELEASE_FORMAT
from tests.support.integration.cluster import Cluster, data_directory, has_intact_file, is_listening
from tests.support.integration.hosts import RINGRIFT, wait_for
from tests.support.integration.wheels import export_commit
from tests.support.paths import ROOT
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


def save_gpu_model(directory):
    return save_model(directory, CONFIG, initial_network(CONFIG, 0, "v3"))


def promote(cluster, model):
    """Import and promote a model, and return its hash."""
    cluster.command("import", str(model.path))
    cluster.command("promote", CONFIG.name, model.sha256)
    return model.sha256


def get_served_model(host):
    request = {"position": load_model("builtin", config=CONFIG.name).new_game().state}
    curl = f"curl -fs http://127.0.0.1:8780/move -d '{json.dumps(request)}' || true"
    response = host.run("sh", "-c", curl)
    return response and json.loads(response)["model"]["sha256"]


def test_cpu_champion_is_promoted_by_a_panel_and_rolled_back(network):
    cluster = Cluster(network)
    voter = cluster.voters[0]
    cluster.command("config", "set", "promotion.consensus=required")
    gpu, *cpus = (network.add_host(name) for name in ("gpu", "cpu1", "cpu2", "cpu3"))
    gpu.env |= build_environment()
    for host in (gpu, *cpus):
        host.env |= SETTINGS
        cluster.start_worker(host, "h100" if host is gpu else "cpu")
        wait_for(f"{host.name} joins", lambda host=host: cluster.member(host), TIMEOUT_S)
    # The GPU only separates the titles. It is simulated, and too slow to finish a rating match of
    # the large model, so a panel that included it could wait for its slot until the timeout.
    cluster.command("drain", gpu.name, "--detach")
    small = promote(cluster, save_damaged_model(voter.home, CONFIG, 0.5))
    large = promote(cluster, save_gpu_model(voter.home))
    wait_for("both titles are held", lambda: read_holders(cluster) == (small, large), TIMEOUT_S)
    voter.start(RINGRIFT, "serve", "cpu-champion", "--config", CONFIG.name)

    cluster.command("import", f"{CONFIG.name}:builtin")
    [strong] = cluster.state().models.rows.keys() - {small, large}
    wait_for("a panel opens", lambda: cluster.state().panels.find_open(strong), TIMEOUT_S)
    wait_for("the stronger model wins", lambda: read_holders(cluster)[0] == strong, TIMEOUT_S)
    wait_for("it is served", lambda: get_served_model(voter) == strong)

    cluster.command("rollback", CONFIG.name, "--title", "cpu-champion")
    wait_for("its predecessor is served", lambda: get_served_model(voter) == small)
    assert read_holders(cluster) == (small, large)


def read_ratings(cluster):
    with Client(data_directory(cluster.voters[0]) / "node.sock") as client:
        models = client.models().models
    return {model.sha256: model.rating for model in models if model.rating.elo is not None}


def restart_voter(voter, *options):
    voter.terminate()
    wait_for(f"{voter.name} stops", lambda: not is_listening(voter))
    voter.start(RINGRIFT, "node", "--data", data_directory(voter), *options)
    wait_for(f"{voter.name} starts", lambda: is_listening(voter))
    with Client(data_directory(voter) / "node.sock") as client:
        wait_for(f"{voter.name} is ready", lambda: client.status().readiness == "ready")


def upgrade(cluster, source, directory):
    """Upgrade the voters one at a time, through release 0.6.0 as the upgrade guide requires."""
    release = export_commit(RELEASE, directory)
    for old, new, target in ((source, release, RELEASE_FORMAT), (release, ROOT, NEWEST)):
        for voter in reversed(cluster.voters):
            voter.env["PYTHONPATH"] = voter.env["PYTHONPATH"].replace(str(old), str(new))
            restart_voter(voter)
        wait_for(
            f"format {target}",
            lambda target=target: cluster.state().parameters.current.format == target,
        )


def test_rolling_upgrade_from_release_0_4_keeps_games_titles_and_ratings(network, tmp_path):
    source = export_commit("f22057c", tmp_path)
    env = {"PYTHONPATH": str(source), "RINGRIFT_PIPELINE_CONFIGS": CONFIG.name}
    cluster = Cluster(network, computing_voters=1, env=env)
    trainer, gpu, _ = cluster.voters
    wait_for(
        "a rated champion", lambda: read_holders(cluster)[1] in read_ratings(cluster), TIMEOUT_S
    )
    # Training continues, but only matches could change the titles and ratings.
    trainer.env["RINGRIFT_WORKER_KINDS"] = "selfplay,training"
    restart_voter(trainer)
    # The titles separate only in a cluster with a GPU.
    cluster.command("drain", gpu.name, "--detach")
    gpu.env |= build_environment()
    gpu.env["PYTHONPATH"] = f"{source}:{gpu.env['PYTHONPATH']}"
    restart_voter(gpu, "--profile", "cuda")
    _, small = read_holders(cluster)
    holders = small, promote(cluster, save_gpu_model(trainer.home))
    wait_for("both titles are held", lambda: read_holders(cluster) == holders)
    before = cluster.state()
    rating = wait_for("the rating", lambda: read_ratings(cluster).get(small))
    assert before.parameters.current.format == 16

    upgrade(cluster, source, tmp_path)
    models = cluster.state().models.rows.keys()
    wait_for("a new model", lambda: cluster.state().models.rows.keys() - models, TIMEOUT_S)

    after = cluster.state()
    assert after.shards.rows.keys() > before.shards.rows.keys()
    assert all(has_intact_file(trainer, sha256) for sha256 in (*before.shards.rows, *holders))
    assert read_holders(cluster) == holders
    assert after.models.rows[small].matches == before.models.rows[small].matches
    # Ratings are computed from those matches, which the two releases weigh differently.
    assert abs(read_ratings(cluster)[small].elo - rating.elo) < 2 * rating.standard_error


def test_rolling_upgrade_from_release_0_5_keeps_both_histories_and_a_running_test(
    network, tmp_path
):
    source = export_commit("be007d8", tmp_path)
    env = {"PYTHONPATH": str(source), "RINGRIFT_PIPELINE_CONFIGS": CONFIG.name}
    cluster = Cluster(network, env=env)
    evaluator, gpu, _ = cluster.voters
    cluster.configure(rating_precision=0)
    evaluator.env |= SETTINGS
    restart_voter(evaluator)
    cluster.command("drain", gpu.name, "--detach")
    gpu.env |= build_environment()
    gpu.env["PYTHONPATH"] = f"{source}:{gpu.env['PYTHONPATH']}"
    restart_voter(gpu, "--profile", "cuda")
    first, second, equal = (save_damaged_model(gpu.home, CONFIG, 0.02, seed) for seed in range(3))
    small = [promote(cluster, model) for model in (first, second)]
    holders = small[-1], promote(cluster, save_gpu_model(gpu.home))
    wait_for("both titles are held", lambda: read_holders(cluster) == holders)

    def count_openings():
        match = cluster.state().models.rows[equal.sha256].matches.get(second.sha256)
        return 0 if match is None else sum(match.histogram)

    # Without self-play there is no budget, so a close test waits after its first games.
    cluster.command("import", str(equal.path))
    openings = wait_for("the test starts", count_openings, TIMEOUT_S)
    assert cluster.state().parameters.current.format == 17

    upgrade(cluster, source, tmp_path)
    state = cluster.state()
    titles = get_titles(state.configs, CONFIG.name)
    assert read_holders(cluster) == holders
    assert titles["champion"].former == tuple(small)
    assert titles["cpu-champion"].former == (first.sha256,)
    assert state.models.rows[equal.sha256].verdict is None
    assert count_openings() >= openings

    openings = count_openings()
    cluster.configure(evaluation_share=1)
    wait_for("the test continues", lambda: count_openings() > openings, TIMEOUT_S)
    assert cluster.state().models.title_tests[equal.sha256] == {"cpu-champion": second.sha256}
    cluster.command("rollback", CONFIG.name, "--title", "cpu-champion")
    wait_for("the rollback", lambda: read_holders(cluster) == (first.sha256, holders[1]))
