"""Play a difficulty level against another AI service of the web game.

    python -m benchmarks.compare_service http://127.0.0.1:8001/ai/move --level 3 --difficulty 5

The level runs in this process and takes each seat in turn. Like the game's server, the referee
takes the first line, region or payment itself, and replaces a rejected reply with a random move.
Unlike it, the referee ignores null fields and lets only the placed stack move.
"""

import argparse
import random
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from statistics import fmean

import httpx
import torch

from benchmarks.arena import format_win_rate
from benchmarks.serve_load import TIMEOUT_S
from benchmarks.serve_safety import MAX_MOVES, request_move
from ringrift import Config, Game, Model, load_model
from ringrift.base.errors import UserError
from ringrift.engine.config import CONFIGS
from ringrift.engine.state import new_state, tables_for
from ringrift.player.levels import LEVELS
from ringrift.serve.webgame.player import UnplayableError, warm_up
from ringrift.serve.webgame.positions import get_default_rules
from ringrift.stats.scores import build_histogram
from tests.support.webgame import WebGame, to_notation
from tests.support.webgame_freeze import list_offered

REQUESTED_PHASES = ("ring_placement", "movement", "capture", "chain_capture")


class RejectedReplyError(Exception):
    """A reply has no usable move. The report counts replies by `reason`."""

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail[:200]!r}" if detail else reason)
        self.reason = reason


@dataclass
class Contestant:
    """A function from a game and a seed to a move, and the record of its replies."""

    name: str
    request: Callable[[WebGame, int], str]
    durations_s: list[float] = field(default_factory=list)
    rejected: Counter[str] = field(default_factory=Counter)
    first_rejection: str = ""

    def choose(self, web: WebGame, offered: Sequence[str], rng: random.Random) -> str:
        started = time.perf_counter()
        try:
            move = self.request(web, rng.getrandbits(31))
            if move not in offered:
                raise RejectedReplyError(f"illegal in {web.game.phase}", move)
        except RejectedReplyError as error:
            self.rejected[error.reason] += 1
            self.first_rejection = self.first_rejection or str(error)
            move = rng.choice(offered)
        self.durations_s.append(time.perf_counter() - started)
        return move

    def format_report(self) -> str:
        lines = [
            (
                f"{self.name}: {1000 * fmean(self.durations_s):,.0f} ms per move "
                f"(maximum {1000 * max(self.durations_s):,.0f} ms); "
                f"{self.rejected.total():,} of {len(self.durations_s):,} replies rejected"
            )
        ]
        lines += [f"{count:,} {reason}" for reason, count in self.rejected.most_common()]
        if self.rejected:
            lines.append(f"Random moves replaced them. First: {self.first_rejection}")
        return "\n  ".join(lines)


def request_model_move(model: Model, level: int, web: WebGame, seed: int) -> str:
    try:
        return request_move(web.snapshot(), model, level, seed)
    except UnplayableError as error:
        raise RejectedReplyError("null move", str(error)) from error


def request_service_move(
    client: httpx.Client, url: str, fields: dict[str, object], web: WebGame, seed: int
) -> str:
    """Post the game and the further `fields`. Raises UserError if the service is unreachable."""
    body = web.build_request(seed=seed) | fields | {"game_state": web.build_full_state()}
    try:
        response = client.post(url, json=body)
    except (
        httpx.ConnectError,
        httpx.ConnectTimeout,
        httpx.InvalidURL,
        httpx.UnsupportedProtocol,
    ) as error:
        raise UserError(f"Cannot connect to {url}: {error}") from error
    except httpx.HTTPError as error:
        raise RejectedReplyError("no response", repr(error)) from error
    if not response.is_success:
        raise RejectedReplyError(f"status {response.status_code}", response.text)
    try:
        move = response.json(object_hook=drop_nulls).get("move")
        if move is None:
            raise RejectedReplyError("null move")
        if move["player"] != web.game.seat:
            raise RejectedReplyError("wrong player", response.text)
        # The old service omits the cell of a skip.
        return move["type"] if move["type"].startswith("skip_") else to_notation(move)
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise RejectedReplyError("malformed", response.text) from error


def drop_nulls(fields: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


def play_game(config: Config, seats: Sequence[Contestant], rng: random.Random) -> Contestant | None:
    """Return the winner, or None if the game does not end."""
    tables = tables_for(config, **asdict(get_default_rules(config, is_sandbox=False)))
    game = Game(tables, new_state(tables))
    web = WebGame(game)
    for _ in range(MAX_MOVES):
        if game.result is not None:
            return seats[game.result.winner - 1]
        offered = list_offered(game, is_sandbox=False)
        if len(offered) > 1 and game.phase in REQUESTED_PHASES:
            web.play(seats[game.seat - 1].choose(web, offered, rng))
        else:
            web.play((offered or game.legal())[0])
    return None


def play_match(config: Config, ours: Contestant, other: Contestant, games: int, seed: int) -> str:
    """Play at least `games` games in whole seat rotations, and return the report."""
    rng = random.Random(seed)
    seats = range(config.players)
    winners: list[Contestant | None] = []
    wins: list[int] = []
    while len(winners) < games:
        rotation = [
            play_game(config, [ours if seat == own else other for seat in seats], rng)
            for own in seats
        ]
        if other.rejected.total() == len(other.durations_s):
            raise UserError(
                f"The service returned no legal move ({other.first_rejection}). "
                "Check that the URL ends in /ai/move, and read the service's log."
            )
        winners += rotation
        wins.append(sum(winner is ours for winner in rotation))
        print(f"{sum(wins)} of {len(winners)} games won", file=sys.stderr)
    rate = format_win_rate(build_histogram(wins, config.players))
    lines = [f"{ours.name} won {sum(wins)} on {config.name}: {rate} (95% interval)"]
    if unfinished := winners.count(None):
        lines.append(f"Unfinished after {MAX_MOVES:,} moves, and counted as lost: {unfinished}")
    return "\n".join([*lines, ours.format_report(), other.format_report()])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("url", help="such as http://127.0.0.1:8001/ai/move")
    parser.add_argument("--level", type=int, choices=LEVELS, default=5, help="default: 5")
    parser.add_argument("--difficulty", type=int, choices=LEVELS, help="default: the level")
    parser.add_argument("--ai-type", help="the service's player, such as heuristic or mcts")
    parser.add_argument("--config", choices=[each.name for each in CONFIGS], default="hex8_2p")
    parser.add_argument("--model", default="builtin", help="a model reference or file")
    parser.add_argument("--games", type=int, default=40, help="rounded up to whole seat rotations")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if options.games < 1:
        parser.error("--games must be at least 1")
    fields = drop_nulls(
        {"difficulty": options.difficulty or options.level, "ai_type": options.ai_type}
    )
    torch.set_num_threads(1)
    try:
        model = load_model(options.model, config=options.config)
        warm_up(model)
        ours = Contestant(
            f"Level {options.level}", partial(request_model_move, model, options.level)
        )
        with httpx.Client(timeout=TIMEOUT_S, trust_env=False) as client:
            request = partial(request_service_move, client, options.url, fields)
            other = Contestant(f"Service at difficulty {fields['difficulty']}", request)
            print(play_match(Config.parse(model.config), ours, other, options.games, options.seed))
    except UserError as error:
        parser.exit(2, f"{error}\n")


if __name__ == "__main__":
    main()
