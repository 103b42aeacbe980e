"""Check that the move server never freezes the web game while it has a safe turn.

    python -m benchmarks.serve_safety [--games 2000] [--seed 0]

The built-in models play whole games at levels 1 to 7, in this process, alternately for the game's
server and its sandbox. An exhaustive search that shares no code with the server's filter checks
every reply. It exits 1 if a reply was fatal although a safe turn existed.
"""

import argparse
import json
import random
import sys
from collections import Counter

import msgspec
import torch

from ringrift import Model, load_model
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import CONFIGS
from ringrift.player.options import Deadline
from ringrift.serve.webgame.messages import MoveRequest
from ringrift.serve.webgame.player import UnplayableError, choose_move
from tests.support.webgame import WebGame, new_game, to_notation
from tests.support.webgame_freeze import has_safe_move, is_fatal, list_offered

MAX_LEVEL = 7
MAX_MOVES = 5000
LARGE_BOARD_INTERVAL = 83
"""Every 83rd game is on a large board, where games take thirty times as long."""
HISTORY_MOVES = 60
"""More than a turn has. The server reads no earlier moves."""


def request_move(web: WebGame, model: Model, level: int, seed: int) -> str:
    del web.history[:-HISTORY_MOVES]
    request = msgspec.convert(web.build_request(level, seed), MoveRequest)
    reply = choose_move(request, {model.config: model}, Deadline())
    return to_notation(json.loads(msgspec.json.encode(reply.move)))


def play_game(model: Model, is_sandbox: bool, rng: random.Random, counts: Counter[str]) -> str:
    """Play a game with a random level for each seat, and return how it ended."""
    web = WebGame(new_game(model.config), is_sandbox)
    game = web.game
    levels = [rng.randint(1, MAX_LEVEL) for _ in range(game.tables.players)]
    for _ in range(MAX_MOVES):
        if game.result is not None:
            return "finished"
        offered = list_offered(game, is_sandbox)
        move = (offered or game.legal())[0]
        if len(offered) > 1:
            try:
                move = request_move(web, model, levels[game.seat - 1], rng.getrandbits(32))
            except UnplayableError as error:
                # The engine can offer a territory that the game does not detect.
                counts[f"null moves ({error.code} in {game.phase})"] += 1
            counts["replies"] += 1
        if move not in game.legal():
            return f"stopped at a {move.split()[0]} that only the web game allows"
        if game.phase != "line_processing" and is_fatal(game, move, is_sandbox):
            if not has_safe_move(game, is_sandbox):
                return "frozen without a safe turn"
            print(f"Fatal: {move} in {game.state}")
            return "fatal"
        web.play(move)
    return "unfinished"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--games", type=int, default=2000)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    torch.set_num_threads(1)
    models = [load_model("builtin", config=config.name) for config in CONFIGS]
    large = [model for model in models if is_large_board(model.config)]
    small = [model for model in models if model not in large]
    rng = random.Random(options.seed)
    counts = Counter[str]()
    played = Counter[str]()
    for number in range(options.games):
        choices = small if number % LARGE_BOARD_INTERVAL else large
        model = min(choices, key=lambda each: played[each.config])
        played[model.config] += 1
        ending = play_game(model, played[model.config] % 2 == 0, rng, counts)
        counts[ending] += 1
    print(f"Games: {dict(played)}")
    print(f"{counts['fatal']} fatal replies where a safe turn existed; {dict(counts)}")
    return int(counts["fatal"] > 0)


if __name__ == "__main__":
    sys.exit(main())
