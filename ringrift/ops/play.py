"""Prepare a `ringrift play` session: load its game, and resolve its models."""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from ringrift import builtin
from ringrift.base.bounded import open_bounded
from ringrift.cli.shared.models import open_registry
from ringrift.cli.shared.target import Target
from ringrift.engine.config import CONFIGS, EngineError
from ringrift.wire.views import ModelQuery

if TYPE_CHECKING:
    from ringrift.engine.game import Game
    from ringrift.engine.trace import Trace
    from ringrift.play.advisors import Advice
    from ringrift.player.model import Model
    from ringrift.registry import ModelRegistry, ResolvedModel

_SHARD_MAGIC = b"RRSHARD\n"


def is_shard(path: Path) -> bool:
    """Return whether `path` is a regular file that starts like a shard."""
    if not os.path.isfile(path):  # noqa: PTH113 - `Path.is_file` raises for some invalid names
        return False
    try:
        with open_bounded(path, None) as file:
            return file.read(len(_SHARD_MAGIC)) == _SHARD_MAGIC
    except OSError:
        return False  # Loading it as a saved game reports the error.


def load_shard_game(path: Path, number: int | None) -> "Trace":
    """Load a shard's game by its position, starting at 1, for replay. Raises EngineError."""
    from ringrift.engine.trace import Trace, new_start
    from ringrift.play.session import RECORDED
    from ringrift.train.data.shards import RecordError, read_shard

    try:
        header, records = read_shard(path)
    except RecordError as error:
        raise EngineError(str(error)) from error
    if number is None and len(records) > 1:
        print(f"Loading game 1 of {len(records)}. Select another with --game N.", file=sys.stderr)
    number = number or 1
    if number > len(records):
        raise EngineError(f"Game {number} does not exist in {path}: expected 1 to {len(records)}.")
    moves = records[number - 1].moves
    try:
        start = new_start(header.config, header.swap)
        game = start.game()
        for move in moves:
            game.play(move)
    except EngineError as error:
        raise EngineError(f"Invalid game {number} in {path}: {error}") from error
    return Trace(start, moves, ",".join([RECORDED] * game.tables.players), None)


def resolve_models(
    references: Sequence[str], config: str | None, seats: int, target: Target
) -> "dict[str, ResolvedModel]":
    """Resolve references that must share a game configuration, in order. Exits on failure."""
    from ringrift.registry import parse_reference

    resolved: dict[str, ResolvedModel] = {}
    with open_registry(target, "--seats") as registry:
        for text in references:
            reference = parse_reference(text, config)
            if reference.kind in ("path", "hash"):
                resolved[text] = registry.resolve(reference)
            config = resolved[text].config if text in resolved else reference.config
        if config is None and all(parse_reference(text).kind == "builtin" for text in references):
            config = choose_default_config(seats)
        config = config or _find_trained_config(registry, seats)
        # A built-in model exists for every configuration, so the other models determine it.
        ordered = sorted(references, key=lambda text: parse_reference(text).kind == "builtin")
        for text in ordered:
            resolved[text] = resolved.get(text) or registry.resolve(text, config)
            config = resolved[text].config
    return {text: resolved[text] for text in references}


def choose_default_config(seats: int) -> str:
    """Return the game configuration for players that do not determine one."""
    return f"hex8_{min(max(seats, 2), 4)}p"


def _find_trained_config(registry: "ModelRegistry", seats: int) -> str | None:
    """Return the only configuration with this number of seats that has models, or None."""
    trained = {
        model.config for model in registry.list_models(ModelQuery(limit=1, details=False)).models
    }
    found = [each.name for each in CONFIGS if each.players == seats and each.name in trained]
    return found[0] if len(found) == 1 else None


def load_resolved_model(resolved: "ResolvedModel") -> "Model":
    """Import PyTorch, which takes seconds, and load a model. Raises `ModelError`."""
    from ringrift.player.model import load_resolved

    return load_resolved(resolved)


class ModelAdvisor:
    """A model as a player in the terminal. It is loaded when it is first needed."""

    def __init__(self, resolved: "ResolvedModel") -> None:
        self._resolved = resolved
        self._model: Model | None = None

    @property
    def label(self) -> str:
        if self._resolved.is_builtin:
            return builtin.NAME
        generation = self._resolved.generation
        return f"model {self._resolved.sha256[:8]}" if generation is None else f"gen {generation}"

    @property
    def is_loaded(self) -> bool:
        return self._model is not None

    def advise(self, game: "Game", simulations: int, seed: int | None) -> "Advice":
        from ringrift.play.advisors import Advice
        from ringrift.registry import ModelError

        try:
            self._model = self._model or load_resolved_model(self._resolved)
        except ModelError as error:
            raise EngineError(str(error)) from error
        analysis = self._model.analyze(game, simulations=simulations, seed=seed)
        return Advice(analysis.moves[0].move, analysis.win_probabilities)


def exit_without_cleanup(code: int) -> NoReturn:
    """Exit immediately. A normal exit can abort while a daemon thread is inside PyTorch."""
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)
