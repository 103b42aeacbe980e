"""Inputs on which a model's precisions and backends are compared."""

from functools import lru_cache

import numpy as np
import torch
from torch import Tensor

from ringrift.engine.config import BOARDS, Config
from ringrift.engine.state import tables_for
from ringrift.train.data.positions import generate_positions
from ringrift.train.network import Architecture


def draw_random_inputs(count: int, *shape: int) -> Tensor:
    """Return synthetic inputs, which are good enough for timing."""
    noise = np.random.default_rng(0).random((count, *shape))
    return torch.as_tensor((noise < 0.2).astype(np.float32))


def build_check_planes(a: Architecture, count: int) -> Tensor:
    """Return game positions. On random inputs, a trained model's rounding error is much larger."""
    for board in BOARDS.values():
        config = Config(board.name, a.players)
        if board.side == a.height == a.width and tables_for(config).planes == a.planes:
            return _generate_once(config, count)
    return draw_random_inputs(count, a.planes, a.height, a.width)  # It fits no configuration.


# The largest board needs 80 MB, and over a second, for a GPU's batch.
_generate_once = lru_cache(maxsize=2)(generate_positions)
