"""Small networks and inputs for inference tests."""

import numpy as np
import torch

from ringrift.engine.config import Config
from ringrift.train.network import Network, initial_network

HEX8 = Config.parse("hex8_2p")


# Includes every layer type that batch norm folding must handle.
ALL_LAYER_TYPES = {"squeeze": 4, "pooling_every": 2, "attention": 1, "attention_heads": 2}


def randomized_network(config: Config = HEX8, **changes: int) -> Network:
    """Return a network with random batch norm statistics, so that folding has an effect."""
    network = initial_network(config, 3, "tiny", **{"blocks": 2, "channels": 16} | changes)
    generator = torch.Generator().manual_seed(1)
    for module in network.modules():
        if isinstance(module, torch.nn.BatchNorm2d):
            assert module.running_mean is not None and module.running_var is not None
            module.running_mean.normal_(0, 0.3, generator=generator)
            module.running_var.uniform_(0.5, 2, generator=generator)
            module.weight.data.uniform_(0.5, 1.5, generator=generator)
            module.bias.data.normal_(0, 0.3, generator=generator)
    return network.eval()


def random_planes(network: Network, batch: int) -> np.ndarray:
    a = network.architecture
    rng = np.random.default_rng(0)
    return (rng.random((batch, a.planes, a.height, a.width)) < 0.3).astype(np.float32)
