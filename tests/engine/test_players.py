"""The random player, heuristic-1 and the random number generator."""

from collections import Counter

import numpy as np
import pytest

from ringrift.engine.baselines import BASELINES, find_baseline, random_choice
from ringrift.engine.config import Config, EngineError
from ringrift.engine.heuristic import heuristic_choice
from ringrift.engine.kernels import advance, apply_move, new_scratch
from ringrift.engine.rng import next_u64, randbelow, seed_rng, uniform
from ringrift.engine.state import SEAT, WINNER, Tables, new_state, tables_for


def _play_game(t: Tables, seed: int, heuristic_seat: int) -> tuple[int, bytes]:
    s, scratch, rng = new_state(t), new_scratch(t), seed_rng(seed)
    out = np.zeros(t.max_moves, dtype=np.int64)
    while True:
        n, _ = advance(t, s, out, scratch.log, scratch)
        if n == 0:
            return int(s[WINNER]), s.tobytes()
        if s[SEAT] == heuristic_seat:
            choice = heuristic_choice(t, s, out, n, scratch, rng)
        else:
            choice = random_choice(t, s, out, n, rng)
        apply_move(t, s, int(out[choice]), scratch)


@pytest.mark.extended
@pytest.mark.parametrize(("name", "games", "wins"), [("hex8_2p", 100, 85), ("square8_2p", 100, 85)])
def test_heuristic_beats_random(name: str, games: int, wins: int) -> None:
    t = tables_for(Config.parse(name))
    won = sum(_play_game(t, seed, seed % 2)[0] == seed % 2 for seed in range(games))
    assert won >= wins


def test_same_seed_produces_the_same_game() -> None:
    t = tables_for(Config.parse("hex8_3p"))
    assert _play_game(t, 4, 1) == _play_game(t, 4, 1)
    assert _play_game(t, 4, 1) != _play_game(t, 5, 1)


def test_heuristic_does_not_modify_its_inputs() -> None:
    t = tables_for(Config.parse("square19_2p"))
    s, scratch, rng = new_state(t), new_scratch(t), seed_rng(1)
    out = np.zeros(t.max_moves, dtype=np.int64)
    n, _ = advance(t, s, out, scratch.log, scratch)
    before, choices = s.copy(), out[:n].copy()
    assert 0 <= heuristic_choice(t, s, out, n, scratch, rng) < n
    np.testing.assert_array_equal(s, before)
    np.testing.assert_array_equal(out[:n], choices)


def test_baselines_are_found_by_name_and_version() -> None:
    assert BASELINES == ("random-1", "heuristic-1", "heuristic-2", "heuristic-3")
    t = tables_for(Config.parse("hex8_2p"))
    s, scratch = new_state(t), new_scratch(t)
    out = np.zeros(t.max_moves, dtype=np.int64)
    n, _ = advance(t, s, out, scratch.log, scratch)
    for name, function in (("random-1", random_choice), ("heuristic-1", heuristic_choice)):
        extra = () if name == "random-1" else (scratch,)
        choice = find_baseline(name)(t).choose(s, out[:n], seed_rng(3))
        assert choice == function(t, s, out[:n], n, *extra, seed_rng(3))
    with pytest.raises(EngineError, match="'heuristic-9': expected one of random-1"):
        find_baseline("heuristic-9")


def test_splitmix64_matches_reference_values() -> None:
    # First outputs of the reference implementation seeded with 1234567.
    rng = seed_rng(1234567)
    assert [int(next_u64(rng)) for _ in range(3)] == [
        6457827717110365317,
        3203168211198807973,
        9817491932198370423,
    ]


def test_randbelow_is_unbiased_and_uniform_stays_in_range() -> None:
    rng = seed_rng(-1)
    counts = Counter(randbelow(rng, 6) for _ in range(6000))
    assert set(counts) == set(range(6))
    assert all(850 < count < 1150 for count in counts.values())
    assert all(0.0 <= uniform(rng) < 1.0 for _ in range(1000))
