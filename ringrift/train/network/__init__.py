"""The policy and value network.

- `architecture`: presets and hyperparameters, which are stored with the weights.
- `network`, `layers`: the PyTorch modules.
- `weights`: model, optimizer state and checkpoint files.
- `lookahead`, `inputs`, `scalars`: the lookahead features as tensors, and inputs derived from them.
"""

from ringrift.train.network.architecture import (
    PRESETS,
    Architecture,
    ArchitectureError,
    architecture_for,
)
from ringrift.train.network.layers import Board, build_board
from ringrift.train.network.network import Network, Outputs, initial_network

__all__ = [
    "PRESETS",
    "Architecture",
    "ArchitectureError",
    "Board",
    "Network",
    "Outputs",
    "architecture_for",
    "build_board",
    "initial_network",
]
