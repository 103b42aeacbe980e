"""Load a trained model and get moves from it."""

import os
import threading

from ringrift.engine.config import Config, EngineError
from ringrift.engine.game import Game
from ringrift.engine.kernels import INCOMPLETE, choose, list_choices, new_scratch, position_hash
from ringrift.engine.notation import format_move
from ringrift.engine.rng import Rng, seed_rng
from ringrift.engine.state import SEAT, SWAP, WINNER, Row, tables_for
from ringrift.player.analysis import DEFAULT_SIMULATIONS, MAX_SIMULATIONS, Analysis, RankedMove
from ringrift.player.pie_rule import SWAP_MOVE, add_swap, analyze_first_turn
from ringrift.player.positions import check_position
from ringrift.player.search import PositionSearch, RankedChoice, WinEvaluator
from ringrift.registry import ModelReferenceError, ModelRegistry, ResolvedModel
from ringrift.train.data.replay import Referee
from ringrift.train.games.openings import make_value_function
from ringrift.train.network import Network
from ringrift.train.network.weights import WeightsError
from ringrift.train.training.validation import load_validated_model


class Model:
    """A trained model that chooses moves with the same search as evaluation matches.

    Use `load_model` to create one. It runs on the CPU and keeps no game state, so one model can
    play many games. Calls from several threads are safe, and run one at a time.

    Args:
        network: The network, which is copied but not validated.
        config: Name of the game configuration that it was trained for.
        sha256: The hash that identifies it.
        generation: Its generation, if known.

    Attributes:
        config: Name of the game configuration, such as "hex8_2p".
        sha256: The hash that identifies the model.
        generation: The model's generation, or None if it is unknown.
    """

    def __init__(
        self, network: Network, config: str, sha256: str, generation: int | None = None
    ) -> None:
        self.config, self.sha256, self.generation = config, sha256, generation
        self._tables = tables_for(Config.parse(config))
        self._evaluator = WinEvaluator(network)
        self._evaluate = make_value_function(self._tables, self._evaluator)
        self._search = PositionSearch(self._tables, self._evaluator, DEFAULT_SIMULATIONS)
        self._referee = Referee(self._tables)
        self._scratch = new_scratch(self._tables)
        self._lock = threading.Lock()

    def new_game(self, *, swap: bool = False) -> Game:
        """Start a game in this model's configuration.

        Args:
            swap: Enable the pie rule, as in `Game.new`.
        """
        return Game.new(self.config, swap=swap)

    def best_move(self, game: Game, *, simulations: int = 64, seed: int | None = None) -> str:
        """Return the best move for the seat to act. A forced move needs no search.

        Args:
            game: The game, which is not modified.
            simulations: The search budget, as for `analyze`.
            seed: Random seed, as for `analyze`.

        Returns:
            One of the moves in `game.legal()`.

        Raises:
            EngineError: The game is over, or `analyze` would reject the arguments.
        """
        self._check_arguments(game, simulations)
        legal = game.legal()
        if not legal:
            raise EngineError("Cannot choose a move: the game is over.")
        if len(legal) == 1:
            return legal[0]
        return self.analyze(game, simulations=simulations, seed=seed).moves[0].move

    def analyze(self, game: Game, *, simulations: int = 64, seed: int | None = None) -> Analysis:
        """Rank the most promising moves and estimate each seat's probability of winning.

        A forced move is evaluated at the next decision. Recovery slides are searched in parts,
        which can take several times the budget; each slide is listed with its best options.

        Under the pie rule, seat 2 swaps if seat 1 is more likely to win, and seat 1 chooses the
        most even first turn. To find that turn, it evaluates up to 16 turns per simulation (1,024
        at most) and searches the best four with the whole budget each.

        Args:
            game: The game, which is not modified.
            simulations: The search budget, from 1 to 8192. More is stronger and slower, and 1
                plays the policy's first choice.
            seed: Random seed that varies the choice among similarly good moves, as in self-play.
                The same position, budget and seed give the same result. None adds no randomness.

        Returns:
            The moves, best first, and the win probabilities.

        Raises:
            EngineError: The game has another configuration, custom rules or impossible ring counts,
                or `simulations` is out of range.
        """
        self._check_arguments(game, simulations)
        row = game.row
        precedes_swap = bool(row[SWAP]) and row[SEAT] == 0
        can_swap = bool(row[SWAP]) and SWAP_MOVE in game.legal()
        row[SWAP] = 0  # `Search` rejects the flag.
        rng = None if seed is None else seed_rng(seed ^ int(position_hash(self._tables, row)))
        with self._lock:
            if simulations > self._search.capacity:
                self._search = PositionSearch(self._tables, self._evaluator, simulations)
            if precedes_swap:
                return analyze_first_turn(
                    self._referee,
                    game.row,
                    simulations,
                    rng,
                    evaluate=self._evaluate,
                    search=self._estimate_seat_1_wins,
                )
            analysis = self._analyze_row(row, simulations, rng)
            if can_swap:
                return add_swap(analysis, self._estimate_seat_1_wins(row, simulations))
            return analysis

    def _check_arguments(self, game: Game, simulations: int) -> None:
        if not 1 <= simulations <= MAX_SIMULATIONS:
            raise EngineError(
                f"Invalid simulations {simulations}: expected 1 to {MAX_SIMULATIONS}."
            )
        check_position(game, self.config)

    def _estimate_seat_1_wins(self, row: Row, simulations: int) -> float:
        decision = row.copy()
        choices, _ = self._referee.apply_forced_moves(decision)
        if len(choices) == 0:
            return float(decision[WINNER] == 0)
        return self._search.estimate(decision, simulations)

    def _analyze_row(self, row: Row, simulations: int, rng: Rng | None) -> Analysis:
        t, scratch = self._tables, self._scratch
        decision = row.copy()
        choices, forced = self._referee.apply_forced_moves(decision)
        if len(choices) == 0:
            ranked = list[RankedChoice]()
            wins = tuple(float(seat == decision[WINNER]) for seat in range(t.players))
        else:
            ranked = self._search.rank(decision, simulations, rng)
            wins = ranked[0].wins
        seat = int(row[SEAT])
        if forced:
            visits = sum(choice.visits for choice in ranked)
            move = RankedMove(format_move(t, row, forced[0], scratch), wins[seat], visits)
            return Analysis((move,), wins, forced=True)
        moves: list[RankedMove] = []
        for choice in ranked:
            budget = simulations if choice is ranked[0] else choice.visits
            code = self._complete_move(row, choice.code, budget, rng)
            text = format_move(t, row, code, scratch)
            moves.append(RankedMove(text, choice.wins[seat], choice.visits))
        return Analysis(tuple(moves), wins, forced=False)

    def _complete_move(self, row: Row, choice: int, simulations: int, rng: Rng | None) -> int:
        """Return the whole move that starts with `choice`, searching for its remaining parts."""
        t, scratch, partial = self._tables, self._scratch, row.copy()
        while (move := choose(t, partial, choice, scratch)) == INCOMPLETE:
            if list_choices(t, partial, scratch.moves, scratch) == 1:
                choice = int(scratch.moves[0])
            else:
                choice = self._search.rank(partial, simulations, rng)[0].code
        return move

    def __repr__(self) -> str:
        return f"<Model {self.config} {self.sha256[:12]}>"


