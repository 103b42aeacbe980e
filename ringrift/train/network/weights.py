"""Weights, optimiser states and checkpoints on disk, each saying what network it belongs to.

All are safetensors: nothing in a file is ever executed, and equal contents give equal bytes.
Weights keep their facts as one JSON value of the metadata (safetensors writes several in random
order), states and checkpoints as a JSON tensor of bytes. A network of another board, size or
encoding is refused, never bent.
"""

import json
from pathlib import Path
from typing import Any, TypeVar, cast

import msgspec
import numpy as np
import torch
from safetensors import SafetensorError
from safetensors.torch import load, save
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.artifacts import (
    Artifact,
    ArtifactError,
    read_artifact,
    write_artifact,
    write_file,
)
from ringrift.train.network import Architecture, Network, architecture_for, build_board
from ringrift.wire.decoding import convert, json_decoder

# What planes and policy indices mean; counts up whenever the engine's encoding changes either.
ENCODING_VERSION = 2
_METADATA_KEY = "ringrift"
# What a network cannot choose: fields that `architecture_for` takes from the config.
_OF_THE_CONFIG = ("planes", "policy_planes", "height", "width", "players")
_LENGTH_BYTES = 8
_SMALL_NETWORK = 1 << 20  # parameters; cheap to build, which gives a more precise error


class WeightsError(ValueError):
    """Weights that cannot be used: one sentence that names the file and the mismatch."""


class WeightsInfo(msgspec.Struct, frozen=True, kw_only=True):
    """What a weights file says of itself.

    `parent` is the sha256 of the weights it continued from, None for a network from noise; `run_id`
    is the training run that made it. `budget` says how the decisions were searched that it learned
    from; None for a network that learned nothing. The file's own sha256 is its name.
    """

    config: str
    architecture: Architecture
    parent: str | None
    run_id: str
    budget: str | None = None
    encoding: int = ENCODING_VERSION


def save_weights(directory: Path, network: Network, info: WeightsInfo) -> Artifact:
    """Write `<sha256>.safetensors`; equal weights and info give equal bytes."""
    tensors = _plain(network.state_dict())
    facts = msgspec.to_builtins(info)
    if not info.architecture.outlook:
        del facts["architecture"]["outlook"]  # nodes of earlier versions would refuse the file
    metadata = {_METADATA_KEY: msgspec.json.encode(facts, order="sorted").decode()}
    return write_artifact(directory, "safetensors", lambda out: out.write(save(tensors, metadata)))


def _plain(tensors: dict[str, Tensor]) -> dict[str, Tensor]:
    # safetensors refuses channels_last tensors.
    return {
        name: tensor.detach().contiguous(memory_format=torch.contiguous_format)
        for name, tensor in tensors.items()
    }


def load_weights(
    path: Path, config: Config, sha256: str | None = None
) -> tuple[WeightsInfo, Network]:
    """The network in a file, which must be one of `config` and hash to `sha256` where given.

    Raises WeightsError on a missing or damaged file, another config or encoding, an architecture
    that cannot be or tensors that do not fit it, or numbers that are not finite.
    """
    try:
        content = read_artifact(path, sha256)
        info = convert(_metadata(content), WeightsInfo)
        tensors = load(content)
    except ArtifactError as error:
        raise WeightsError(str(error)) from error
    except (SafetensorError, ValueError, KeyError, TypeError, RecursionError) as error:
        raise WeightsError(f"{path} is not a ringrift weights file ({error}).") from error
    _refuse_mismatch(path, info, config)
    _refuse_oversized(path, info.architecture, tensors)
    network = Network(info.architecture, build_board(tables_for(config)))
    _refuse_tensors(path, tensors, network.state_dict())
    network.load_state_dict(tensors)
    if not all(torch.isfinite(tensor).all() for tensor in tensors.values()):
        raise WeightsError(f"{path} holds numbers that are not finite; train from its parent.")
    return info, network


def _metadata(content: bytes) -> object:
    length = int.from_bytes(content[:_LENGTH_BYTES], "little")
    header = json.loads(content[_LENGTH_BYTES : _LENGTH_BYTES + length])
    return json.loads(cast(dict[str, Any], header)["__metadata__"][_METADATA_KEY])


