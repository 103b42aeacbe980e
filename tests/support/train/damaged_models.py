"""Write weakened and invalid models."""

from pathlib import Path

import msgspec
import torch
from safetensors.torch import save

from ringrift.builtin import get_model_path
from ringrift.engine.config import Config
from ringrift.train.base.artifacts import write_artifact
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights


def save_model(directory: Path, config: Config, network):
    info = WeightsInfo(
        config=config.name,
        architecture=network.architecture,
        parent=None,
        run_id="0" * 32,
        budget="",
    )
    return save_weights(directory, network, info)


def save_unchecked(directory: Path, network, info: WeightsInfo):
    """Write a model file, even one that `save_weights` would refuse to write."""
    content = save(network.state_dict(), {"ringrift": msgspec.json.encode(info).decode()})
    return write_artifact(directory, "safetensors", lambda out: out.write(content))


def save_damaged_model(directory: Path, config: Config, noise: float, seed: int = 0):
    """Save the built-in model with `noise` times each tensor's root mean square added to it."""
    _, network = load_weights(get_model_path(config.name), config, None)
    generator = torch.Generator().manual_seed(seed)
    with torch.no_grad():
        for weights in network.parameters():
            scale = noise * weights.square().mean().sqrt()
            weights.add_(scale * torch.randn(weights.shape, generator=generator))
    return save_model(directory, config, network)
