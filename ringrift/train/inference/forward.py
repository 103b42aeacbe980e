"""The forward pass of inference, with PyTorch or with the fused CPU kernels."""

import math
from collections.abc import Callable, Sequence
from functools import partial

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.train.base.cuda import GraphedForward, upload
from ringrift.train.cpu.fused import FusedNetwork
from ringrift.train.inference.kernels.simulations import SimulationLoop, create_loop
from ringrift.train.network import Network, Outputs
from ringrift.train.network.inputs import pack_inputs
from ringrift.train.search.tree import WIN_SHARE

Forward = Callable[[Tensor], tuple[Tensor, Tensor]]


class TorchBackend:
    """PyTorch inference from float32 planes or packed positions to float32 (logits, utilities)."""

    def __init__(
        self, network: Network, dtype: torch.dtype, device: torch.device, graphs: bool = True
    ) -> None:
        self.dtype = dtype
        self.device = device
        self._lookahead = network.lookahead
        # A bound method would form a reference cycle that keeps an evicted model on the GPU.
        forward = partial(_compute_outputs, network.to(device))
        self._forward = GraphedForward(forward) if graphs and device.type == "cuda" else forward

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        logits, values = self.on_device([upload(self._add_features(planes), self.device)])
        return logits.cpu(), values.cpu()

    def on_device(self, inputs: Sequence[Tensor]) -> tuple[Tensor, Tensor]:
        """Evaluate the concatenated inputs and leave the outputs on the device."""
        with torch.inference_mode():
            tensors = [
                self._add_features(each).to(self.device, non_blocking=True) for each in inputs
            ]
            planes = (tensors[0] if len(tensors) == 1 else torch.cat(tensors)).to(self.dtype)
            # Casting before changing the layout is twice as fast as doing both in one call.
            if planes.dim() == 4:
                planes = planes.contiguous(memory_format=torch.channels_last)
            return self._forward(planes)

    def _add_features(self, planes: Tensor) -> Tensor:
        """Pack planes with their lookahead features, if the model needs them."""
        if self._lookahead is None or planes.dim() == 2:
            return planes
        scratch = self._lookahead.new_scratch()
        return torch.as_tensor(pack_inputs(scratch, planes.numpy()))


def _compute_outputs(network: Network, planes: Tensor) -> tuple[Tensor, Tensor]:
    outputs = network(planes)
    return outputs.policy.float(), utilities(outputs)


class FusedBackend:
    """Single-threaded CPU inference with fused kernels, for small networks."""

    device = torch.device("cpu")

    def __init__(self, network: FusedNetwork) -> None:
        self.dtype = torch.int8 if network.is_quantized else torch.float32
        self._network = network
        a = network.architecture
        self._shape = (a.planes, a.height, a.width)

    def __call__(
        self, planes: Tensor, wanted: NDArray[np.int64] | None = None
    ) -> tuple[Tensor, Tensor]:
        if planes.dim() == 2:  # The kernels compute their own features from the packed planes.
            planes = planes[:, : math.prod(self._shape)].reshape(-1, *self._shape)
        logits, values = self.evaluate(planes.numpy(), wanted)
        return torch.as_tensor(logits), torch.as_tensor(values)

    def evaluate(
        self, planes: NDArray[np.float32], wanted: NDArray[np.int64] | None
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Evaluate planes without converting them to tensors."""
        return self._network.evaluate(planes, wanted, WIN_SHARE)

    def create_loop(self, slots: int) -> SimulationLoop | None:
        """Return a compiled search loop, if it supports the network."""
        return create_loop(self._network, slots)

    def on_device(self, inputs: Sequence[Tensor]) -> tuple[Tensor, Tensor]:
        """Evaluate the concatenated inputs on the CPU."""
        return self(inputs[0] if len(inputs) == 1 else torch.cat(list(inputs)))


def utilities(outputs: Outputs) -> Tensor:
    """Compute utilities float32[B, n] in [0, 1], relative to the player to move.

    The utility is P(win) for two players, and 0.8 P(win) + 0.2 (n - E[rank]) / (n - 1) for more,
    where rank 1 is best.
    """
    wins = torch.softmax(outputs.wins.float(), dim=1)
    if outputs.ranks is None:
        return wins
    n = wins.shape[1]
    rank_values = torch.linspace(1, 0, n, device=wins.device)
    places = torch.softmax(outputs.ranks.float(), 2) @ rank_values
    return WIN_SHARE * wins + (1 - WIN_SHARE) * places
