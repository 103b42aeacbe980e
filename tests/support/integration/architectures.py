"""Take a network architecture through the whole pipeline on a real node."""

from ringrift.cluster.state.state import ClusterState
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
        "FULL_ROOT_MOVES": 2, "CHEAP_ROOT_MOVES": 2, "EVALUATION_SHARE": 0,
        "SELFPLAY_GAMES_PER_ITEM": 4, "PARALLEL_GAMES": 4, "GAMES_PER_SHARD": 4,
    }  # fmt: skip
    host.env |= {f"RINGRIFT_PIPELINE_{name}": str(value) for name, value in settings.items()}
    node = StandaloneNode(host, "laptop")

    def find_model():
        return next((m for m in node.state().models.rows.values() if m.track == preset), None)

    model = wait_for("it is trained", find_model, LEARNING_TIMEOUT_S)
    assert model.provenance.architecture == (TRUNKS | LOOKAHEAD_TRUNKS)[preset]
    assert find_preset(model.provenance.architecture) == preset
    limits = (f"pipeline.{name}_new_samples=1000000" for name in ("min", "max"))
    node.command("config", "set", *limits)

    # A promotion test between architectures searches deeply, which takes half an hour on one core.
    node.command("promote", CONFIG, model.sha256)
    match = ("--kind", "evaluation", "--model", model.sha256, "--against", "random-1")
    node.command("work", "add", CONFIG, *match)
    wait_for(
        "it is evaluated",
        lambda: node.state().models.rows[model.sha256].matches,
        LEARNING_TIMEOUT_S,
    )

    def promote_until_it_plays() -> bool:
        state = node.state()
        if state.configs.rows[CONFIG].champion != model.sha256:  # A candidate may replace it.
            node.command("promote", CONFIG, model.sha256)
            return False
        track = {each.sha256 for each in state.models.rows.values() if each.track == preset}
        return bool(track & list_sources(state))

    wait_for("it plays", promote_until_it_plays, LEARNING_TIMEOUT_S)
    assert not [item for item in node.state().work.rows.values() if item.state == "failed"]
