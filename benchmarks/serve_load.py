"""Clients that play against `ringrift serve` as the web game does. `benchmarks.serve` runs them."""

import http.client
import json
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from itertools import count

from tests.support.webgame import WebGame, new_game, play_randomly, to_notation

TIMEOUT_S = 30.0
"""The time after which the game plays its own move."""
RANDOM_MOVES_PER_CELL = 2
"""Games start after up to this many random moves, so that a short run covers every stage."""
MAX_PENDING_EVALUATIONS = 128
"""More than the server's queue holds."""


@dataclass
class Results:
    """The duration of each request, and a description of each one that got no move."""

    durations_s: list[float] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    evaluation_statuses: list[int] = field(default_factory=list)

    def percentile_s(self, share: float) -> float:
        return sorted(self.durations_s)[int(share * (len(self.durations_s) - 1))]

    def __str__(self) -> str:
        median, high, longest = (1000 * self.percentile_s(share) for share in (0.5, 0.99, 1))
        summary = (
            f"{len(self.durations_s):,} requests, {len(self.failures)} failed; median "
            f"{median:.0f} ms, 99th percentile {high:.0f} ms, maximum {longest:.0f} ms"
        )
        return "\n  ".join([summary, *self.failures[:5]])


def start_game(config: str, rng: random.Random) -> WebGame:
    web = WebGame(new_game(config))
    length = rng.randrange(RANDOM_MOVES_PER_CELL * web.game.tables.cells)
    for _ in play_randomly(web, rng.getrandbits(32), length):
        pass
    return web


def is_decision(legal: Sequence[str]) -> bool:
    """Return whether to request a move. The game has its own rules for lines and recoveries."""
    return len(legal) > 1 and not any("line" in move or "recovery" in move for move in legal)


def request_move(
    connection: http.client.HTTPConnection, web: WebGame, level: int, results: Results
) -> str | None:
    body = json.dumps(web.build_request(level)).encode()
    started = time.perf_counter()
    try:
        connection.request("POST", "/ai/move", body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        content = response.read()
    except (OSError, http.client.HTTPException) as error:
        results.failures.append(repr(error))
        connection.close()
        return None
    results.durations_s.append(time.perf_counter() - started)
    if response.status != 200 or (move := json.loads(content)["move"]) is None:
        results.failures.append(f"{web.game.config}: status {response.status}: {content!r}")
        return None
    return to_notation(move)


def play(
    address: str,
    configs: Sequence[str],
    level: int,
    seed: int,
    results: Results,
    on_move: Callable[[WebGame], object] = lambda _: None,
) -> Iterator[None]:
    """Play games of each configuration in turn, and yield after each requested move."""
    rng = random.Random(seed)
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        for number in count():
            web = start_game(configs[number % len(configs)], rng)
            while legal := web.game.legal():
                move = None
                if is_decision(legal):
                    move = request_move(connection, web, level, results)
                # The game can pass where ringrift's rules require a placement of several rings.
                web.play(move if move in legal else rng.choice(legal))
                if is_decision(legal):
                    on_move(web)
                    yield


class Analyst:
    """Requests evaluations without waiting for them, as the game does in its analysis mode."""

    def __init__(self, address: str, results: Results) -> None:
        self._address = address
        self._results = results
        self._pool = ThreadPoolExecutor(MAX_PENDING_EVALUATIONS)
        self._idle: list[http.client.HTTPConnection] = []

    def submit(self, web: WebGame) -> None:
        if web.game.result is None:
            self._pool.submit(self._evaluate, json.dumps({"game_state": web.build_state()}))

    def _evaluate(self, body: str) -> None:
        try:
            connection = self._idle.pop()
        except IndexError:
            connection = http.client.HTTPConnection(self._address, timeout=TIMEOUT_S)
        try:
            connection.request("POST", "/ai/evaluate_position", body.encode())
            response = connection.getresponse()
            response.read()
            self._results.evaluation_statuses.append(response.status)
        except OSError, http.client.HTTPException:
            self._results.evaluation_statuses.append(0)
            connection.close()
        self._idle.append(connection)

    def close(self) -> None:
        self._pool.shutdown()
        for connection in self._idle:
            connection.close()


@contextmanager
def play_concurrently(
    address: str, configs: Sequence[str], level: int, analysis: bool = False, pause_s: float = 0
) -> Iterator[Results]:
    """Keep one game per item of `configs` running, with a mean of `pause_s` between its moves."""
    results = Results()
    stop = threading.Event()
    analyst = Analyst(address, results)

    def run_client(seed: int, config: str) -> None:
        rng = random.Random(seed)
        on_move = analyst.submit if analysis else lambda _: None
        for _ in play(address, [config], level, seed, results, on_move):
            if stop.wait(rng.uniform(0, 2 * pause_s)):
                return

    with closing(analyst), ThreadPoolExecutor(len(configs)) as pool:
        clients = [pool.submit(run_client, *each) for each in enumerate(configs)]
        try:
            yield results
        finally:
            stop.set()
    for client in clients:
        client.result()
