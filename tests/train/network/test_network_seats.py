"""Network outputs are equivariant under rotation of the seats."""

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.kernels import new_scratch
from ringrift.engine.kernels.encoding import write_actions, write_batch
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import (
    CELLS,
    ELIM,
    GONE,
    HAND,
    LPS_FIRST,
    LPS_HOLDER,
    LPS_MASK,
    MARKER,
    MARKERS,
    RINGS,
    SEAT,
    STACKS,
    TERR,
    Row,
    Tables,
    new_state,
    tables_for,
)
from ringrift.train.data.replay import Referee
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import initial_network
from ringrift.train.search.tree import absolute_values

PER_SEAT_FIELDS = (HAND, ELIM, TERR, GONE, LPS_MASK, STACKS, MARKERS, RINGS)
MAX_SEATS = 4


def rotate_seats(t: Tables, row: Row, by: int) -> Row:
    """Return the position with each seat q renumbered to (q + by) % n."""
    out, n = row.copy(), t.players
    for slot in (SEAT, LPS_FIRST, LPS_HOLDER):
        if row[slot] >= 0:
            out[slot] = (row[slot] + by) % n
    for first in PER_SEAT_FIELDS:
        out[first : first + n] = np.roll(row[first : first + n], by)
    content = row[CELLS : CELLS + t.cells]
    kind, seat = np.divmod(content - MARKER, MAX_SEATS)
    moved = MARKER + MAX_SEATS * kind + (seat + by) % n
    out[CELLS : CELLS + t.cells] = np.where(content >= MARKER, moved, content)
    owners = slice(t.at_owner, t.at_owner + t.pool)
    out[owners] = (row[owners] + by) % n
    return out


def sample_decisions(config: Config, count: int) -> list[Row]:
    t = tables_for(config)
    referee, rng, state = Referee(t), seed_rng(3), new_state(t)
    rows: list[Row] = []
    legal, _ = referee.apply_forced_moves(state)
    while len(legal):
        rows.append(state.copy())
        legal, _ = referee.play(state, int(legal[randbelow(rng, len(legal))]))
    return rows[:: max(1, len(rows) // count)][:count]


@pytest.mark.extended
@pytest.mark.parametrize("name", ["hex8_2p", "square8_3p", "hex8_4p"])
def test_rotating_seats_permutes_utilities_and_preserves_the_policy(name: str):
    config = Config.parse(name)
    t = tables_for(config)
    scratch, referee = new_scratch(t), Referee(t)
    rows = sample_decisions(config, 12)
    network = initial_network(config, 1, blocks=1, channels=16)
    network.value.wins.weight.data.normal_()
    evaluator = Evaluator(network, "float32", "cpu")
    for row in rows:
        outputs: list[tuple[np.ndarray, ...]] = []
        for by in range(t.players):
            state = rotate_seats(t, row, by)
            planes = np.zeros((1, t.planes, t.height, t.width), np.float32)
            write_batch(t, state[None], planes, scratch)
            legal, steps = referee.apply_forced_moves(state)
            assert not steps
            actions = np.zeros(len(legal), np.int32)
            write_actions(t, state, legal, len(legal), actions)
            logits, relative = evaluator.evaluate(planes)
            absolute = np.zeros(t.players)
            absolute_values(relative[0], int(state[SEAT]), absolute)
            outputs.append((planes, np.sort(actions), logits, np.roll(absolute, -by)))
        for other in outputs[1:]:
            for one, same in zip(outputs[0], other, strict=True):
                np.testing.assert_array_equal(one, same)
        assert np.ptp(outputs[0][3]) > 0
