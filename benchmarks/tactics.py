"""Measure how many one-turn wins the lookahead features flag, and how many a level takes.

    python -m benchmarks.tactics CONFIG... [--wins 200] [--level 7] [--seed 1]

The built-in model plays itself with 12 simulations from match openings, until the engine has found
`--wins` positions with a winning turn. The engine searches every placement, also on the large
boards, so it does not depend on the proposals that play relies on there. Wins in one game are
correlated, so the intervals come from resampling the games. Times are per decision of those games.
"""

import argparse
import time
from itertools import count

import numpy as np
import torch

from ringrift import Game, Model, load_model
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import Config
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.state import new_scratch, tables_for
from ringrift.train.data.replay import Referee
from ringrift.train.games.openings import derive_openings
from ringrift.train.lookahead.features import compute_features, new_lookahead_scratch
from ringrift.train.lookahead.turns import WINS
from ringrift.train.tactics.walk import MAX_DEPTH, WIN, Allowance, TurnWalker

MAX_POSITIONS = 300_000
LARGE_BOARD_TURNS = 4
"""Only a game's last turns are searched on a large board, where each can take a second."""


def play_turn(model: Model, game: Game, **options: int) -> list[Game]:
    """Return the positions of one turn, from its start to its end."""
    positions = [game]
    while positions[-1].result is None and positions[-1].turn == game.turn:
        after = positions[-1].copy()
        after.play(model.best_move(after, reuse_tree=True, **options))
        positions.append(after)
    return positions


def can_win(game: Game) -> bool:
    moves = Referee(game.tables).legal_moves(game.row).tolist()
    wins = TurnWalker(game.tables).walk(
        game.row, moves, WIN, Allowance(MAX_POSITIONS), max_captures=(1, 2, 4, MAX_DEPTH)
    )
    return next(wins, None) is not None


def flag_wins(games: list[Game], version: int) -> tuple[np.ndarray, float]:
    """Return whether the features flag a win in each position, and their CPU time."""
    t = games[0].tables
    planes = np.zeros((len(games), t.planes, t.height, t.width), np.float32)
    write_batch(t, np.stack([game.row for game in games]), planes, new_scratch(t))
    look = new_lookahead_scratch(Config.parse(games[0].config), version=version)
    compute_features(look, planes[:0])
    started = time.process_time()
    flags = compute_features(look, planes)[1][:, WINS] > 0
    return flags, time.process_time() - started


def format_share(hits: np.ndarray, wins: np.ndarray) -> str:
    drawn = np.random.default_rng(0).integers(len(wins), size=(2000, len(wins)))
    low, high = np.percentile(100 * hits[drawn].sum(1) / wins[drawn].sum(1), [2.5, 97.5])
    return f"{hits.sum() / wins.sum():.0%} [{low:.0f}, {high:.0f}]"


def measure(config: Config, options: argparse.Namespace) -> str:
    model, t = load_model("builtin", config=config.name), tables_for(config)
    results: list[tuple[float, ...]] = []
    for index in count():
        game = Game(t, derive_openings(t, options.seed, [index])[index].start)
        starts, decisions = [], []
        while game.result is None:
            *positions, game = play_turn(model, game, simulations=12, seed=options.seed + index)
            starts.append(positions[0])
            decisions += [each for each in positions if each.count_legal() > 1]
        starts = starts[-LARGE_BOARD_TURNS:] if is_large_board(config.name) else starts
        is_won = np.array([can_win(start) for start in starts])
        taken = 0
        for at in np.flatnonzero(is_won):
            result = play_turn(model, starts[at], level=options.level, seed=index)[-1].result
            taken += result is not None and result.winner == starts[at].seat
        old, new = (flag_wins(starts, version)[0] for version in (1, 2))
        flagged = old[is_won].sum(), new[is_won].sum(), new[~is_won].sum()
        times = (flag_wins(decisions, version)[1] for version in (1, 2))
        results.append((is_won.sum(), taken, *flagged, *times, len(decisions)))
        if sum(each[0] for each in results) >= options.wins:
            break
    wins, taken, old, new, false, old_s, new_s, decisions = np.array(results).T
    old_us, new_us = (1e6 * seconds.sum() / decisions.sum() for seconds in (old_s, new_s))
    return (
        f"{config.name}: level {options.level} took {taken.sum():.0f} of {wins.sum():.0f} wins; "
        f"version 1 flags {format_share(old, wins)} in {old_us:.0f} µs, "
        f"version 2 {format_share(new, wins)} in {new_us:.0f} µs "
        f"with {false.sum():.0f} unconfirmed"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="+", type=Config.parse)
    parser.add_argument("--wins", type=int, default=200)
    parser.add_argument("--level", type=int, default=7)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    torch.set_num_threads(1)
    for config in options.configs:
        print(measure(config, options), flush=True)


if __name__ == "__main__":
    main()
