"""Save and load model weights, optimizer state and training checkpoints.

All files use safetensors, so loading never executes code and equal contents produce identical
bytes. Weights files store their metadata under a single JSON key, because safetensors writes
multiple keys in random order. State and checkpoint files store it as JSON in a byte tensor. Models
with a mismatched board, size or encoding are rejected, never adapted.
"""

import json
from pathlib import Path
from typing import Any, cast

import msgspec
import numpy as np
import torch
from safetensors import SafetensorError
from safetensors.torch import load, save
from torch import Tensor

from ringrift.base.arguments import convert_arguments
from ringrift.base.versions import explain_newer, explain_unreadable
from ringrift.engine.config import Config, EngineError
from ringrift.train.base.artifacts import (
    Artifact,
    ArtifactError,
    read_artifact,
    write_artifact,
    write_file,
)
from ringrift.train.base.torch_state import default_torch_modes
from ringrift.train.network import Architecture, Network, architecture_for
from ringrift.train.network.network import create_blank_network
from ringrift.wire.decoding import convert, json_decoder
from ringrift.wire.job import Recipe

# Increment this whenever the meaning of the input planes or policy indices changes.
ENCODING_VERSION = 2
_METADATA_KEY = "ringrift"
# Architecture fields that are determined by the game configuration.
CONFIG_FIELDS = ("planes", "policy_planes", "height", "width", "players")
_LENGTH_BYTES = 8
# Networks with up to this many parameters skip the declared-size check. They are cheap to build,
# and comparing their tensors gives a more precise error.
_SMALL_NETWORK = 1 << 20


class WeightsError(ValueError):
    """A weights file is unreadable, invalid or incompatible. The message names the file."""


class WeightsInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata stored in a weights file.

    Attributes:
        config: Name of the game configuration, such as "hex8_2p".
        architecture: The network's hyperparameters.
        parent: SHA-256 of the model that training started from, or None for random initialization.
        run_id: ID of the training run that produced the model.
        budget: Description of the search budget behind the training data, or None if untrained.
        encoding: Version of the input and policy encoding.
        recipe: The `settings`, `learning_rate`, `games` and `version` with which a node trained the
            model, or None if no node did or its release did not record them.
    """

    config: str
    architecture: Architecture
    parent: str | None
    run_id: str
    budget: str | None = None
    encoding: int = ENCODING_VERSION
    recipe: Recipe | None = None


@convert_arguments
def save_weights(directory: Path, network: Network, info: WeightsInfo) -> Artifact:
    """Save a model as `<sha256>.safetensors`. Equal inputs produce identical files.

    Args:
        directory: The destination directory, which is created if necessary.
        network: The network whose parameters and buffers are saved, in float32.
        info: The metadata, whose architecture must match `network`.

    Returns:
        The saved file's path and SHA-256.

    Raises:
        WeightsError: `load_weights` would reject the file, as after adding a layer.
        OSError: The file cannot be written.
    """
    tensors = _make_contiguous(network.state_dict())
    tensors = {name: it.float() if it.is_floating_point() else it for name, it in tensors.items()}
    _check_loadable(tensors, info)
    facts = msgspec.to_builtins(info)
    if not info.architecture.outlook:
        del facts["architecture"]["outlook"]  # older nodes reject unknown fields
    if info.architecture.lookahead_version == 1:
        del facts["architecture"]["lookahead_version"]
    if info.recipe is None:
        del facts["recipe"]  # so that saving an older model again keeps its hash
    metadata = {_METADATA_KEY: msgspec.json.encode(facts, order="sorted").decode()}
    return write_artifact(directory, "safetensors", lambda out: out.write(save(tensors, metadata)))


@default_torch_modes()
def _check_loadable(tensors: dict[str, Tensor], info: WeightsInfo) -> None:
    try:
        config = Config.parse(info.config)
    except EngineError as error:
        raise WeightsError(f"Cannot save the network: {error}") from error
    if info.encoding != ENCODING_VERSION or not _has_shape_of(info.architecture, config):
        raise WeightsError(
            f"Cannot save the network: its architecture or encoding does not fit {config.name}."
        )
    expected = create_blank_network(config, info.architecture).state_dict()
    if mismatch := _find_mismatch(tensors, expected):
        raise WeightsError(
            f"Cannot save the network, because it differs from `info.architecture`: {mismatch}. "
            "Export a network of your own design to ONNX instead."
        )
    if not _is_finite(tensors):
        raise WeightsError("Cannot save the network: it has NaN or infinite weights.")


def _is_finite(tensors: dict[str, Tensor]) -> bool:
    return all(torch.isfinite(tensor).all() for tensor in tensors.values())


def _make_contiguous(tensors: dict[str, Tensor]) -> dict[str, Tensor]:
    # safetensors does not accept channels_last tensors.
    return {
        name: tensor.detach().contiguous(memory_format=torch.contiguous_format)
        for name, tensor in tensors.items()
    }


@convert_arguments
def load_weights(
    path: Path, config: Config, sha256: str | None = None
) -> tuple[WeightsInfo, Network]:
    """Load and validate a model.

    Args:
        path: A file written by `save_weights`.
        config: The game configuration that the model must be for.
        sha256: The file's expected hex digest, or None to skip that check.

    Returns:
        The metadata and the network, on the CPU. Call `eval()` on the network before inference.

    Raises:
        WeightsError: The file is missing or corrupt, has a different configuration or encoding, has
            an invalid architecture or mismatched tensors, or contains NaN or infinite values.
    """
    try:
        content = read_artifact(path, sha256)
    except ArtifactError as error:
        raise WeightsError(str(error)) from error
    return decode_weights(content, path, config)


@default_torch_modes()
def decode_weights(content: bytes, path: Path, config: Config) -> tuple[WeightsInfo, Network]:
    """Like `load_weights`, for a file that has been read. `path` only names it in errors."""
    try:
        info = convert(_read_metadata(content), WeightsInfo)
        tensors = load(content)
    except (SafetensorError, ValueError, KeyError, TypeError, RecursionError) as error:
        message = f"{path} is not a ringrift weights file ({error})."
        raise WeightsError(explain_unreadable(path, error, message)) from error
    _check_compatible(path, info, config)
    _check_declared_size(path, info.architecture, tensors)
    network = create_blank_network(config, info.architecture)
    if mismatch := _find_mismatch(tensors, network.state_dict()):
        raise WeightsError(
            f"The tensors in {path} do not match its architecture: {mismatch}. Retrain the model."
        )
    network.load_state_dict(tensors)
    if not _is_finite(tensors):
        raise WeightsError(
            f"{path} contains NaN or infinite weights. Retrain from its parent model."
        )
    return info, network


def _read_metadata(content: bytes) -> object:
    length = int.from_bytes(content[:_LENGTH_BYTES], "little")
    header = json.loads(content[_LENGTH_BYTES : _LENGTH_BYTES + length])
    return json.loads(cast(dict[str, Any], header)["__metadata__"][_METADATA_KEY])


def _check_compatible(path: Path, info: WeightsInfo, config: Config) -> None:
    if info.config != config.name:
        raise WeightsError(f"{path} is a model for {info.config}, not {config.name}.")
    if info.encoding > ENCODING_VERSION:
        raise WeightsError(explain_newer(path, f"encoding version {info.encoding}"))
    if info.encoding != ENCODING_VERSION:
        raise WeightsError(
            f"{path} uses encoding version {info.encoding}, but this version of ringrift "
            f"requires {ENCODING_VERSION}. Retrain the model."
        )
    if not _has_shape_of(info.architecture, config):
        raise WeightsError(
            f"{path} has the wrong input or output shape for {config.name}. Retrain the model."
        )


def _has_shape_of(architecture: Architecture, config: Config) -> bool:
    reference = architecture_for(config)
    return all(getattr(architecture, it) == getattr(reference, it) for it in CONFIG_FIELDS)


def _check_declared_size(path: Path, declared: Architecture, tensors: dict[str, Tensor]) -> None:
    """Reject a header that would allocate a far larger network than the file holds."""
    min_parameters = max(1, declared.blocks + declared.attention) * declared.channels**2
    if min_parameters > max(_SMALL_NETWORK, sum(tensor.numel() for tensor in tensors.values())):
        raise WeightsError(f"{path} is damaged: it is too small for the architecture it declares.")


def _find_mismatch(found: dict[str, Tensor], expected: dict[str, Tensor]) -> str | None:
    for name in sorted(found.keys() ^ expected.keys()):
        return f"{name} is {'missing' if name in expected else 'unexpected'}"
    for name, tensor in found.items():
        wanted = expected[name]
        if tensor.shape != wanted.shape or tensor.dtype != wanted.dtype:
            return f"{name} is {_describe_tensor(tensor)}, expected {_describe_tensor(wanted)}"
    return None


def _describe_tensor(tensor: Tensor) -> str:
    return f"{str(tensor.dtype).removeprefix('torch.')}{list(tensor.shape)}"


_METADATA_TENSOR = "facts"


class CheckpointError(ValueError):
    """An optimizer state or checkpoint file is unreadable or invalid."""


class TrainingStateInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata of an optimizer state file.

    Attributes:
        config: Name of the game configuration.
        weights: SHA-256 of the published model that the state belongs to.
        rows: Number of samples that the optimizer has processed.
    """

    config: str
    weights: str
    rows: int


class CheckpointInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of a training job, stored in its checkpoint.

    Attributes:
        step: Number of completed steps.
        rows: Number of samples that the optimizer has processed.
        sums: Loss sums of the steps included in the reported losses.
        counts: The denominators for `sums`.
        monitor: State of the loss monitor.
        dataset: Identifier of the training data. Empty in checkpoints from older versions.
        loss_spikes: Number of steps with an anomalous loss so far.
    """

    step: int
    rows: int
    sums: list[tuple[float, ...]]
    counts: list[tuple[float, ...]]
    monitor: tuple[float, float, int, int]
    dataset: str = ""
    loss_spikes: int = 0


def save_state(directory: Path, tensors: dict[str, Tensor], facts: TrainingStateInfo) -> Artifact:
    """Save optimizer state as `<sha256>.state` and return the file's path and hash."""
    content = _serialize_state(tensors, facts)
    return write_artifact(directory, "state", lambda out: out.write(content))


def load_state(path: Path, sha256: str) -> tuple[dict[str, Tensor], TrainingStateInfo]:
    """Return the tensors and metadata of an optimizer state file.

    Raises:
        CheckpointError: The file is unreadable or invalid, or does not match `sha256`.
    """
    return _read_state(path, sha256, TrainingStateInfo)


def save_checkpoint(path: Path, tensors: dict[str, Tensor], facts: CheckpointInfo) -> None:
    """Atomically replace a training job's checkpoint."""
    content = _serialize_state(tensors, facts)
    write_file(path, lambda out: out.write(content))


def load_checkpoint(path: Path) -> tuple[dict[str, Tensor], CheckpointInfo]:
    """Return the tensors and metadata of a checkpoint.

    Raises:
        CheckpointError: The file is missing, unreadable or invalid.
    """
    return _read_state(path, None, CheckpointInfo)


def _serialize_state(
    tensors: dict[str, Tensor], facts: TrainingStateInfo | CheckpointInfo
) -> bytes:
    text = np.frombuffer(msgspec.json.encode(facts, order="sorted"), dtype=np.uint8)
    return save(_make_contiguous(tensors) | {_METADATA_TENSOR: torch.tensor(text)})


def _read_state[Facts: (TrainingStateInfo, CheckpointInfo)](
    path: Path, sha256: str | None, kind: type[Facts]
) -> tuple[dict[str, Tensor], Facts]:
    try:
        tensors = load(read_artifact(path, sha256))
        facts = json_decoder(kind).decode(tensors.pop(_METADATA_TENSOR).numpy().tobytes())
    except ArtifactError as error:
        raise CheckpointError(str(error)) from error
    except (SafetensorError, ValueError, KeyError, TypeError, RecursionError) as error:
        raise CheckpointError(f"{path} is not a valid training state file ({error}).") from error
    return tensors, facts
