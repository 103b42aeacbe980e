"""8-bit convolutions are exact in integers, and give the same bits on every CPU."""

import hashlib

import numpy as np
import pytest
import torch

from ringrift.builtin import ladder
from ringrift.engine.compiler.jit import TARGET_FEATURES, numba
from ringrift.engine.compiler.vectors import Emitter
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.cpu import int8_convolution, int8_products
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.fused import FusedNetwork
from ringrift.train.cpu.int8_convolution import allocate_workspace, quantize_weights
from ringrift.train.cpu.int8_products import MAX_ACTIVATION, fit_registers, select_instruction_set
from ringrift.train.cpu.tile import make_tile
from ringrift.train.data.positions import generate_positions
from ringrift.train.network.weights import load_weights
from tests.support.train.networks import HEX8, random_planes, randomized_network

pytestmark = pytest.mark.extended

CHANNELS = 32
TILE = make_tile(4, 1, 16)


def draw_filter(rng):
    """Return a filter whose first outputs have the largest possible sums."""
    weight = rng.standard_normal((7, CHANNELS, CHANNELS)).astype(np.float32)
    weight[:, :, 0] = 1
    weight[:, :, 1] = -1
    weight[:, :, 2] = np.arange(CHANNELS) % 4 < 2
    weight[:, :, 3] = 0
    return weight


@pytest.mark.parametrize("name", int8_products._INSTRUCTION_SETS)
def test_instruction_set_sums_without_overflow(name, instead):
    if name not in (*TARGET_FEATURES, "portable"):
        pytest.skip("This CPU lacks the instructions.")
    instead(select_instruction_set, lambda _lanes: name)
    multiply_taps = int8_convolution._multiply_taps
    convolve = numba.njit(lambda a, b, c, d, e, f: multiply_taps(TILE, a, b, c, d, 1.0, e, -1e9, f))
    t, rng = tables_for(HEX8), np.random.default_rng(0)
    w = allocate_workspace(t.xy.astype(np.int64), True, CHANNELS)
    w.inputs[: t.cells] = rng.integers(MAX_ACTIVATION + 1, size=(t.cells, CHANNELS))
    w.inputs[: t.cells // 2] = MAX_ACTIVATION
    weight = draw_filter(rng)
    packed, steps = quantize_weights(weight, CHANNELS, TILE)
    ones, zeros = np.ones(CHANNELS, np.float32), np.zeros(CHANNELS, np.float32)
    out = np.zeros((t.cells, CHANNELS), np.float32)

    convolve(w.inputs, w.neighbors, packed, ones, zeros, out)

    rounded = packed.transpose(1, 2, 3, 5, 0, 4).reshape(weight.shape).astype(np.int64)
    assert np.all(np.abs(rounded * steps - weight) <= 0.501 * steps)
    inputs = w.inputs[w.neighbors // CHANNELS].astype(np.int64)
    assert np.array_equal(out, np.einsum("cti,tio->co", inputs, rounded))


@pytest.mark.parametrize(
    ("name", "shape", "rows", "strips_per_pass"),
    [
        ("avx2", (6, 2, 8), 1, 2),
        ("avx2", (4, 3, 8), 1, 1),
        ("avx512bw", (8, 2, 16), 8, 1),
        ("avx512bw", (6, 4, 16), 2, 1),
        ("avx512vnni", (6, 4, 16), 6, 1),
        ("dotprod", (6, 2, 8), 6, 1),
    ],
)
def test_tile_shrinks_only_if_its_sums_would_spill(name, shape, rows, strips_per_pass, instead):
    instead(select_instruction_set, lambda _lanes: name)
    fitted, strips = fit_registers(Emitter(None, *shape))
    assert (fitted.rows, strips) == (rows, strips_per_pass)


@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p", "square19_2p", "hexagonal_4p"])
@pytest.mark.parametrize(
    "changes", [{}, {"squeeze": 0, "stem": 1, "channels": 20}, {"channels": 48}]
)
def test_outputs_are_close_to_pytorch(config, changes):
    network = randomized_network(Config.parse(config), **changes)
    torch.nn.init.normal_(network.value.wins.weight, 0, 0.05, torch.Generator().manual_seed(0))
    planes = torch.as_tensor(random_planes(network, 7))
    found = FusedNetwork(fold_batch_norm(network), quantized=True)(planes)
    with torch.inference_mode():
        expected = network(planes)
    assert 0 < (found.policy - expected.policy).norm() < 0.03 * expected.policy.norm()
    np.testing.assert_allclose(found.wins.softmax(1), expected.wins.softmax(1), atol=0.02)


@pytest.mark.parametrize("channels", [20, 40, 72])
def test_width_may_be_unaligned_without_avx512(channels, monkeypatch):
    """One of these CPUs' tiles has 24 channels, and 8-bit products come in groups of 16."""
    network = randomized_network(HEX8, channels=channels)
    planes = torch.as_tensor(random_planes(network, 3))
    monkeypatch.setattr(torch.backends.cpu, "get_cpu_capability", lambda: "AVX2")
    found = FusedNetwork(fold_batch_norm(network), quantized=True)(planes).policy
    with torch.inference_mode():
        expected = network(planes).policy
    assert (found - expected).norm() < 0.03 * expected.norm()


def test_values_have_the_same_bits_on_every_cpu():
    """A fused multiply-add, or a sum in an order that depends on the vectors, would change them."""
    _, network = load_weights(ladder.MODEL_PATH, HEX8, ladder.MODEL_SHA256)
    wins = FusedNetwork(fold_batch_norm(network), quantized=True)(generate_positions(HEX8, 64)).wins
    assert hashlib.sha256(wins.numpy().tobytes()).hexdigest()[:16] == "09fbc588f1c5fefc"
