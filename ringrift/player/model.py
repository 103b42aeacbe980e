"""Load a trained model and get moves from it."""

import math
import os
import secrets
from collections.abc import Collection

from ringrift.base.arguments import convert_arguments
from ringrift.engine.config import Config, EngineError
from ringrift.engine.game import Game
from ringrift.engine.kernels import new_scratch
from ringrift.engine.notation import format_legal_moves, illegal_move_error
from ringrift.player.analysis import DEFAULT_SIMULATIONS, MAX_SIMULATIONS, Analysis
from ringrift.player.analyzer_cache import AnalyzerCache
from ringrift.player.levels import MIN_LEVEL, Level, get_level
from ringrift.player.options import Deadline
from ringrift.player.positions import check_position
from ringrift.registry.errors import ModelReferenceError
from ringrift.registry.registry import ModelRegistry, ResolvedModel
from ringrift.train.base.torch_state import default_torch_modes
from ringrift.train.cpu.fused import is_small
from ringrift.train.inference.evaluator import Device, resolve_device
from ringrift.train.network import Network
from ringrift.train.network.weights import WeightsError
from ringrift.train.onnx.evaluator import validate_onnx
from ringrift.train.onnx.session import OnnxError, OnnxNetwork
from ringrift.train.training.validation import load_validated_model


@convert_arguments
class Model:
    """A trained model that chooses moves with tree search.

    Use `load_model` to create one. One model can play many games.
    Calls from several threads are safe, and run one at a time.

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
        self,
        network: Network | OnnxNetwork,
        config: str,
        sha256: str,
        generation: int | None = None,
    ) -> None:
        self.config, self.sha256, self.generation = config, sha256, generation
        self.analyzers = AnalyzerCache(network)  # For `serve` and `play`; not in the Python API.

    def new_game(self, *, swap: bool = False) -> Game:
        """Start a game in this model's configuration.

        Args:
            swap: Enable the pie rule, as in `Game.new`.
        """
        return Game.new(self.config, swap=swap)

    def best_move(
        self,
        game: Game,
        *,
        simulations: int | None = None,
        seed: int | None = None,
        level: int | None = None,
        time_limit_s: float | None = None,
        moves: Collection[str] | None = None,
        reuse_tree: bool = False,
    ) -> str:
        """Return the best move for the seat to act. A forced move needs no search.

        Args:
            game: The game, which is not modified.
            simulations: The search budget, as for `analyze`.
            seed: Random seed, as for `analyze`.
            level: The difficulty level, as for `analyze`.
            time_limit_s: The time limit, as for `analyze`.
            moves: The moves to choose from, as for `analyze`.
            reuse_tree: Continue the previous call's search, as for `analyze`.

        Returns:
            One of the moves in `game.legal()`.

        Raises:
            EngineError: The game is over, or `analyze` would reject the arguments.
        """
        count = game.count_legal()
        if count <= 1:  # Otherwise `analyze` checks the arguments.
            _select_level(simulations, level)
            check_position(game, self.config)
        if count == 0:
            raise EngineError("Cannot choose a move: the game is over.")
        if count == 1 and moves is None:
            return game.legal()[0]
        analysis = self.analyze(
            game,
            simulations=simulations,
            seed=seed,
            level=level,
            time_limit_s=time_limit_s,
            moves=moves,
            reuse_tree=reuse_tree,
        )
        return analysis.moves[0].move

    def analyze(
        self,
        game: Game,
        *,
        simulations: int | None = None,
        seed: int | None = None,
        level: int | None = None,
        time_limit_s: float | None = None,
        moves: Collection[str] | None = None,
        reuse_tree: bool = False,
    ) -> Analysis:
        """Rank the most promising moves and estimate each seat's probability of winning.

        A forced move is evaluated at the next decision. Recovery slides are searched in parts,
        which can take several times the budget; each slide is listed with its best options.

        From 28 simulations or level 7, the engine checks the choice. If the seat can win in this
        turn, only a winning move is listed. Otherwise the best move denies the next player such a
        win, if any move does.

        For the first turn of a two-player game, it evaluates up to 16 whole turns per simulation
        (1,024 at most) and searches the best four with the whole budget each, up to 512. Under the
        pie rule, the best first turn is the most even one, and seat 2 swaps if seat 1 is more
        likely to win.

        Args:
            game: The game, which is not modified. Search follows its line length and territory
                threshold, although models are trained with the standard ones.
            simulations: The search budget, from 1 to 8192. More is stronger and slower, and 1
                plays the policy's first choice. Search stops early once the best move is clear.
                The default is 64.
            seed: Random seed that varies the choice among similarly good moves, as in self-play.
                The same position, budget and seed give the same result. None adds no randomness,
                unless `level` is set.
            level: A difficulty from 1 (a beginner can win) to 10, instead of `simulations`. The
                lower levels also make mistakes. Without a seed, each call draws new ones.
            time_limit_s: Seconds after which to return the best move found so far.
            moves: The legal moves to choose from. The default is all.
            reuse_tree: Continue the previous call's search, if it reached this position. That is
                stronger when playing one game, but the result then depends on earlier calls.

        Returns:
            The moves, best first, and the win probabilities.

        Raises:
            EngineError: The game has another configuration, other custom rules or impossible ring
                counts, or an argument is invalid.
        """
        strength = _select_level(simulations, level)
        if time_limit_s is not None and not 0 <= time_limit_s < math.inf:
            raise EngineError(f"Invalid time_limit_s {time_limit_s}: expected 0 or more seconds.")
        check_position(game, self.config)
        if level is not None and seed is None:
            seed = secrets.randbits(63)
        codes = None if moves is None else _encode_moves(game, moves)
        return self.analyzers.analyze(
            game, strength, seed, Deadline(time_limit_s), codes, reuse_tree=reuse_tree
        )

    def __repr__(self) -> str:
        return f"<Model {self.config} {self.sha256[:12]}>"


def _select_level(simulations: int | None, level: int | None) -> Level:
    if level is not None:
        if simulations is not None:
            raise EngineError("Cannot combine level with simulations: a level sets the budget.")
        return get_level(level)
    simulations = DEFAULT_SIMULATIONS if simulations is None else simulations
    if not 1 <= simulations <= MAX_SIMULATIONS:
        raise EngineError(f"Invalid simulations {simulations}: expected 1 to {MAX_SIMULATIONS}.")
    return Level(simulations, temperature=1.0)


def _encode_moves(game: Game, moves: Collection[str]) -> list[int]:
    """Return the codes of legal moves, in the engine's order."""
    legal = format_legal_moves(game.tables, game.row, new_scratch(game.tables))
    if not moves:
        raise EngineError("Invalid moves: expected a collection of at least one legal move.")
    for move in moves:
        if move not in legal:
            raise illegal_move_error(game.row, move)
    wanted = set(moves)
    return [code for text, code in legal.items() if text in wanted]


