"""Prepare a `ringrift play` session: load its game, and resolve its models."""

import os
import secrets
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from ringrift import builtin
from ringrift.base.bounded import open_bounded
from ringrift.base.errors import as_user_error
from ringrift.engine.config import CONFIGS, Config, EngineError
from ringrift.engine.game import Game
from ringrift.engine.trace import Trace, new_start
from ringrift.ops import Reporter
from ringrift.ops.models import load_resolved_model
from ringrift.player.levels import Level
from ringrift.player.options import Deadline
from ringrift.player.positions import check_position
from ringrift.player.speed import estimate_simulation_s
from ringrift.registry.errors import ModelError
from ringrift.registry.references import is_model_reference, parse_reference, rebase_reference
from ringrift.registry.registry import ModelRegistry, ResolvedModel
from ringrift.tui.play.advisors import Advice
from ringrift.tui.play.saved import Settings, read_settings
from ringrift.tui.play.seats import (
    BUILT_IN_PLAYERS,
    HUMAN,
    RECORDED,
    choose_fair_seat,
    parse_seats,
    split_seats,
)
from ringrift.tui.play.session import Session
from ringrift.wire.views import ModelQuery

if TYPE_CHECKING:
    from ringrift.player.model import Model

_SHARD_MAGIC = b"RRSHARD\n"


def compile_moves() -> None:
    """Play a move, so that the user's first move does not wait for the compiler."""
    game = Game.new("hex8_2p")
    game.play(game.legal()[0])


def is_shard(path: Path) -> bool:
    """Return whether `path` is a regular file that starts like a shard."""
    if not os.path.isfile(path):  # noqa: PTH113 - `Path.is_file` raises for some invalid names
        return False
    try:
        with open_bounded(path, None) as file:
            return file.read(len(_SHARD_MAGIC)) == _SHARD_MAGIC
    except OSError:
        return False  # Loading it as a saved game reports the error.


def load_shard_game(path: Path, number: int | None, reporter: Reporter) -> Trace:
    """Load a shard's game by its position, starting at 1, for replay. Raises EngineError."""
    from ringrift.train.data.shards import RecordError, read_shard

    try:
        header, records = read_shard(path)
    except RecordError as error:
        raise EngineError(str(error)) from error
    if number is None and len(records) > 1:
        reporter.note(f"Loading game 1 of {len(records)}. Select another with --game N.")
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


def create_session(
    trace: Trace | None,
    config: str | None,
    swap: bool,
    seats: str | None,
    seed: int | None,
    simulations: int,
    registry: ModelRegistry,
    saved_in: Path,
    level: int | None = None,
    *,
    is_interactive: bool = False,
) -> Session:
    """Resolve the players, and start a new game unless `trace` is given. Raises EngineError.

    Model paths in `trace` start at the directory `saved_in`, and those in `seats` at the working
    directory. Earlier releases saved paths as typed, so a model that is not in `saved_in` is
    looked up in the working directory too. With a `level` and no seats, one person plays against
    the built-in model: from a fair seat in a new interactive game, or else from seat 1, on which
    scripts rely.
    """
    directory = saved_in if seats is None else Path()
    if trace is not None:
        config = trace.start.game().config
        seats = trace.seats if seats is None else seats
        seed = trace.seed if seed is None else seed
    if seats is None and level is not None:
        count = 2 if config is None else Config.parse(config.lower()).players
        own = choose_fair_seat(count) if is_interactive and trace is None else 1
        seats = ",".join(HUMAN if seat == own else builtin.NAME for seat in range(1, count + 1))
    names = () if seats is None else split_seats(seats, is_model_reference)
    if RECORDED in names and (trace is None or set(names) != {RECORDED}):
        raise EngineError(f"The player {RECORDED} requires --load FILE and must be in every seat.")
    references = {
        name: rebase_reference(name, directory, Path())
        for name in names
        if name not in BUILT_IN_PLAYERS
    }
    if level is not None and not references:
        raise EngineError("--level needs a model among the players, as in --seats human,builtin.")
    unique = list(dict.fromkeys(references.values()))
    models = resolve_models(unique, config, len(names), registry) if references else {}
    if trace is None:
        default = choose_default_config(len(names))
        config = next((model.config for model in models.values()), config or default)
        trace = Trace(new_start(config.lower(), swap), (), None, None)
    start = trace.start.game()
    written = parse_seats(seats, start.tables.players, is_model_reference)
    players = tuple(references.get(name, name) for name in written)
    for model in models.values():
        check_position(start, model.config)
    advisors = {name: ModelAdvisor(model) for name, model in models.items()}
    seed = secrets.randbits(31) if seed is None else seed
    session = Session(trace.start, trace.moves, players, seed, advisors, simulations, level)
    speeds = (estimate_simulation_s(model.path, model.config) for model in models.values())
    session.simulation_s = max(speeds, default=0.0)
    return session


def restore_session(
    session: Session, path: Path, number: int, reporter: Reporter, *, keep_strength: bool
) -> None:
    """Apply a saved game's settings and resignation. Raises EngineError.

    With `keep_strength`, the session's level or search budget overrides the saved one.
    """
    if not path.is_file():
        reporter.warn(
            f"Only the moves and players are read from the pipe {path}. "
            "Load a regular file to restore the level and a resignation."
        )
        return
    settings, resigned = read_settings(path, number)
    if keep_strength:
        settings = Settings(session.level, session.simulations, settings.shows_estimate)
    session.restore(settings, resigned)
    session.own_files.add(path.resolve())
    if RECORDED not in session.seats:  # Saving a replay would replace the players' names.
        session.current_file = path


@cache
def open_builtin(config: str) -> ModelAdvisor:
    """Return a configuration's built-in model, which needs no node. Raises EngineError."""
    try:
        return ModelAdvisor(ModelRegistry(list).resolve(builtin.NAME, config))
    except ModelError as error:
        raise EngineError(str(error)) from error


def resolve_models(
    references: Sequence[str], config: str | None, seats: int, registry: ModelRegistry
) -> dict[str, ResolvedModel]:
    """Resolve references that must share a game configuration, in order."""
    resolved: dict[str, ResolvedModel] = {}
    with as_user_error(ModelError, option="--seats"):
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


def _find_trained_config(registry: ModelRegistry, seats: int) -> str | None:
    """Return the only configuration with this number of seats that has models, or None."""
    trained = {
        model.config for model in registry.list_models(ModelQuery(limit=1, details=False)).models
    }
    found = [each.name for each in CONFIGS if each.players == seats and each.name in trained]
    return found[0] if len(found) == 1 else None


class ModelAdvisor:
    """A model as a player in the terminal. It is loaded when it is first needed."""

    def __init__(self, resolved: ResolvedModel) -> None:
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

    def advise(self, game: Game, strength: Level, seed: int | None) -> Advice:
        try:
            self._model = self._model or load_resolved_model(self._resolved)
        except ModelError as error:
            raise EngineError(str(error)) from error
        analysis = self._model.analyzers.analyze(game, strength, seed, Deadline(), reuse_tree=True)
        return Advice(analysis.moves[0].move, analysis.win_probabilities)
