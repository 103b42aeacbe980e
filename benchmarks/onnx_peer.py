"""ONNX Runtime as an optional peer for `inference.py`.

A network is exported as it is and, if it is purely convolutional, also in the NCHW layout that
ONNX Runtime optimizes best. Each export runs whole and in small batches that stay in the cache. The
benchmark compares with the fastest variant. All variants compute every logit.
"""

import io
import warnings
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from ringrift.train.network import Network
from ringrift.train.network.folding import FoldedConvolution, fold_batch_norm
from ringrift.train.network.fused import can_fuse

SMALL_BATCH = 8


def is_installed() -> bool:
    return all(find_spec(name) is not None for name in ("onnx", "onnxruntime"))


class PlainNetwork(nn.Module):
    """A folded network that returns only policy and win logits."""

    def __init__(self, folded: Network) -> None:
        super().__init__()
        self.folded = folded

    def forward(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        outputs = self.folded(planes)
        return outputs.policy, outputs.wins


class GridNetwork(PlainNetwork):
    """The same function with standard convolutions. A mask clears the off-board cells."""

    def __init__(self, folded: Network) -> None:
        super().__init__(folded)
        board, trunk = folded.board, folded.trunk
        mask = torch.zeros(board.height * board.width).index_fill(0, board.grid_indices, 1)
        self.mask = mask.reshape(1, 1, board.height, board.width) if board.hexagonal else None
        self.grid_share = len(mask) / board.cells
        units = [trunk.stem, folded.value.convolution]
        units += [unit for block in trunk.blocks for unit in (block.first, block.second)]
        self.filters = {unit: extract_filter(unit) for unit in units}

    def convolve(self, unit: nn.Module, x: Tensor) -> Tensor:
        weight, bias = self.filters[unit]
        x = functional.conv2d(x, weight, bias, padding=int(weight.shape[2]) // 2)
        x = x.relu() if unit.relu else x
        return x if self.mask is None else x * self.mask

    def average(self, x: Tensor) -> Tensor:
        return functional.adaptive_avg_pool2d(x, 1).flatten(1) * self.grid_share

    def forward(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        policy, value = self.folded.policy, self.folded.value
        x = self.convolve(self.folded.trunk.stem, planes)
        for block in self.folded.trunk.blocks:
            branch = self.convolve(block.second, self.convolve(block.first, x))
            scale = block.squeeze.up(block.squeeze.down(self.average(branch)).relu()).sigmoid()
            x = (x + branch * scale[:, :, None, None]).relu()
        cells = self.convolve(value.convolution, x)
        pooled = torch.cat([self.average(cells), cells.amax((2, 3))], dim=1)
        logits = functional.conv2d(x, policy.weight[:, :, None, None], policy.bias)
        return logits.flatten(1), value.wins(value.hidden(pooled).relu())


def extract_filter(unit: nn.Module) -> tuple[Tensor, Tensor]:
    """Return a folded layer's weight [outputs, inputs, rows, columns] and bias."""
    if isinstance(unit, FoldedConvolution):
        return unit.convolution.weight.contiguous(), unit.convolution.bias
    weight, bias = unit.product.weight, unit.product.bias
    if unit.near is None:
        return weight[:, :, None, None].clone(), bias
    taps = weight.reshape(len(weight), 7, -1).transpose(1, 2)
    return functional.pad(taps, (1, 1)).unflatten(2, (3, 3)).contiguous(), bias


def build_peers(network: Network, planes: np.ndarray) -> list[Callable[[], object]]:
    """Return functions that evaluate `planes`, after checking their results against PyTorch."""
    folded, a = fold_batch_norm(network), network.architecture
    modules = [PlainNetwork(folded), *([GridNetwork(folded)] if can_fuse(a) and a.squeeze else [])]
    expected = folded(torch.as_tensor(planes)).policy.reshape(len(planes), a.policy_planes, -1)
    on_board = network.board.grid_indices.numpy()
    peers = []
    for module in modules:
        for size in (len(planes), SMALL_BATCH):
            batches = np.split(planes, len(planes) // size)
            peer = partial(run_batches, create_session(module, batches[0]), batches)
            logits = np.concatenate([policy for policy, _ in peer()]).reshape(expected.shape)
            np.testing.assert_allclose(logits[..., on_board], expected[..., on_board], atol=1e-3)
            peers.append(peer)
    return peers


def create_session(module: nn.Module, example: np.ndarray):
    import onnxruntime

    file = io.BytesIO()
    with warnings.catch_warnings(action="ignore"):  # the exporter reports every traced constant
        inputs = (torch.as_tensor(example),)
        torch.onnx.export(module.eval(), inputs, file, input_names=["planes"], dynamo=False)
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    return onnxruntime.InferenceSession(file.getvalue(), options, ["CPUExecutionProvider"])


def run_batches(session, batches: list[np.ndarray]) -> list[list[np.ndarray]]:
    return [session.run(None, {"planes": batch}) for batch in batches]
