"""Network presets, output shapes, optional heads and initialization."""

import pytest
import torch

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.state import tables_for
from ringrift.train.network import (
    PRESETS,
    Architecture,
    ArchitectureError,
    Network,
    Outputs,
    architecture_for,
    build_board,
    initial_network,
)
from ringrift.wire.presets import GROWTH_STEPS

HEX8 = Config.parse("hex8_2p")
HEADS = ("owner", "eliminations")
# A small, fast architecture that uses every layer type.
ALL_LAYERS = {
    "blocks": 2,
    "channels": 16,
    "squeeze": 4,
    "pooling_every": 2,
    "attention": 1,
    "attention_heads": 2,
    "dropout": 0.1,
    **dict.fromkeys(HEADS, True),
}


def random_planes(network: Network, batch: int, seed: int = 0) -> torch.Tensor:
    a = network.architecture
    generator = torch.Generator().manual_seed(seed)
    return torch.rand(batch, a.planes, a.height, a.width, generator=generator)


def shapes(outputs: Outputs) -> list[tuple[int, ...] | None]:
    return [None if tensor is None else tuple(tensor.shape) for tensor in outputs]


BOARDS = ("square8_4p", "hex8_2p", "square19_3p", "hexagonal_4p")


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "preset"),
    [
        *(
            (board, preset)
            for board in BOARDS
            for preset in PRESETS
            if preset not in ("tiny", *GROWTH_STEPS)
        ),
        *((config.name, "tiny") for config in CONFIGS),
    ],
)
def test_output_shapes_for_every_preset_and_board(name: str, preset: str):
    config = Config.parse(name)
    t = tables_for(config)
    architecture = architecture_for(config, preset, **dict.fromkeys(HEADS, True))
    board = build_board(t)
    with torch.device("meta"):
        network = Network(architecture, board)
    network.to("meta").eval()
    scalars = torch.zeros(2, architecture.scalars, device="meta") if architecture.scalars else None
    batch = torch.zeros(2, t.planes, t.height, t.width, device="meta")
    n = config.players
    assert shapes(network(batch, scalars, auxiliary=True)) == [
        (2, t.actions),
        (2, n),
        (2, n, n) if n > 2 else None,
        (2, t.cells, 1 + n),
        (2, n),
    ]


@pytest.mark.extended
@pytest.mark.parametrize("preset", ["scout", "tiny", "v2", "v4", "v5-heavy"])
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
def test_presets_produce_finite_nonzero_gradients(config: str, preset: str):
    network = initial_network(Config.parse(config), 1, preset)
    count = network.architecture.scalars
    scalars = torch.rand(2, count) if count else None
    outputs = network.train()(random_planes(network, 2), scalars)
    torch.autograd.backward(outputs.policy.square().mean() + outputs.wins[:, 0].sum())
    (stem,) = network.trunk.stem.filter.parameters()
    gradient = stem.grad
    assert gradient is not None and bool(torch.isfinite(gradient).all())
    assert float(gradient.abs().max()) > 0


@pytest.mark.extended
def test_parameter_counts_match_the_documentation():
    """docs/reference/networks.md lists these counts, in millions, for hex8_2p."""
    expected = {"tiny": 0.16, "tiny64": 0.27, "v2": 0.83, "v3": 6.67, "v4": 2.71, "v5": 3.80}
    expected |= {"v5-heavy": 3.85, "v5-heavy-large": 15.86, "scout": 0.04, "scout64": 0.25}
    expected |= {"scout32": 0.07, "scout48": 0.15}
    assert set(expected) == set(PRESETS)
    board = build_board(tables_for(HEX8))
    for preset, millions in expected.items():
        with torch.device("meta"):
            network = Network(architecture_for(HEX8, preset), board)
        count = sum(parameter.numel() for parameter in network.parameters())
        assert abs(count / 1e6 - millions) < 0.01, preset