def load_model(
    reference: str | os.PathLike[str],
    *,
    config: str | None = None,
    data: str | os.PathLike[str] | None = None,
    url: str | None = None,
) -> Model:
    """Load a built-in model, a model file, or a model from a running or stopped node.

    The first use on a machine compiles the game engine, which takes a few minutes.

    Args:
        reference: The path of a model file, "builtin", "champion", "latest", a generation such as
            "12", or a hash prefix. A `Path` is always a file. Files and "builtin" need no node.
        config: The game configuration. It is required only if several models match. For "builtin",
            the default is "hex8_2p".
        data: The node's data directory, like `--data`.
        url: The node's URL, like `--url`.

    Returns:
        A model that is ready to play. It does not follow later promotions.

    Raises:
        ModelError: The reference is unknown or ambiguous, the node is unavailable, or the file is
            damaged or for another configuration.
    """
    with ModelRegistry.locate(data, url) as registry:
        return load_resolved(registry.resolve(reference, config))


def load_resolved(resolved: ResolvedModel) -> Model:
    """Load and validate a model file and its kernels. Raises `ModelReferenceError`."""
    try:
        _, network = load_validated_model(
            resolved.path, Config.parse(resolved.config), resolved.sha256
        )
    except WeightsError as error:
        raise ModelReferenceError(str(error)) from error
    model = Model(network, resolved.config, resolved.sha256, resolved.generation)
    model.analyze(model.new_game(), simulations=2, seed=0)  # Otherwise the first move is slow.
    return model
