"""Time the ways to compute a hexagonal convolution on a GPU, for `ringrift doctor gpu`."""

import time
from collections.abc import Callable
from typing import Final

import torch
from torch import Tensor
from torch.nn import functional

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.inference.autotune import has_native_bfloat16
from ringrift.train.network import PRESETS
from ringrift.train.network.layers import build_board, gather_cells, gather_rows

_CONFIG: Final = Config("hexagonal", 2)
_BATCH_SIZES: Final = (1, 16, 256)
_MAX_BATCH_S: Final = 0.005
"""A slower batch already hides the launch overhead, so larger batches are not timed."""
_RUNS: Final = 3


def time_hex_convolutions() -> dict[str, float]:
    """Return the seconds that each method needs per position for one `v3` layer.

    Models use "rows". The method "cells" gathers along the middle of three dimensions, and "grid"
    is a standard convolution on the skewed grid, without the mask that a model would need.
    """
    seconds = dict[str, float]()
    for batch in _BATCH_SIZES:
        seconds = {name: _time_call(call) / batch for name, call in _build_methods(batch).items()}
        if max(seconds.values()) * batch > _MAX_BATCH_S:
            break
    return seconds


def _build_methods(batch: int) -> dict[str, Callable[[], Tensor]]:
    device = torch.device("cuda")
    dtype = torch.bfloat16 if has_native_bfloat16(device) else torch.float32
    board = build_board(tables_for(_CONFIG))
    channels = int(PRESETS["v3"]["channels"])
    near = board.neighbour_indices(3).to(device)

    def create(*shape: int) -> Tensor:
        return torch.ones(shape, dtype=dtype, device=device)

    x = create(batch, board.cells, channels)
    weight = create(channels, near.shape[1] * channels)
    grid = create(batch, board.height, board.width, channels).permute(0, 3, 1, 2)
    grid_weight = create(channels, 3, 3, channels).permute(0, 3, 1, 2)
    return {
        "rows": lambda: functional.linear(gather_rows(x, near), weight),
        "cells": lambda: functional.linear(gather_cells(x, near), weight),
        "grid": lambda: functional.conv2d(grid, grid_weight, padding=1),
    }


def _time_call(call: Callable[[], Tensor]) -> float:
    """Return the shortest duration. The first run also loads the kernels."""
    best = float("inf")
    for _ in range(_RUNS):
        torch.cuda.synchronize()
        started = time.perf_counter()
        call()
        torch.cuda.synchronize()
        best = min(best, time.perf_counter() - started)
    return best
