"""Players keep a fast, improving model after a GPU model is promoted. Needs Linux and root."""

import json

from ringrift import load_model
from ringrift.engine.config import Config
from ringrift.player.levels import get_level
from ringrift.train.network import initial_network
from tests.support.integration.cluster import StandaloneNode
from tests.support.integration.hosts import RINGRIFT, Network, wait_for
from tests.support.simulated_gpu import build_environment
from tests.support.train.damaged_models import save_damaged_model, save_model

CONFIG = Config("hexagonal", 2)
TIMEOUT_S = 3600.0
URL = "http://127.0.0.1:8780"


def play_opening():
    """Return a position after the first turn, which costs several times the budget."""
    model = load_model("builtin", config=CONFIG.name)
    game = model.new_game()
    for _ in range(20):
        game.play(model.best_move(game, simulations=2))
    return game.state


def test_cpu_champion_stays_fast_and_follows_only_stronger_models(network: Network) -> None:
    host = network.add_host("node")
    host.env |= build_environment() | {
        "RINGRIFT_WORKER_KINDS": "evaluation",
        "RINGRIFT_PIPELINE_CONFIGS": CONFIG.name,
        "RINGRIFT_PIPELINE_INITIAL_MODELS": "random",
        "RINGRIFT_PIPELINE_EVALUATION_SHARE": "1",
    }
    node = StandaloneNode(host, "cuda")
    first, weak = (save_damaged_model(host.home, CONFIG, 0.5, seed) for seed in range(2))
    large = save_model(host.home, CONFIG, initial_network(CONFIG, 0, "v3", outlook=True))
    node.command("drain")  # Matches on the simulated GPU would take the move server's core.
    for model in (first, large):
        node.command("import", str(model.path))
        node.command("promote", CONFIG.name, model.sha256)
    host.start(RINGRIFT, "serve", "cpu-champion", "--profile", "cuda")
    simulations = get_level(9).get_simulations(CONFIG.name)
    request = {"position": play_opening(), "simulations": simulations}

    def get_served_model() -> str | None:
        curl = f"curl -fs {URL}/move -d '{json.dumps(request)}' || true"
        if not (response := host.run("sh", "-c", curl)):
            return None
        move = json.loads(response)
        assert not move["timed_out"]
        return move["model"]["sha256"]

    assert wait_for("a move is served", get_served_model) == first.sha256
    node.command("import", f"{CONFIG.name}:builtin")
    node.command("undrain")
    [strong] = node.state().models.rows.keys() - {first.sha256, large.sha256}
    wait_for(
        "the stronger model wins",
        lambda: node.state().configs.rows[CONFIG.name].cpu_champion == strong,
        TIMEOUT_S,
    )
    node.command("drain")
    wait_for("it is served", lambda: get_served_model() == strong)
    node.command("undrain")
    node.command("import", str(weak.path))
    wait_for(
        "the weaker model loses", lambda: node.state().models.rows[weak.sha256].verdict, TIMEOUT_S
    )
    node.command("drain")
    assert node.state().configs.rows[CONFIG.name].champion == large.sha256
    assert get_served_model() == strong
