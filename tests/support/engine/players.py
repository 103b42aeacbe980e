"""Helpers for playing games between baseline players."""

from collections.abc import Iterator, Sequence
from hashlib import sha256

import numpy as np

from ringrift.engine.baselines import Baseline, find_baseline
from ringrift.engine.config import Config
from ringrift.engine.heuristic import NO_CUTOFF, new_turn_search, search_turn
from ringrift.engine.kernels import advance, apply_move, new_scratch
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import SEAT, TURN, WINNER, Moves, Row, Tables, new_state, tables_for


def play_decisions(
    t: Tables, s: Row, seats: Sequence[Baseline], seed: int
) -> Iterator[tuple[Row, int]]:
    """Play out `s` in place, yielding each decision and its chosen move before applying it."""
    scratch, rng = new_scratch(t), seed_rng(seed)
    out: Moves = np.zeros(t.max_moves, dtype=np.int64)
    while True:
        n, _ = advance(t, s, out, scratch.log, scratch)
        if n == 0:
            return
        move = int(out[seats[s[SEAT]].choose(s, out[:n], rng)])
        yield s, move
        apply_move(t, s, move, scratch)


def random_opening(t: Tables, seed: int, turns: int) -> Row:
    """Return the position after `turns` random turns."""
    s = new_state(t)
    for _ in play_decisions(t, s, [find_baseline("random-1")(t)] * t.players, seed):
        if s[TURN] > turns:
            break
    return s


def measure_win_rate(name: str, player: str, opponent: str, openings: int) -> float:
    """Return the win rate of `player`, playing every opening from every seat."""
    t = tables_for(Config.parse(name))
    candidate, other = find_baseline(player)(t), find_baseline(opponent)(t)
    won = 0
    for number in range(openings):
        start = random_opening(t, number, 2 * t.players)
        for seat in range(t.players):
            s, seats = start.copy(), [other] * t.players
            seats[seat] = candidate
            for _ in play_decisions(t, s, seats, number):
                pass
            won += int(s[WINNER]) == seat
    return won / (openings * t.players)


def choices_digest() -> str:
    """Hash the results of small turn searches along two random games."""
    digest = sha256()
    for name in ("square8_2p", "hex8_3p"):
        t = tables_for(Config.parse(name))
        w, scratch, rng = (
            new_turn_search(t, kept=3, placements=3, nodes=40),
            new_scratch(t),
            seed_rng(1),
        )
        s = new_state(t)
        out = np.zeros(t.max_moves, dtype=np.int64)
        for _ in range(12):
            n, _ = advance(t, s, out, scratch.log, scratch)
            if n == 0:
                break
            found, nodes = search_turn(t, s, w, scratch, rng, NO_CUTOFF)
            moves, values = w.end_moves[:found], w.end_values[:found]
            digest.update(repr((nodes, moves.tolist(), values.round(9).tolist())).encode())
            digest.update(w.ends[:found].tobytes())
            apply_move(t, s, int(out[randbelow(rng, n)]), scratch)
    return digest.hexdigest()


if __name__ == "__main__":
    print(choices_digest())
