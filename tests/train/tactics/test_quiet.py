"""The shortcut that ends a win search's turn early never hides a decision or a win."""

import numpy as np
import pytest

from ringrift.engine import state as s
from ringrift.engine.config import Config
from ringrift.engine.kernels import apply_move, legal_moves
from ringrift.train.tactics.quiet import is_quiet, new_quiet_patterns


def iter_random_rows(t, games):
    rng = np.random.default_rng(5)
    scratch, moves = s.new_scratch(t), np.zeros(t.max_moves, np.int64)
    for _ in range(games):
        row = s.new_state(t)
        while count := legal_moves(t, row, moves, scratch):
            yield row.copy()
            apply_move(t, row, moves[rng.integers(count)], scratch)


def ends_without_decision_or_win(t, row):
    scratch, moves = s.new_scratch(t), np.zeros(t.max_moves, np.int64)
    seat, turn = row[s.SEAT], row[s.TURN]
    while row[s.WINNER] < 0 and row[s.TURN] == turn:
        if legal_moves(t, row, moves, scratch) > 1:
            return False
        apply_move(t, row, moves[0], scratch)
    return row[s.WINNER] != seat


@pytest.mark.parametrize(
    ("config", "games"), [("square8_2p", 30), ("hex8_4p", 10), ("square19_3p", 1)]
)
@pytest.mark.extended
def test_quiet_turn_has_no_decision_and_no_win(config, games):
    t = s.tables_for(Config.parse(config))
    patterns, scratch = new_quiet_patterns(t), s.new_scratch(t)
    answers = []
    for row in iter_random_rows(t, games):
        answer = is_quiet(t, patterns, row, scratch)
        assert is_quiet(t, patterns, row, scratch) == answer  # from the cache
        if answer:
            assert ends_without_decision_or_win(t, row.copy())
        if row[s.PHASE] == s.LINE_PROCESSING:
            answers.append(answer)
    assert 0.3 < np.mean(answers) < 1


@pytest.mark.parametrize(
    "changes",
    [
        {s.ELIM: 18},
        {s.TERR: 33},
        {s.HAND + 1: 0},
        {s.STACKS: 0},
        {s.ACT: 0},
        {s.PEND: s.PEND_LINE},
        {s.PHASE: s.CAPTURE},
    ],
)
def test_known_pattern_is_not_quiet_if_the_turn_can_still_win(changes):
    t = s.tables_for(Config.parse("square8_2p"))
    patterns, scratch = new_quiet_patterns(t), s.new_scratch(t)
    row = next(it for it in iter_random_rows(t, 1) if it[s.PHASE] == s.LINE_PROCESSING)
    assert is_quiet(t, patterns, row, scratch)
    row[list(changes)] = list(changes.values())
    assert not is_quiet(t, patterns, row, scratch)


def test_pattern_is_examined_for_each_mover():
    t = s.tables_for(Config.parse("square8_2p"))
    patterns, scratch = new_quiet_patterns(t), s.new_scratch(t)
    row = s.new_state(t)
    row[[s.PHASE, s.ACT, s.STACKS, s.STACKS + 1]] = s.LINE_PROCESSING, 1, 1, 1
    row[s.CELLS + 9 : s.CELLS + 9 + t.line] = s.MARKER + 1
    row[s.MARKERS + 1] = t.line
    assert is_quiet(t, patterns, row, scratch)
    row[s.SEAT] = 1
    assert not is_quiet(t, patterns, row, scratch)