def _refuse_mismatch(path: Path, info: WeightsInfo, config: Config) -> None:
    if info.config != config.name:
        raise WeightsError(f"{path} is a network of {info.config}, not of {config.name}.")
    if info.encoding != ENCODING_VERSION:
        raise WeightsError(
            f"{path} has encoding version {info.encoding}; this ringrift speaks "
            f"{ENCODING_VERSION}: train anew."
        )
    ours = architecture_for(config)
    if any(getattr(info.architecture, field) != getattr(ours, field) for field in _OF_THE_CONFIG):
        raise WeightsError(f"{path} has other planes or actions than {config.name}: train anew.")


def _refuse_oversized(path: Path, declared: Architecture, tensors: dict[str, Tensor]) -> None:
    """Reject a header that would allocate a far larger network than the file holds."""
    at_least = max(1, declared.blocks + declared.attention) * declared.channels**2
    if at_least > max(_SMALL_NETWORK, sum(tensor.numel() for tensor in tensors.values())):
        raise WeightsError(f"{path} is damaged: it is too small for the architecture it declares.")


def _refuse_tensors(path: Path, found: dict[str, Tensor], expected: dict[str, Tensor]) -> None:
    reason = f"{path} holds other tensors than its architecture names"
    for name in sorted(found.keys() ^ expected.keys()):
        found_out = "missing" if name in expected else "unknown"
        raise WeightsError(f"{reason} ({name} is {found_out}): train anew.")
    for name, tensor in found.items():
        wanted = expected[name]
        if tensor.shape != wanted.shape or tensor.dtype != wanted.dtype:
            raise WeightsError(
                f"{reason} ({name} is {_described(tensor)}, not {_described(wanted)}): train anew."
            )


def _described(tensor: Tensor) -> str:
    return f"{str(tensor.dtype).removeprefix('torch.')}{list(tensor.shape)}"


_FACTS = "facts"


class CheckpointError(ValueError):
    """A state or checkpoint that cannot be used: one sentence that names the file."""


class TrainingStateInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A training state: that of the published `weights`, after `rows` of its optimiser."""

    config: str
    weights: str
    rows: int


class CheckpointInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A fit `step` steps in: losses of the steps that count, and what the monitor remembers.

    `dataset` names the games that it learns from, "" in checkpoints of earlier versions.
    """

    step: int
    rows: int
    sums: list[tuple[float, ...]]
    counts: list[tuple[float, ...]]
    monitor: tuple[float, float, int, int]
    dataset: str = ""


Facts = TypeVar("Facts", TrainingStateInfo, CheckpointInfo)


def save_state(directory: Path, tensors: dict[str, Tensor], facts: TrainingStateInfo) -> Artifact:
    """Write `<sha256>.state`."""
    content = _packed(tensors, facts)
    return write_artifact(directory, "state", lambda out: out.write(content))


def load_state(path: Path, sha256: str) -> tuple[dict[str, Tensor], TrainingStateInfo]:
    """Tensors and facts of a state; raises CheckpointError."""
    return _read(path, sha256, TrainingStateInfo)


def save_checkpoint(path: Path, tensors: dict[str, Tensor], facts: CheckpointInfo) -> None:
    """Replace the checkpoint of a fit: after any kill the old or the new one is there, whole."""
    content = _packed(tensors, facts)
    write_file(path, lambda out: out.write(content))


def load_checkpoint(path: Path) -> tuple[dict[str, Tensor], CheckpointInfo]:
    """Tensors and facts of a checkpoint that is there; raises CheckpointError."""
    return _read(path, None, CheckpointInfo)


def _packed(tensors: dict[str, Tensor], facts: TrainingStateInfo | CheckpointInfo) -> bytes:
    text = np.frombuffer(msgspec.json.encode(facts, order="sorted"), dtype=np.uint8)
    return save(_plain(tensors) | {_FACTS: torch.tensor(text)})


def _read(path: Path, sha256: str | None, kind: type[Facts]) -> tuple[dict[str, Tensor], Facts]:
    try:
        tensors = load(read_artifact(path, sha256))
        facts = json_decoder(kind).decode(tensors.pop(_FACTS).numpy().tobytes())
    except ArtifactError as error:
        raise CheckpointError(str(error)) from error
    except (SafetensorError, ValueError, KeyError, TypeError, RecursionError) as error:
        raise CheckpointError(f"{path} holds no state of training ({error}).") from error
    return tensors, facts
