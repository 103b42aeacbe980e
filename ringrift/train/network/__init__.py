"""The network: feature planes in; a policy over the action index and each seat's prospects out.

`architecture` has the one table of sizes and decides every tensor's shape; it travels with the
weights. `network` puts a trunk before the heads, both made of `layers`. `folding` makes the copy
that only evaluates, with each norm merged into its filter and packed for oneDNN; `fused`
evaluates a small one by `tile`s. `outlook` adds to the planes what following `turns` finds.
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
