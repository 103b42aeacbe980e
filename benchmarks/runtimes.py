"""Compare 8-bit inference with ONNX Runtime and OpenVINO, on one core.

    pip install onnx onnxruntime openvino nncf
    python -m benchmarks.runtimes [CONFIG ...] [--presets scout scout64]

The peers cannot compute lookahead features, so every runtime gets them ready-made. ringrift
computes as many logits as a placement has. Each peer runs in float and in its own 8 bits, and a
batch of 64 also in chunks that stay in the cache. The speedup is over the fastest of those.

The peak is the rate of the same 8-bit instructions on operands that stay in the L1 cache. Taps that
are off the board do not count towards a convolution's rate.
"""

import argparse
import tempfile
import time
from collections.abc import Callable
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np
import torch

from benchmarks import onnx_peer
from benchmarks.inference import sample_positions, time_rounds
from ringrift.engine.compiler.jit import numba
from ringrift.engine.compiler.vectors import Array, Emitter, Scalar, Tile, simd_intrinsic
from ringrift.engine.config import Config
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.fused import FusedNetwork, evaluate_pass
from ringrift.train.cpu.fused_kernels import compute_logits
from ringrift.train.cpu.int8_convolution import (
    Int8Workspace,
    allocate_workspace,
    convolve_int8,
    quantize_weights,
)
from ringrift.train.cpu.int8_products import (
    GROUP_CHANNELS,
    GROUP_QUADS,
    QUAD,
    TileSums,
    fit_registers,
    select_instruction_set,
)
from ringrift.train.cpu.tile import aligned_zeros, select_tile, tile_width
from ringrift.train.lookahead.features import compute_features
from ringrift.train.network import Network, initial_network
from ringrift.train.search.tree import WIN_SHARE

CHUNKS = {1: (1,), 64: (64, 8)}
"""The chunk sizes that the peers try for each batch size."""
LOGITS_PER_POSITION = 150
MAX_PEER_ERROR = 0.1
REPEATS = 100
PEAK_GROUPS = 96_000
MIN_ROUNDS = 20


def create_network(config: Config, preset: str) -> Network:
    """Return a folded network. The exporter would merge its biases if they were all 0."""
    network = initial_network(config, 0, preset, lookahead_version=2)
    generator = torch.Generator().manual_seed(0)
    for parameter in network.parameters():
        parameter += 0.01 * torch.randn(parameter.shape, generator=generator)
    return fold_batch_norm(network)


def prepare_ours(folded: Network, batches: list[np.ndarray]) -> list[Callable[[], np.ndarray]]:
    """Return a function for each batch. Like a peer's calls, they share one set of weights."""
    network = FusedNetwork(folded, quantized=True)
    shared = network.create_pass(1)
    return [prepare_batch(network, shared, planes) for planes in batches]


def prepare_batch(
    network: FusedNetwork, shared: tuple, planes: np.ndarray
) -> Callable[[], np.ndarray]:
    """Return a function that evaluates a batch as the search loop does, and returns its wins."""
    count = len(planes)
    single, lookahead, tile = shared
    by_cell, overall = compute_features(lookahead, planes)
    outputs = {
        name: aligned_zeros(count, *getattr(single, name).shape[1:])
        for name in ("features", "seats", "utilities")
    }
    compiled = single._replace(by_cell=by_cell, overall=overall, trusts_flags=0, **outputs)
    logits = np.zeros((count, network.actions), np.float32)
    wanted = (np.arange(count)[:, None] * network.actions + np.arange(LOGITS_PER_POSITION)).ravel()
    flat = planes.reshape(*planes.shape[:2], -1)

    def evaluate() -> np.ndarray:
        evaluate_pass(compiled, tile, flat, WIN_SHARE)
        compute_logits(compiled.policy, tile, compiled.features, wanted, logits)
        return compiled.seats

    return evaluate


def run_all(calls: list[Callable[[], np.ndarray]]) -> list[np.ndarray]:
    return [call() for call in calls]


