"""Convert games to the inputs of an ONNX model, and its policy indices to moves."""

from collections.abc import Collection

import numpy as np
from numpy.typing import NDArray

from ringrift.base.arguments import convert_arguments
from ringrift.engine.config import Config, EngineError
from ringrift.engine.game import Game
from ringrift.engine.kernels import new_scratch, next_choice_for_move, write_planes
from ringrift.engine.kernels.encoding import write_actions
from ringrift.engine.notation import format_legal_moves
from ringrift.engine.state import Tables, tables_for
from ringrift.train.lookahead.features import (
    CELL_FEATURES,
    LookaheadScratch,
    compute_features,
    lookahead_size,
    new_lookahead_scratch,
)
from ringrift.train.onnx.signature import LOOKAHEAD_VERSIONS, PLANES

Floats = NDArray[np.float32]
DEFAULT_INPUTS = (PLANES, "lookahead_v2")


class InputEncoder:
    """Adds the lookahead features that a model's inputs name to batches of planes.

    Raises:
        EngineError: A name is unknown.
    """

    def __init__(self, config: Config, tables: Tables, names: Collection[str]) -> None:
        for name in set(names) - {PLANES, *LOOKAHEAD_VERSIONS}:
            expected = ", ".join((PLANES, *LOOKAHEAD_VERSIONS))
            raise EngineError(f"Unknown input {name!r}: expected one of {expected}.")
        self._names = tuple(names)
        self._scratches = {
            name: new_lookahead_scratch(config, tables, version)
            for name, version in LOOKAHEAD_VERSIONS.items()
            if name in names
        }

    def encode(self, planes: Floats) -> dict[str, Floats]:
        return {
            name: planes if name == PLANES else _compute_lookahead(self._scratches[name], planes)
            for name in self._names
        }


def _compute_lookahead(scratch: LookaheadScratch, planes: Floats) -> Floats:
    """Return the features as planes [B, F, H, W], which are 0 outside the board."""
    t = scratch.tables
    by_cell, overall = compute_features(scratch, planes)
    features = np.zeros((len(planes), lookahead_size(t.players), t.height * t.width), np.float32)
    features[:, :CELL_FEATURES, t.grid] = by_cell.swapaxes(1, 2)
    features[:, CELL_FEATURES:, t.grid] = overall[:, :, None]
    return features.reshape(*features.shape[:2], t.height, t.width)


@convert_arguments
def encode_game(game: Game, inputs: Collection[str] = DEFAULT_INPUTS) -> dict[str, Floats]:
    """Return the inputs of an ONNX model for a game's position, as a batch of one.

    Args:
        game: The game, which is not modified.
        inputs: The names of the model's inputs: "planes", "lookahead_v1" or "lookahead_v2".

    Returns:
        An array float32[1, channels, height, width] for each name.

    Raises:
        EngineError: The game is over, or a name is unknown.
    """
    if game.result is not None:
        raise EngineError("Cannot encode the position: the game is over.")
    t = game.tables
    planes = np.zeros((1, t.planes, t.height, t.width), np.float32)
    write_planes(t, game.row, planes[0], new_scratch(t))
    return InputEncoder(Config.parse(game.config), t, inputs).encode(planes)


@convert_arguments
def encode_planes(
    config: Config, planes: NDArray[np.float32], inputs: Collection[str] = DEFAULT_INPUTS
) -> dict[str, Floats]:
    """Return the inputs of an ONNX model for a batch of planes, such as those of an NPZ export.

    Args:
        config: The game configuration.
        planes: An array [B, planes, height, width].
        inputs: The names of the model's inputs, as for `encode_game`.

    Returns:
        An array float32[B, channels, height, width] for each name.

    Raises:
        EngineError: The planes have the wrong shape, or a name is unknown.
    """
    t = tables_for(config)
    batch = np.ascontiguousarray(planes, np.float32)
    if batch.shape[1:] != (t.planes, t.height, t.width):
        raise EngineError(
            f"Invalid planes of shape {list(batch.shape)}: expected "
            f"[B, {t.planes}, {t.height}, {t.width}] for {config.name}."
        )
    return InputEncoder(config, t, inputs).encode(batch)


@convert_arguments
def index_moves(game: Game) -> dict[int, str]:
    """Return the legal moves by their index in a model's policy.

    A recovery slide is chosen in parts, and has the index of its first part. If several slides
    share that part, the first one is listed.

    Args:
        game: The game, which is not modified.

    Returns:
        The move of each legal index. It is empty if the game is over.
    """
    t = game.tables
    row = game.row
    legal = format_legal_moves(t, row, new_scratch(t))
    choices = np.array([next_choice_for_move(t, row, code) for code in legal.values()], np.int64)
    actions = np.zeros(len(choices), np.int32)
    write_actions(t, row, choices, len(choices), actions)
    moves: dict[int, str] = {}
    for action, move in zip(actions.tolist(), legal, strict=True):
        moves.setdefault(action, move)
    return moves
