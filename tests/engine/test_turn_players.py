"""Search correctness, budgets and playing strength of heuristic-2 and heuristic-3."""

import os
import subprocess
import sys
from itertools import islice

import numpy as np
import pytest

from ringrift.engine.baselines import find_baseline
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.heuristic import (
    NO_CUTOFF,
    WEIGHTS,
    WIN,
    ReplyPlayer,
    TurnPlayer,
    evaluate,
    new_turn_search,
    search_turn,
)
from ringrift.engine.kernels import (
    advance,
    choose,
    legal_moves,
    list_choices,
    new_scratch,
    position_hash,
)
from ringrift.engine.moves import SWAP_SIDES, encode
from ringrift.engine.notation import format_state
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import (
    ELIM,
    GAME_OVER,
    PHASE,
    RING_PLACEMENT,
    SEAT,
    TURN,
    WINNER,
    Row,
    Tables,
    new_state,
    tables_for,
)
from tests.support.engine.games import random_game
from tests.support.engine.players import (
    choices_digest,
    measure_win_rate,
    play_decisions,
    random_opening,
)
from tests.support.paths import ROOT

SUPPORT = ROOT / "tests/support/engine/players.py"
HEX8 = tables_for(Config.parse("hex8_2p"))


def enumerate_turn_ends(t: Tables, s: Row) -> list[Row]:
    """Return all distinct end-of-turn positions by exhaustive search."""
    scratch = new_scratch(t)
    visited, ends, left = {int(position_hash(t, s))}, [], [s]
    while left:
        here = left.pop()
        codes = scratch.moves[: list_choices(t, here, scratch.moves, scratch)].tolist()
        for code in codes:
            child = here.copy()
            choose(t, child, code, scratch)
            h = int(position_hash(t, child))
            if h in visited:
                continue
            visited.add(h)
            over = child[TURN] != s[TURN] or child[PHASE] == GAME_OVER
            (ends if over else left).append(child)
    return ends


@pytest.mark.extended
@pytest.mark.parametrize("name", ["hex8_2p", "square8_3p"])
def test_turn_search_matches_exhaustive_search(name: str) -> None:
    t = tables_for(Config.parse(name))
    w, scratch, rng = new_turn_search(t, nodes=100_000), new_scratch(t), seed_rng(1)
    scores = np.zeros(t.players)
    compared = 0
    for seed in range(4):
        for s, codes in random_game(t, seed):
            if len(codes) < 2 or s[PHASE] == RING_PLACEMENT or s[TURN] % 3:
                continue
            found, _ = search_turn(t, s, w, scratch, rng, NO_CUTOFF)
            values = [
                evaluate(t, end, int(s[SEAT]), WEIGHTS, scores) for end in enumerate_turn_ends(t, s)
            ]
            assert found == 1
            assert w.end_values[0] == pytest.approx(max(values), abs=1e-5)
            compared += 1
    assert compared > 20


@pytest.mark.extended
def test_multi_move_wins_are_found() -> None:
    player, won = TurnPlayer(HEX8), 0
    seats = [player, find_baseline("heuristic-1")(HEX8)]
    w, scratch = new_turn_search(HEX8), new_scratch(HEX8)
    for seed in range(8):
        s, turn, steps, win_found = random_opening(HEX8, seed, 4), 0, 0, False
        for _ in play_decisions(HEX8, s, seats, seed):
            if s[SEAT] != 0:
                continue
            if s[TURN] != turn:
                assert not win_found  # a win found on the previous turn must have been played
                turn, steps = int(s[TURN]), 0
                search_turn(HEX8, s, w, scratch, seed_rng(0), NO_CUTOFF)
                win_found = bool(w.end_values[0] >= WIN)
            steps += 1
        if win_found:
            assert s[WINNER] == 0
            won += steps > 1
    assert won >= 2


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS, ids=str)
def test_players_choose_legal_moves_without_modifying_inputs(config: Config) -> None:
    t = tables_for(config)
    scratch = new_scratch(t)
    for player in (TurnPlayer(t), ReplyPlayer(t, ends=2)):
        for s, move in islice(
            play_decisions(t, random_opening(t, 7, 3 * t.players), [player] * 4, 7), 3
        ):
            before = s.copy()
            n = legal_moves(t, s, scratch.moves, scratch)
            codes = scratch.moves[:n].copy()
            assert move in codes
            player.choose(s, codes, seed_rng(1))
            np.testing.assert_array_equal(s, before)
            assert (
                codes.tolist()
                == scratch.moves[: legal_moves(t, s, scratch.moves, scratch)].tolist()
            )


