"""The policy and value network.

- `architecture`: presets and hyperparameters, which are stored with the weights.
- `network`, `layers`: the PyTorch modules.
- `weights`: model, optimizer state and checkpoint files.
- `lookahead`, `turns`: extra input features computed by searching the current turn.
- `bitboards`, `areas`, `rays`: the board geometry for that search.
- `inputs`, `scalars`: those features packed for a GPU, and scalar inputs derived from them.
- `folding`: inference copies with folded batch norm and oneDNN-packed weights.
- `fused`, `winograd`, `tile`, `vectors`: SIMD kernels that run small networks on one CPU core.
- `fused_weights`, `fused_kernels`, `int8_*`: their weights and layers, in float32 or 8 bits.
- `fused_training`, `training_*`, `*_kernels`, `flat_state`: the same for training.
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