def test_disabled_head_has_no_parameters_or_output():
    plain = initial_network(HEX8, 1, blocks=1, channels=16)
    assert not [name for name in plain.state_dict() if name.startswith("auxiliary")]
    for head in HEADS:
        network = initial_network(HEX8, 1, "tiny", blocks=1, channels=16, **{head: True})
        added = network.state_dict().keys() - plain.state_dict().keys()
        assert added == {f"auxiliary.{head}.weight", f"auxiliary.{head}.bias"}
        network.eval()
        assert shapes(network(random_planes(network, 1)))[3:] == [None] * 2
        auxiliary = network(random_planes(network, 1), auxiliary=True)._asdict()
        assert [name for name in HEADS if auxiliary[name] is not None] == [head]
        # Adding a head must not change the trunk's initialization, so that ablations are
        # comparable.
        stems = (next(n.trunk.stem.filter.parameters()) for n in (plain, network))
        assert torch.equal(*stems)


def test_untrained_network_is_nearly_uniform():
    for config, preset in (("hex8_2p", "tiny"), ("square8_4p", "v5")):
        network = initial_network(Config.parse(config), 5, preset).eval()
        with torch.no_grad():
            outputs = network(random_planes(network, 4))
        assert float(outputs.policy.abs().max()) < 2.5
        assert float(outputs.wins.abs().max()) == 0
        assert outputs.ranks is None or float(outputs.ranks.abs().max()) == 0


def test_initialization_is_determined_by_the_seed():
    one, same, other = (
        initial_network(HEX8, seed, "tiny", **ALL_LAYERS, scalars=3).state_dict()
        for seed in (3, 3, 4)
    )
    assert all(torch.equal(one[name], same[name]) for name in one)
    assert not torch.equal(one["trunk.attention.places"], other["trunk.attention.places"])
    weights = [name for name in one if "filter" in name]
    assert not any(torch.equal(one[name], other[name]) for name in weights)


def test_outputs_are_independent_of_other_batch_entries():
    network = initial_network(HEX8, 2, "tiny", **ALL_LAYERS).eval()
    batch = random_planes(network, 5)
    together = network(batch, auxiliary=True)
    alone = [network(batch[i : i + 1], auxiliary=True) for i in range(5)]
    for index, tensor in enumerate(together):
        if tensor is not None:
            parts = torch.cat([outputs[index] for outputs in alone])
            assert torch.allclose(tensor, parts, atol=1e-5)


def test_scalars_affect_outputs_and_must_match_the_architecture():
    network = initial_network(HEX8, 1, blocks=1, channels=16, scalars=3).eval()
    batch = random_planes(network, 2)
    assert network.trunk.film is not None
    with torch.no_grad():
        network.trunk.film.out.weight.normal_(generator=torch.Generator().manual_seed(0))
        one, other = network(batch, torch.zeros(2, 3)), network(batch, torch.ones(2, 3))
    assert not torch.allclose(one.policy, other.policy)
    for wrong in (None, torch.zeros(2, 4)):
        with pytest.raises(ArchitectureError, match="expects 3 scalars"):
            network(batch, wrong)
    plain = initial_network(HEX8, 1, blocks=1, channels=16)
    with pytest.raises(ArchitectureError, match="expects 0 scalars"):
        plain(batch, torch.zeros(2, 3))


@pytest.mark.parametrize(
    ("preset", "changes", "expected"),
    [
        ("v9", {}, "preset 'v9'.*scout"),
        ("tiny", {"chanels": 3}, "unknown field `chanels`"),
        ("tiny", {"channels": 0}, r"channels"),
        ("tiny", {"blocks": 1.5}, r"blocks"),
        ("tiny", {"players": 3}, "players.*hex8_2p"),
        ("tiny", {"stem": 4}, "stem 4"),
        ("tiny", {"squeeze": 64}, "squeeze 64.*48"),
        ("v4", {"attention_heads": 3}, "attention_heads 3.*128"),
    ],
)
def test_invalid_architecture_is_rejected(preset: str, changes: dict[str, float], expected: str):
    with pytest.raises(ArchitectureError, match=expected) as error:
        architecture_for(HEX8, preset, **changes)
    assert str(error.value).count("\n") == 0


def test_overrides_are_stored_in_the_architecture():
    architecture = architecture_for(HEX8, "tiny", **ALL_LAYERS, scalars=3)
    assert all(getattr(architecture, name) == value for name, value in ALL_LAYERS.items())
    assert isinstance(architecture, Architecture) and architecture.planes == tables_for(HEX8).planes