def compare(folded: Network, planes: np.ndarray, batch: int) -> str:
    """Time all of `planes` in batches, after checking each runtime against PyTorch."""
    expected = folded(torch.as_tensor(planes)).wins.softmax(1).numpy()
    ours = prepare_ours(folded, np.split(planes, len(planes) // batch))
    found = np.concatenate([call()[:, : expected.shape[1]] for call in ours])
    np.testing.assert_allclose(found, expected, atol=MAX_PEER_ERROR)
    inputs = onnx_peer.build_grid_inputs(folded, planes)
    peers = {}
    for size in CHUNKS[batch]:
        chunks = np.split(inputs, len(inputs) // size)
        with tempfile.TemporaryDirectory() as directory:
            for name, run in onnx_peer.build_peers(folded, chunks, Path(directory)):
                wins = torch.cat([torch.tensor(run(chunk)) for chunk in chunks]).softmax(1)
                np.testing.assert_allclose(wins, expected, atol=MAX_PEER_ERROR, err_msg=name)
                peers[f"{name} by {size}"] = [partial(run, chunk) for chunk in chunks]
    runs = [partial(run_all, calls) for calls in (ours, *peers.values())]
    # A peer may compute on another thread.
    seconds = time_rounds(runs, MIN_ROUNDS, time.process_time)
    ours_us, *peers_us = 1e6 * np.median(seconds, axis=1) / len(planes)
    times = ", ".join(f"{name} {us:.1f}" for name, us in zip(peers, peers_us, strict=True))
    return f"{ours_us:.1f} µs, {min(peers_us) / ours_us:.1f}× the fastest peer ({times})"


# A `kernel` would be cached, and its key does not cover the code that it calls in `train.cpu`.
@numba.njit
def repeat_convolution(
    tile: Tile, w: Int8Workspace, x: np.ndarray, weight: np.ndarray, steps: np.ndarray
) -> None:
    for _ in range(REPEATS):
        convolve_int8(tile, w, x[0], weight, steps, steps, 0.0, x[1])


@simd_intrinsic
def add_products(code: Emitter, x: Array, weight: Array, count: Scalar, out: Array) -> None:
    """Add the products of `count` groups of one row and strip, from operands in the L1 cache."""
    code, strips_per_pass = fit_registers(code)
    tiles = [TileSums(code) for _ in range(strips_per_pass)]
    with code.count(count, code.rows * strips_per_pass) as step:
        # Switch operands every 32 groups, because the compiler would hoist constant products.
        at = code.build.and_(code.build.lshr(step, step.type(5)), step.type(1))
        groups = weight.view(2, strips_per_pass, GROUP_QUADS, code.columns.stop, QUAD)[at]
        rows = x.view(2, code.rows, GROUP_CHANNELS)[at]
        for strip, sums in enumerate(tiles):
            sums.add_group([rows[row] for row in range(code.rows)], groups[strip])
    for sums, row in product(tiles, range(code.rows)):
        for total in sums.convert_row(row):
            out.add_lanes(total)


@numba.njit
def repeat_products(tile: Tile, x: np.ndarray, weight: np.ndarray, out: np.ndarray) -> None:
    add_products(tile, x, weight, PEAK_GROUPS, out)


def measure_convolution(folded: Network) -> str:
    """Return the rate of a trunk convolution, including the rounding of its inputs."""
    channels, board = folded.architecture.channels, folded.board
    tile = select_tile(channels)
    w = allocate_workspace(board.xy.numpy(), board.hexagonal, channels)
    shape = (w.neighbors.shape[1], channels, channels)
    weight, steps = quantize_weights(np.ones(shape, np.float32), channels, tile)
    x = aligned_zeros(2, board.cells + 1, channels)
    convolve = partial(repeat_convolution, tile, w, x, weight, steps)
    multiply = partial(repeat_products, tile, w.inputs.ravel(), weight.ravel(), x[1, 0])
    seconds, peak_seconds = time_rounds([convolve, multiply], MIN_ROUNDS).min(axis=1)
    taps_on_board = np.count_nonzero(w.neighbors < board.cells * channels)
    rate = REPEATS * taps_on_board * channels**2 / seconds
    peak = PEAK_GROUPS * GROUP_CHANNELS * tile_width(tile) / peak_seconds
    return (
        f"{rate / 1e9:.0f} billion multiply-adds per second, {rate / peak:.0%} of the peak of "
        f"{select_instruction_set()}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="*", default=["hex8_2p", "square8_2p"])
    parser.add_argument("--presets", nargs="+", default=["scout", "scout64"])
    options = parser.parse_args()
    torch.set_num_threads(1)
    torch.set_grad_enabled(False)
    for config in map(Config.parse, options.configs):
        planes = sample_positions(config)
        for preset in options.presets:
            folded, label = create_network(config, preset), f"{config.name} {preset}"
            print(f"{label} convolution: {measure_convolution(folded)}", flush=True)
            for batch in CHUNKS:
                print(f"{label} batch {batch}: {compare(folded, planes, batch)}", flush=True)


if __name__ == "__main__":
    main()
