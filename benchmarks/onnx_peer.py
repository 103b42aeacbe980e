"""ONNX Runtime and OpenVINO as peers for `runtimes.py`, in float and in their own 8 bits.

A network is exported with standard convolutions in the NCHW layout, which they optimize best. Its
inputs include the lookahead features, and its policy has the outputs of each cell.
"""

import os
import warnings
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from ringrift.train.cpu.folding import FoldedConvolution
from ringrift.train.network import Network

Run = Callable[[np.ndarray], np.ndarray]
"""Takes a batch of inputs, and returns the win logits."""


class GridNetwork(nn.Module):
    """A folded network with standard convolutions. A mask clears the off-board cells."""

    def __init__(self, folded: Network) -> None:
        super().__init__()
        self.folded = folded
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


def build_grid_inputs(folded: Network, planes: np.ndarray) -> np.ndarray:
    """Return the stem's inputs as [B, channels, height, width]."""
    board, cells = folded.board, folded.build_stem_inputs(torch.as_tensor(planes))
    grid = cells.new_zeros(len(cells), board.height * board.width, cells.shape[2])
    grid[:, board.grid_indices] = cells
    return grid.transpose(1, 2).unflatten(2, (board.height, board.width)).contiguous().numpy()


def build_peers(
    folded: Network, calibration: list[np.ndarray], directory: Path
) -> Iterator[tuple[str, Run]]:
    """Yield each runtime and precision, for batches of the size of those in `calibration`."""
    exported = directory / "float.onnx"
    with warnings.catch_warnings(action="ignore"):  # the exporter reports every traced constant
        example = (torch.as_tensor(calibration[0]),)
        torch.onnx.export(GridNetwork(folded), example, exported, input_names=["x"], dynamo=False)
    yield from _build_onnx_runtime(exported, calibration)
    yield from _build_openvino(exported, calibration)


def _build_onnx_runtime(exported: Path, calibration: list[np.ndarray]) -> Iterator[tuple[str, Run]]:
    import onnxruntime
    from onnxruntime import quantization

    prepared, quantized = exported.with_name("prepared.onnx"), exported.with_name("int8.onnx")
    quantization.quant_pre_process(exported, prepared, skip_symbolic_shape=True)
    reader = SimpleNamespace(get_next=partial(next, ({"x": x} for x in calibration), None))
    quantization.quantize_static(
        prepared, quantized, reader, per_channel=True, activation_type=quantization.QuantType.QUInt8
    )
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    for precision, path in (("float", exported), ("int8", quantized)):
        session = onnxruntime.InferenceSession(path, options, ["CPUExecutionProvider"])
        yield f"ONNX Runtime {precision}", lambda x, run=session.run: run(None, {"x": x})[1]


def _build_openvino(exported: Path, calibration: list[np.ndarray]) -> Iterator[tuple[str, Run]]:
    os.environ["OPENVINO_TELEMETRY_OPTOUT"] = "1"
    import nncf
    import openvino

    core = openvino.Core()
    model = core.read_model(exported)
    quantized = nncf.quantize(model, nncf.Dataset(calibration), subset_size=len(calibration))
    for precision, each in (("float", model), ("int8", quantized)):
        options = {"INFERENCE_NUM_THREADS": 1, "PERFORMANCE_HINT": "LATENCY"}
        request = core.compile_model(each, "CPU", options).create_infer_request()
        infer = partial(request.infer, share_inputs=True, share_outputs=True)
        yield f"OpenVINO {precision}", lambda x, infer=infer: infer([x])[1]