@convert_arguments
def load_model(
    reference: str | os.PathLike[str],
    *,
    config: str | None = None,
    data: str | os.PathLike[str] | None = None,
    url: str | None = None,
    device: Device = "cpu",
) -> Model:
    """Load a built-in model, a model file, or a model from a running or stopped node.

    The first use on a machine compiles the game engine, which takes a few minutes.

    Args:
        reference: A safetensors or ONNX file, "builtin", "champion", "cpu-champion", "latest", a
            generation such as "12", or a hash prefix. A `Path` is always a file. Files and
            "builtin" need no node.
        config: The game configuration. It is required only if several models match. For "builtin",
            the default is "hex8_2p".
        data: The node's data directory, like `--data`.
        url: The node's URL, like `--url`.
        device: Where a large model runs: "cpu", "cuda", "mps", or "auto" for CUDA if it is
            available. A small model such as `scout` is always faster on the CPU, and runs there.

    Returns:
        A model that is ready to play. It does not follow later promotions.

    Raises:
        ModelError: The reference is unknown or ambiguous, the node is unavailable, or the file is
            damaged or for another configuration.
        DeviceError: The device is unavailable.
    """
    with ModelRegistry.locate(data, url) as registry:
        return load_resolved(registry.resolve(reference, config), device)


def move_to_device(network: Network, device: Device) -> Network:
    """Move a network to a device, unless it is too small to gain. Raises `DeviceError`."""
    resolved = resolve_device(device)
    return network if is_small(network) else network.to(resolved)


def prepare_onnx(network: OnnxNetwork, device: Device) -> OnnxNetwork:
    """Return an ONNX model after a trial run. Raises `OnnxError`."""
    if str(device) not in ("cpu", "auto"):
        raise OnnxError(f"{network.name} is an ONNX model, which runs only on the CPU.")
    validate_onnx(network)
    return network


@default_torch_modes()
def load_resolved(resolved: ResolvedModel, device: Device = "cpu") -> Model:
    """Load and validate a model file and its kernels. Raises `ModelReferenceError`."""
    network: Network | OnnxNetwork
    try:
        if resolved.is_onnx:
            network = prepare_onnx(OnnxNetwork.read(resolved.path), device)
        else:
            config = Config.parse(resolved.config)
            _, loaded = load_validated_model(resolved.path, config, resolved.sha256)
            network = move_to_device(loaded, device)
    except (WeightsError, OnnxError) as error:
        raise ModelReferenceError(str(error)) from error
    model = Model(network, resolved.config, resolved.sha256, resolved.generation)
    model.analyze(model.new_game(), simulations=2, seed=0)  # Otherwise the first move is slow.
    model.analyze(model.new_game(), level=MIN_LEVEL, seed=0)  # This loads the kernel for tactics.
    return model
