"""The PyTorch module for networks with lookahead features, which `features` defines."""

import numpy as np
import torch
from torch import Tensor, nn
from torch.fx.experimental.proxy_tensor import get_proxy_mode
from torch.nn import functional

from ringrift.engine.config import Config
from ringrift.engine.state import PLACE_PLANES, Tables, tables_for
from ringrift.train.lookahead.features import (
    BEST,
    CUT_OFF,
    DECLINED,
    KINDS,
    LAND,
    LEAVE,
    PLACE_ONE,
    PLACE_TWO,
    LookaheadScratch,
    lookahead_size,
    new_lookahead_scratch,
    write_lookahead_features,
)

__all__ = [
    "BEST",
    "CUT_OFF",
    "DECLINED",
    "KINDS",
    "LAND",
    "LEAVE",
    "PLACE_ONE",
    "PLACE_TWO",
    "Lookahead",
    "LookaheadScratch",
    "lookahead_size",
    "new_lookahead_scratch",
    "write_lookahead_features",
]


class Lookahead(nn.Module):
    """The module that appends lookahead features to the input and assembles policy logits.

    A move's features are stored at its origin and destination, so its logit is the sum of one
    output from each of those cells.

    Attributes:
        version: The version of the features.
        rules: The tables that the features are computed with, or None for the standard rules.
        outputs: Policy outputs per cell: origin, destination, then the non-movement policy planes.
        terms: int64[2, actions] indices of both summands in the flattened [cells + 1, outputs]
            array, whose last row is 0.
    """

    terms: Tensor

    def __init__(self, config: Config, version: int = 1) -> None:
        super().__init__()
        t = tables_for(config)
        self.config = config
        self.version = version
        self.rules: Tables | None = None
        grid, moves = t.height * t.width, t.directions * t.distances
        others = np.r_[:PLACE_PLANES, PLACE_PLANES + moves : t.actions // grid]
        self.outputs = 2 + len(others)
        terms = np.full((2, t.actions // grid, grid), t.cells * self.outputs)
        first = np.arange(t.cells) * self.outputs
        terms[0, others[:, None], t.grid] = first + np.arange(2, self.outputs)[:, None]
        for direction in range(t.directions):
            cells = np.arange(t.cells)
            for distance in range(t.distances):
                cells = np.where(cells < 0, -1, t.nbr[cells, direction])
                plane, lands = PLACE_PLANES + direction * t.distances + distance, cells >= 0
                terms[:, plane, t.grid[lands]] = first[lands], first[cells[lands]] + 1
        self.register_buffer("terms", torch.as_tensor(terms).flatten(1), persistent=False)

    def new_scratch(self) -> LookaheadScratch:
        """Allocate the buffers for computing this module's features."""
        return new_lookahead_scratch(self.config, self.rules, self.version)

    def forward(self, planes: Tensor) -> Tensor:
        """Extend `[B, cells, P]` to `[B, cells, P + features]`. This always runs on the CPU."""
        if _is_tracing():
            raise RuntimeError(
                "A network with lookahead features cannot be traced, because they are computed "
                "outside PyTorch. Use `ringrift models export MODEL FILE.onnx`."
            )
        t = tables_for(self.config)
        if planes.shape[1:] != (t.cells, t.planes):  # the kernel would write out of bounds
            raise ValueError(
                f"Input planes have the wrong shape for {self.config.name}. "
                "Encode positions with `write_planes`."
            )
        rows = planes.detach().float().cpu().contiguous()
        rows = functional.pad(rows, (0, lookahead_size(t.players)))
        write_lookahead_features(self.new_scratch(), rows.numpy())
        return rows.to(planes)

    def logits(self, outputs: Tensor, actions: Tensor | None = None) -> Tensor:
        """Convert per-cell outputs `[B, cells, outputs]` to policy logits.

        The result has one logit for each of `actions` int64[B, K], which defaults to all actions.
        """
        # Each output's gradient sums over many moves, which needs more precision than bfloat16.
        outputs = outputs.to(torch.promote_types(outputs.dtype, torch.float32))
        flat = functional.pad(outputs, (0, 0, 0, 1)).flatten(1)
        one, other = (
            flat.gather(
                1, indices.expand(flat.shape[0], -1) if actions is None else indices[actions]
            )
            for indices in self.terms
        )
        return one + other


def _is_tracing() -> bool:
    """Return whether a graph is being recorded, which would hold the example's features."""
    # `torch.compile` leaves its graph for the search, and is therefore correct.
    if torch.compiler.is_dynamo_compiling() and not torch.compiler.is_exporting():
        return False
    is_jit = torch.jit.is_tracing()  # pyright: ignore[reportPrivateImportUsage]
    return is_jit or torch.compiler.is_exporting() or get_proxy_mode() is not None
