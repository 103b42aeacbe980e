"""Check that a model and its optimizer state work before they are used or published.

Finite weights are not enough: a diverged model can still overflow during inference.
"""

import copy
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from ringrift.base.versions import explain_newer
from ringrift.engine.config import Config
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.fused import FusedNetwork, can_fuse
from ringrift.train.data.positions import generate_positions
from ringrift.train.network import Network, Outputs
from ringrift.train.network.scalars import needs_external_scalars
from ringrift.train.network.weights import WeightsError, WeightsInfo, load_weights

MAX_OUTPUT = 1e5
"""Maximum absolute model output. A healthy model's logits are orders of magnitude smaller."""
MAX_SECOND_MOMENT = 1e4
"""Maximum accepted value of Adam's second moment. Gradient clipping keeps it at or below 16."""
MAX_UPDATE = 100.0
"""Maximum accepted ratio of Adam's first moment to the square root of its second moment.

With the default betas, the ratio stays below 7.3.
"""

_POSITIONS = 12
_BATCH_SIZE = 2
"""A move server checks its models within its memory limit."""
_EPSILON = 1e-5
_WEIGHT_FIELDS = ("network", "average")
_ADAM_FIELDS = ("exp_avg", "exp_avg_sq", "step")


class ModelCheckError(ValueError):
    """A model or its optimizer state is unusable. The caller adds the file name and the fix."""


def load_validated_model(path: Path, config: Config, sha256: str) -> tuple[WeightsInfo, Network]:
    """Load a user-supplied model and run it on sample positions.

    Raises:
        WeightsError: The file is invalid, or self-play could not use the model.
    """
    info, network = load_weights(path, config, sha256)
    validate_model(network, path, config)
    return info, network


def validate_model(network: Network, path: Path, config: Config) -> None:
    """Raise `WeightsError`, naming `path`, unless search can use the model."""
    if needs_external_scalars(network.architecture):
        raise WeightsError(
            f"{path} needs scalar inputs, which search does not provide. Use a model with "
            "lookahead features or with scalars=0."
        )
    try:
        check_model(network, config, fused=True)
    except ModelCheckError as error:
        raise WeightsError(
            f"{path} has diverged or is damaged: {error}. Use an earlier model."
        ) from error


def check_model(network: Network, config: Config, *, fused: bool = False) -> None:
    """Run a copy of the model on the CPU, using both the training and self-play code paths.

    Args:
        network: The model to check.
        config: Its game configuration.
        fused: Also run the fused CPU kernels if they support the model. This may compile them.

    Raises:
        ModelCheckError: A weight is not finite, or an output is not finite or implausibly large.
    """
    model = copy.deepcopy(network).cpu().eval()
    _check_finite(model.state_dict())
    with torch.no_grad():
        for outputs in _infer(model, sample_positions(config), fused):
            for head, output in outputs._asdict().items():
                largest = 0.0 if output is None else float(output.abs().max())
                if not largest <= MAX_OUTPUT:
                    found = f"reaches {largest:.1e}" if np.isfinite(largest) else "is not finite"
                    raise ModelCheckError(f"its {head} output {found} on sample positions")


def check_optimizer_state(tensors: dict[str, Tensor], network: Network, config: Config) -> None:
    """Check that training can resume from `tensors`, saved by `Learner.tensors` for `network`.

    Raises:
        ModelCheckError: The state belongs to another model or contains impossible values.
    """
    _check_layout(tensors, network)
    _check_finite(tensors)
    weights = network.state_dict()
    if not all(torch.equal(tensors[f"average/{name}"], weights[name]) for name in weights):
        raise ModelCheckError("its averaged weights differ from the model's weights")
    for name in weights:
        if f"step/{name}" in tensors:
            first, second, step = (tensors[f"{field}/{name}"] for field in _ADAM_FIELDS)
            valid = (step >= 0) & (second >= 0) & (second <= MAX_SECOND_MOMENT)
            if not (valid & (first.abs() <= MAX_UPDATE * (second.sqrt() + _EPSILON))).all():
                raise ModelCheckError(f"the Adam statistics of {name} are out of range")
    unaveraged = copy.deepcopy(network)
    unaveraged.load_state_dict({name: tensors[f"network/{name}"] for name in weights})
    check_model(unaveraged, config)


def _check_layout(tensors: dict[str, Tensor], network: Network) -> None:
    if unknown := {name.partition("/")[0] for name in tensors} - {*_WEIGHT_FIELDS, *_ADAM_FIELDS}:
        raise ModelCheckError(explain_newer("it", f"unknown tensors {min(unknown)!r}").rstrip("."))
    expected: dict[str, Tensor] = {
        f"{prefix}/{name}": tensor
        for name, tensor in network.state_dict().items()
        for prefix in _WEIGHT_FIELDS
    }
    for name, parameter in network.named_parameters():
        keys = [f"{field}/{name}" for field in _ADAM_FIELDS]
        if any(key in tensors for key in keys):  # absent until the parameter's first update
            expected.update(zip(keys, (parameter, parameter, torch.zeros(())), strict=True))
    for name, wanted in expected.items():
        if name not in tensors:
            raise ModelCheckError(f"tensor {name} is missing")
        if (tensors[name].shape, tensors[name].dtype) != (wanted.shape, wanted.dtype):
            raise ModelCheckError(f"tensor {name} has the wrong shape or dtype")
    if unknown := tensors.keys() - expected.keys():
        raise ModelCheckError(f"tensor {min(unknown)!r} is not part of the model")


def _check_finite(tensors: dict[str, Tensor]) -> None:
    for name, tensor in tensors.items():
        if not torch.isfinite(tensor).all():
            raise ModelCheckError(f"tensor {name} is not finite")


def _infer(model: Network, planes: Tensor, fused: bool) -> Iterator[Outputs]:
    batches = torch.split(planes, _BATCH_SIZE)
    for_inference = fold_batch_norm(model)
    for batch in batches:
        channels_last = batch.contiguous(memory_format=torch.channels_last)
        yield model(channels_last, auxiliary=True)
        yield for_inference(channels_last)
    if fused and can_fuse(model.architecture):
        yield from map(FusedNetwork(for_inference), batches)


def sample_positions(config: Config) -> Tensor:
    """Return the input planes of fixed positions from random play."""
    return generate_positions(config, _POSITIONS)
