"""Multi-part recovery choices, their policy indices and their input planes."""

from collections import Counter
from functools import cache

import numpy as np
import pytest

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.kernels import (
    INCOMPLETE,
    action_index,
    apply_move,
    choose,
    legal_moves,
    next_choice_for_move,
    settle,
    write_planes,
)
from ringrift.engine.moves import RECOVER_LINE, RECOVER_STRIKE, RECOVER_WINDOW, move_kind
from ringrift.engine.state import OPTION, PART, Row, Tables, tables_for
from tests.support.engine.games import get_choices, get_scratch, random_game, replay, subset_games

pytestmark = pytest.mark.extended


def enumerate_completions(t: Tables, s: Row) -> dict[tuple[int, ...], int]:
    """Map each sequence of policy indices that completes a move to that move."""
    found: dict[tuple[int, ...], int] = {}
    waiting: list[tuple[tuple[int, ...], Row]] = [((), s)]
    while waiting:
        path, position = waiting.pop()
        choices = get_choices(t, position)
        indices = [int(action_index(t, position, choice)) for choice in choices]
        assert len(set(indices)) == len(indices)
        assert all(0 <= index < t.actions for index in indices)
        for choice, index in zip(choices, indices, strict=True):
            after = position.copy()
            move = choose(t, after, choice, get_scratch(t))
            if move == INCOMPLETE:
                waiting.append(((*path, index), after))
            else:
                assert (after[PART], after[OPTION]) == (0, 0)
                found[(*path, index)] = move
    return found


@cache
def recovery_positions() -> list[tuple[Tables, Row, list[int]]]:
    """Return every third position of the recorded recovery games, with its legal moves."""
    return [
        (t, s.copy(), list(legal.values()))
        for game in subset_games()
        if game["start"] == "recov"
        for t, s, legal, _ in replay(game)
    ][::3]


def test_distinct_moves_have_distinct_index_sequences() -> None:
    kinds: Counter[int] = Counter()
    lengths: Counter[int] = Counter()
    for t, s, legal in recovery_positions():
        found = enumerate_completions(t, s)
        assert sorted(found.values()) == sorted(legal)
        kinds.update(move_kind(move) for move in legal)
        lengths.update(len(path) for path in found)
    assert all(kinds[kind] > 0 for kind in range(RECOVER_LINE, RECOVER_STRIKE + 1)), kinds
    assert lengths.keys() == {1, 2, 3}


@pytest.mark.parametrize("name", ["square8_2p", "hex8_3p", "hexagonal_2p"])
def test_policy_indices_are_unique_in_random_play(name: str) -> None:
    t = tables_for(Config.parse(name))
    for number, (s, legal) in enumerate(random_game(t, 5)):
        if number % 7 == 0 and legal:
            assert sorted(enumerate_completions(t, s).values()) == sorted(legal)


def test_playing_a_move_in_parts_matches_playing_it_whole() -> None:
    lengths: Counter[int] = Counter()
    for t, s, legal in recovery_positions():
        scratch = get_scratch(t)
        for move in legal:
            whole, parts, position = s.copy(), 0, s.copy()
            apply_move(t, whole, move, scratch)
            reached = INCOMPLETE
            while reached == INCOMPLETE:
                part = next_choice_for_move(t, position, move)
                assert part in get_choices(t, position)
                reached = choose(t, position, part, scratch)
                parts += 1
            assert reached == move
            assert np.array_equal(position, whole)
            lengths[parts] += 1
    assert lengths.keys() == {1, 2, 3}


def test_settle_completes_forced_recovery_parts() -> None:
    forced_parts = 0
    for t, s, legal in recovery_positions():
        scratch, out = get_scratch(t), np.zeros(t.max_moves, dtype=np.int64)
        log = np.zeros(256, dtype=np.int64)
        for choice in get_choices(t, s):
            position = s.copy()
            if choose(t, position, choice, scratch) == INCOMPLETE:
                n, forced = settle(t, position, out, log, scratch)
                assert n != 1
                if position[PART] == 0:
                    forced_parts += 1
                    assert log[0] in legal and forced >= 1
    assert forced_parts > 0


def test_positions_with_different_choices_have_different_planes() -> None:
    """Compare choices by policy index, which is how search identifies them."""
    seen: dict[tuple[str, bytes], frozenset[int]] = {}
    positions = 0
    for config in CONFIGS:
        if config.board not in ("square8", "hex8"):
            continue
        t = tables_for(config)
        for seed in range(6):
            for s, legal in random_game(t, seed):
                if legal:
                    _assert_planes_determine_choices(config.name, t, s, seen)
                    positions += 1
    for t, s, _ in recovery_positions():
        for position in (s, *_partial_recoveries(t, s)):
            _assert_planes_determine_choices(f"{t.cells} {t.players} {t.rings}", t, position, seen)
    assert positions > 5_000


def _partial_recoveries(t: Tables, s: Row) -> list[Row]:
    """Return the positions reachable from `s` with a partially chosen recovery."""
    found: list[Row] = []
    for choice in get_choices(t, s):
        after = s.copy()
        if choose(t, after, choice, get_scratch(t)) == INCOMPLETE:
            found += [after, *_partial_recoveries(t, after)]
    return found


def _assert_planes_determine_choices(
    name: str, t: Tables, s: Row, seen: dict[tuple[str, bytes], frozenset[int]]
) -> None:
    planes = np.full((t.planes, t.height, t.width), np.nan, dtype=np.float32)
    write_planes(t, s, planes, get_scratch(t))
    indices = frozenset(int(action_index(t, s, choice)) for choice in get_choices(t, s))
    assert seen.setdefault((name, planes.tobytes()), indices) == indices


def test_choose_accepts_complete_moves() -> None:
    windows = 0
    for t, s, legal in recovery_positions():
        scratch = get_scratch(t)
        for move in legal:
            one, other = s.copy(), s.copy()
            assert choose(t, one, move, scratch) == move
            apply_move(t, other, move, scratch)
            assert np.array_equal(one, other)
            windows += move_kind(move) == RECOVER_WINDOW
        assert legal_moves(t, s, scratch.moves, scratch) == len(legal)
    assert windows > 0
