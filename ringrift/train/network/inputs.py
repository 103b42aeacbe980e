"""Pack input planes and their lookahead features into one array for a GPU.

The features need the game rules, so they are computed on CPUs: by each search process during
inference, and by the loader's threads during training. A packed position is the concatenation of
its flattened planes, cell features and global features.
"""

import numpy as np
import torch
from torch import Tensor

from ringrift.engine.compiler.vectors import Floats
from ringrift.engine.state import Tables
from ringrift.train.lookahead.features import (
    CELL_FEATURES,
    LookaheadScratch,
    compute_features,
    lookahead_size,
)


def _list_section_sizes(t: Tables) -> list[int]:
    global_features = lookahead_size(t.players) - CELL_FEATURES
    return [t.planes * t.height * t.width, t.cells * CELL_FEATURES, global_features]


def packed_size(t: Tables) -> int:
    """Return the number of values in a packed position."""
    return sum(_list_section_sizes(t))


def pack_inputs(scratch: LookaheadScratch, planes: Floats, out: Floats | None = None) -> Floats:
    """Compute the features of `planes` [B, P, H, W] and return float32[B, packed_size].

    The result is written to `out` if it is given.
    """
    sizes = _list_section_sizes(scratch.tables)
    sections = zip((planes, *compute_features(scratch, planes)), sizes, strict=True)
    return np.concatenate([part.reshape(len(planes), size) for part, size in sections], 1, out)


def unpack_inputs(t: Tables, packed: Tensor) -> tuple[Tensor, Tensor]:
    """Split packed positions into planes [B, P, H, W] and features [B, cells, F]."""
    planes, by_cell, overall = packed.split_with_sizes(_list_section_sizes(t), 1)
    features = [
        by_cell.reshape(-1, t.cells, CELL_FEATURES),
        overall[:, None].expand(-1, t.cells, -1),
    ]
    return planes.reshape(-1, t.planes, t.height, t.width), torch.cat(features, 2)
