"""Take a network architecture through the whole pipeline on a real node."""

from ringrift.node.state.state import ClusterState
from ringrift.wire.job import Preset
from ringrift.wire.presets import LOOKAHEAD_TRUNKS, TRUNKS, find_preset
from tests.support.integration.cluster import StandaloneNode
from tests.support.integration.hosts import Network, wait_for

CONFIG = "hex8_2p"
LEARNING_TIMEOUT_S = 3600.0
SMALL_PRESETS: tuple[Preset, ...] = ("scout", "scout64", "tiny", "tiny64", "v2")
"""The presets that a CPU takes through the pipeline in about a minute."""


def list_sources(state: ClusterState) -> set[str]:
    return {shard.facts.source for shard in state.shards.rows.values()}


def assert_architecture_works(network: Network, preset: Preset) -> None:
    """Assert that a model is trained, evaluated and used for self-play without a failed job."""
    host = network.add_host("node")
    settings = {
        "EXTRA_NETWORKS": preset, "MIN_NEW_SAMPLES": 20, "MAX_REUSE": 1, "BATCH_SIZE": 16,
        "FULL_SIMULATIONS": 2, "CHEAP_SIMULATIONS": 2, "EVALUATION_SIMULATIONS": 2,
        "FULL_ROOT_MOVES": 2, "CHEAP_ROOT_MOVES": 2, "EVALUATION_SHARE": 1,
        "SELFPLAY_GAMES_PER_ITEM": 4, "PARALLEL_GAMES": 4, "GAMES_PER_SHARD": 4,
    }  # fmt: skip
    host.env |= {f"RINGRIFT_PIPELINE_{name}": str(value) for name, value in settings.items()}
    node = StandaloneNode(host, "laptop")

    def find_model(*, evaluated: bool):
        models = node.state().models.rows.values()
        return next((m for m in models if m.track == preset and (m.matches or not evaluated)), None)

    wait_for("it is trained", lambda: find_model(evaluated=False))
    limits = (f"pipeline.{name}_new_samples=1000000" for name in ("min", "max"))
    node.command("config", "set", *limits)
    model = wait_for("it is evaluated", lambda: find_model(evaluated=True), LEARNING_TIMEOUT_S)
    assert model.provenance.architecture == (TRUNKS | LOOKAHEAD_TRUNKS)[preset]
    assert find_preset(model.provenance.architecture) == preset

    def is_settled() -> bool:  # Otherwise another candidate could replace the new champion.
        state = node.state()
        return not state.models.with_verdict(CONFIG, None) and not state.work.live(
            CONFIG, "training"
        )

    wait_for("every candidate has a verdict", is_settled, LEARNING_TIMEOUT_S)
    node.command("promote", CONFIG, model.sha256)
    wait_for("it plays", lambda: model.sha256 in list_sources(node.state()), LEARNING_TIMEOUT_S)
    assert not [item for item in node.state().work.rows.values() if item.state == "failed"]