@pytest.mark.extended
@pytest.mark.parametrize("nodes", [1, 2, 50])
def test_node_budget_is_respected(nodes: int) -> None:
    w, plenty = new_turn_search(HEX8, kept=4, nodes=nodes), new_turn_search(HEX8, kept=4)
    scratch, rng = new_scratch(HEX8), seed_rng(1)
    more = 0
    for s, codes in random_game(HEX8, 3):
        if not codes:
            break
        found, used = search_turn(HEX8, s, w, scratch, rng, NO_CUTOFF)
        assert 1 <= found <= 4 and 1 <= used <= nodes
        assert (np.diff(w.end_values[:found]) <= 0).all()
        more += search_turn(HEX8, s, plenty, scratch, rng, NO_CUTOFF)[1] > nodes
    assert more > 5


def test_turn_search_stops_at_the_cutoff() -> None:
    w, scratch, s = new_turn_search(HEX8), new_scratch(HEX8), random_opening(HEX8, 1, 6)
    _, all_nodes = search_turn(HEX8, s, w, scratch, seed_rng(1), NO_CUTOFF)
    assert search_turn(HEX8, s, w, scratch, seed_rng(1), -WIN)[1] < all_nodes


@pytest.mark.extended
@pytest.mark.parametrize("name", ["heuristic-2", "heuristic-3"])
def test_same_seed_produces_the_same_game(name: str) -> None:
    t = tables_for(Config.parse("hex8_3p"))

    def play_moves(seed: int) -> list[int]:
        seats = [find_baseline(name)(t)] * t.players
        return [move for _, move in islice(play_decisions(t, new_state(t), seats, seed), 5)]

    assert play_moves(4) == play_moves(4)
    assert play_moves(4) != play_moves(5)


@pytest.mark.parametrize("kind", [TurnPlayer, ReplyPlayer])
@pytest.mark.parametrize("lead", [0, 1])
def test_player_swaps_sides_when_behind(kind: type[TurnPlayer | ReplyPlayer], lead: int) -> None:
    s, scratch = new_state(HEX8, swap=True), new_scratch(HEX8)
    seats = [find_baseline("random-1")(HEX8)] * 2
    for _ in play_decisions(HEX8, s, seats, 1):
        if s[SEAT] == 1:
            break
    s[ELIM + lead] = 12
    out = np.zeros(HEX8.max_moves, dtype=np.int64)
    n, _ = advance(HEX8, s, out, scratch.log, scratch)
    swap = int(encode(SWAP_SIDES))
    assert swap in out[:n], format_state(HEX8, s)
    choice = kind(HEX8).choose(s, out[:n], seed_rng(1))
    assert (out[choice] == swap) == (lead == 0)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "player", "opponent", "openings", "rate"),
    [
        ("hex8_2p", "heuristic-2", "random-1", 4, 0.8),
        ("square8_2p", "heuristic-2", "random-1", 4, 0.8),
        ("hex8_2p", "heuristic-2", "heuristic-1", 8, 0.7),
        ("square8_2p", "heuristic-2", "heuristic-1", 8, 0.8),
        ("square8_2p", "heuristic-3", "heuristic-2", 3, 0.5),
        ("hex8_3p", "heuristic-2", "random-1", 3, 0.6),
    ],
)
def test_stronger_baseline_beats_weaker_baseline(
    name: str, player: str, opponent: str, openings: int, rate: float
) -> None:
    assert measure_win_rate(name, player, opponent, openings) >= rate


@pytest.mark.extended
def test_compiled_turn_search_matches_interpreted_search() -> None:
    # Hashing and the RNG overflow intentionally, which triggers NumPy warnings.
    done = subprocess.run(
        [sys.executable, "-W", "ignore::RuntimeWarning", str(SUPPORT)],
        env=os.environ | {"NUMBA_DISABLE_JIT": "1"},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.strip() == choices_digest()
