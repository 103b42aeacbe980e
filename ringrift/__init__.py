"""AlphaZero-style training for the RingRift board game.

The public Python API consists of the names in `__all__`, the module `ringrift.consensus`, and the
request and response types in `ringrift.wire.actions` and `ringrift.wire.views`. Names are imported
on first use, so importing this package loads neither PyTorch nor numba.
"""

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ringrift.client import (
        AddressError,
        AsyncClient,
        Client,
        ClientError,
        CredentialsError,
        InvalidResponseError,
        NotRunningError,
        OutcomeUnknownError,
        RefusedError,
        Remote,
    )
    from ringrift.engine.config import Config, EngineError
    from ringrift.engine.game import Game
    from ringrift.player.analysis import Analysis, RankedMove
    from ringrift.player.model import Model, load_model
    from ringrift.registry.errors import ModelError
    from ringrift.stats.rating import Match, Rating, fit_ratings
    from ringrift.train.data.shards import GameRecord, RecordError, ShardHeader, read_shard
    from ringrift.train.inference.evaluator import Evaluator, load_evaluator
    from ringrift.train.network import Network, initial_network
    from ringrift.train.network.weights import WeightsError, WeightsInfo, load_weights, save_weights
    from ringrift.train.onnx.inputs import encode_game, encode_planes, index_moves

__version__ = "0.7.0"

__all__ = [
    "AddressError",
    "Analysis",
    "AsyncClient",
    "Client",
    "ClientError",
    "Config",
    "CredentialsError",
    "EngineError",
    "Evaluator",
    "Game",
    "GameRecord",
    "InvalidResponseError",
    "Match",
    "Model",
    "ModelError",
    "Network",
    "NotRunningError",
    "OutcomeUnknownError",
    "RankedMove",
    "Rating",
    "RecordError",
    "RefusedError",
    "Remote",
    "ShardHeader",
    "WeightsError",
    "WeightsInfo",
    "encode_game",
    "encode_planes",
    "fit_ratings",
    "index_moves",
    "initial_network",
    "load_evaluator",
    "load_model",
    "load_weights",
    "read_shard",
    "save_weights",
]

_EXPORTS = {
    "client": (
        "AddressError",
        "CredentialsError",
        "InvalidResponseError",
        "AsyncClient",
        "Client",
        "ClientError",
        "NotRunningError",
        "OutcomeUnknownError",
        "RefusedError",
        "Remote",
    ),
    "engine.config": ("Config", "EngineError"),
    "engine.game": ("Game",),
    "player.analysis": ("Analysis", "RankedMove"),
    "player.model": ("Model", "load_model"),
    "registry.errors": ("ModelError",),
    "train.data.shards": ("GameRecord", "RecordError", "ShardHeader", "read_shard"),
    "train.inference.evaluator": ("Evaluator", "load_evaluator"),
    "train.onnx.inputs": ("encode_game", "encode_planes", "index_moves"),
    "train.network": ("Network", "initial_network"),
    "train.network.weights": ("WeightsError", "WeightsInfo", "load_weights", "save_weights"),
    "stats.rating": ("Match", "Rating", "fit_ratings"),
}


if not TYPE_CHECKING:  # Type checkers would otherwise accept any name.

    def __getattr__(name: str) -> object:
        for module, names in _EXPORTS.items():
            if name in names:
                return getattr(importlib.import_module(f"{__name__}.{module}"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return [*globals(), *__all__]
