"""Export a network as an ONNX graph.

The lookahead features come from a search outside PyTorch, so the graph takes them as an input.
"""

import copy
import logging
import warnings
from collections.abc import Generator
from contextlib import contextmanager

import torch
from torch import Tensor, nn

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.torch_state import default_torch_modes
from ringrift.train.lookahead.features import CELL_FEATURES, lookahead_size
from ringrift.train.network import Network
from ringrift.train.onnx.signature import LOOKAHEAD_VERSIONS, PLANES, POLICY, RANKS, WINS

_EXAMPLE_BATCH = 2
"""PyTorch would treat a batch size of 1 as a constant."""


class _Graph(nn.Module):
    """A network whose lookahead features are an input, in the layout of the planes."""

    cells: Tensor

    def __init__(self, network: Network, config: Config) -> None:
        super().__init__()
        self.network = network
        self.register_buffer("cells", torch.tensor(tables_for(config).grid, dtype=torch.int64))

    def forward(self, planes: Tensor, lookahead: Tensor | None = None) -> tuple[Tensor, ...]:
        outputs = self.network(planes if lookahead is None else self._pack(planes, lookahead))
        heads = (outputs.policy, outputs.wins, outputs.ranks)
        return tuple(head for head in heads if head is not None)

    def _pack(self, planes: Tensor, lookahead: Tensor) -> Tensor:
        """Return the layout of `pack_inputs`."""
        features = lookahead.flatten(2).index_select(2, self.cells).transpose(1, 2)
        by_cell = features[:, :, :CELL_FEATURES].flatten(1)
        return torch.cat([planes.flatten(1), by_cell, features[:, 0, CELL_FEATURES:]], 1)


@default_torch_modes()
def export_onnx(network: Network, config: Config) -> bytes:
    """Return an ONNX file that computes the network's outputs for any batch size."""
    a = network.architecture
    channels = {PLANES: a.planes}
    for name, version in LOOKAHEAD_VERSIONS.items():
        if a.outlook and version == a.lookahead_version:
            channels[name] = lookahead_size(a.players)
    examples = [torch.zeros(_EXAMPLE_BATCH, size, a.height, a.width) for size in channels.values()]
    batch = torch.export.Dim("batch")
    with _silence_exporter():
        program = torch.onnx.export(  # pyright: ignore[reportUnknownMemberType]
            _Graph(copy.deepcopy(network).cpu(), config).eval(),
            tuple(examples),
            input_names=list(channels),
            output_names=[POLICY, WINS, *([RANKS] if a.players > 2 else [])],
            dynamic_shapes=[{0: batch} for _ in examples],
            dynamo=True,
            verbose=False,
        )
    assert program is not None
    model = program.model_proto
    # The exporter silently fixes the batch size if a layer converts it to a Python number.
    assert model.graph.input[0].type.tensor_type.shape.dim[0].dim_param, "The batch size is fixed."
    for node in model.graph.node:
        del node.metadata_props[:]  # Stack traces would reveal this machine's paths.
    return model.SerializeToString()


@contextmanager
def _silence_exporter() -> Generator[None]:
    """Hide the exporter's notes on its own internals and on packages that no network uses."""
    logger = logging.getLogger("torch.onnx")
    level = logger.level
    logger.setLevel(logging.ERROR)
    try:
        with warnings.catch_warnings(action="ignore"):
            yield
    finally:
        logger.setLevel(level)
