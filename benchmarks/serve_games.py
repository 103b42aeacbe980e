"""Play concurrent games against a running move server, and print the results as JSON.

    python -m benchmarks.serve_games HOST:PORT [--games 16] [--level 4] [--analysis] [--pause 0]

The games cover all twelve configurations. It stops after `--requests` moves, or on SIGTERM.
"""

import argparse
import json
import signal
import threading
from itertools import cycle, islice

from benchmarks.serve_load import Results, play, play_concurrently
from ringrift.engine.config import CONFIGS


def play_in_turn(address: str, level: int, requests: int) -> Results:
    """Alternate between one game per configuration, so that each search has its whole budget."""
    results = Results()
    games = [play(address, [each.name], level, seed, results) for seed, each in enumerate(CONFIGS)]
    for game in islice(cycle(games), requests):
        next(game)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("address")
    parser.add_argument("--games", type=int, default=16)
    parser.add_argument("--level", type=int, default=4)
    parser.add_argument("--requests", type=int, default=1000)
    parser.add_argument("--analysis", action="store_true", help="evaluate after every move")
    parser.add_argument(
        "--pause", type=float, default=0, help="mean seconds between a game's moves"
    )
    parser.add_argument("--in-turn", action="store_true", help="send one request at a time")
    options = parser.parse_args()
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    configs = [config.name for config in islice(cycle(CONFIGS), options.games)]
    if options.in_turn:
        results = play_in_turn(options.address, options.level, options.requests)
    else:
        with play_concurrently(
            options.address, configs, options.level, options.analysis, options.pause
        ) as results:
            while len(results.durations_s) + len(results.failures) < options.requests:
                if stopping.wait(0.1):
                    break
    print(json.dumps(vars(results)))


if __name__ == "__main__":
    main()
