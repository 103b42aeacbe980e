"""Single-threaded Winograd convolutions on hexagonal boards, for networks too large to fuse.

Transformed weights are seven times as large as the filter: 170 MB for `v3`. Each layer therefore
transforms its weights again for every batch, which only pays off for large batches.
"""

from functools import cached_property
from typing import Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from ringrift.engine.compiler.vectors import Integers
from ringrift.train.cpu.folding import FoldedLinear, apply_residual_and_relu
from ringrift.train.cpu.tile import (
    MAX_LANES,
    aligned_empty,
    select_tile,
    split_into_strips,
)
from ringrift.train.cpu.winograd import (
    build_patches,
    build_weight_transform,
    convolve_patches,
)
from ringrift.train.network.network import Network

_TAPS: Final = 7
_MIN_CHANNELS: Final = 64
"""Narrower layers spend their time in the transforms."""
_MIN_PATCHES: Final = 36
"""With fewer patches in a batch, transforming the weights costs more than it saves."""
_CHUNK_PATCHES: Final = 96
"""The transformed weights exceed the L2 cache, so many patches must share each load."""


class WinogradHexConvolution(nn.Module):
    """A float32 `FoldedLinear` with seven taps. Outputs match up to rounding."""

    def __init__(self, folded: FoldedLinear, patches: Integers) -> None:
        super().__init__()
        self._folded = folded
        self._patches = patches
        self._tile = select_tile(folded.product.out_features)
        self._bias = split_into_strips(folded.product.bias.numpy()[None], self._tile).ravel()
        # A hexagonal filter lacks the first and last tap of a 3 x 3 filter.
        transform = build_weight_transform(patches.shape[1])[:, 1:-1]
        self._transform = torch.as_tensor(transform.astype(np.float32))

    @cached_property
    def _taps(self) -> Tensor:
        """The weights as [taps, strips, inputs, width]. Serving single positions needs no copy."""
        weight = self._folded.product.weight.numpy()
        taps = weight.T.reshape(_TAPS, -1, len(weight))
        return torch.as_tensor(split_into_strips(taps, self._tile))

    def forward(self, x: Tensor, residual: Tensor | None = None) -> Tensor:
        batch, cells, channels = x.shape
        patches, points = len(self._patches), len(self._transform)
        if batch * patches < _MIN_PATCHES or torch.get_num_threads() > 1:
            return self._folded(x, residual)
        weight = self._transform @ self._taps.flatten(1)
        weight = weight.reshape(points, *self._taps.shape[1:]).numpy()
        inputs = functional.pad(x, (0, 0, 0, 1)).contiguous().numpy()
        products = aligned_empty(batch, cells + 1, len(self._bias))
        chunk = max(1, _CHUNK_PATCHES // patches)
        widest = max(channels + -channels % MAX_LANES, len(self._bias))
        values = aligned_empty(chunk * patches, points + 1, widest)
        for first in range(0, batch, chunk):
            part = slice(first, first + chunk)
            convolve_patches(
                self._tile,
                self._patches,
                values,
                inputs[part],
                weight,
                products[part],
                self._bias,
                -np.inf,
            )
        out = torch.as_tensor(products)[:, :cells, : self._folded.product.out_features]
        return apply_residual_and_relu(out, residual, self._folded.relu)


def use_winograd(network: Network) -> Network:
    """Replace the 3 x 3 hexagonal convolutions of a folded float32 network, and return it."""
    for parent in list(network.modules()):
        for name, child in parent.named_children():
            if not isinstance(child, FoldedLinear) or child.near is None:
                continue
            if child.near.shape[1] == _TAPS and child.product.in_features >= _TAPS * _MIN_CHANNELS:
                patches = build_patches(network.board.xy.numpy(), hexagonal=True)
                setattr(parent, name, WinogradHexConvolution(child, patches))
    return network
