"""The searches for narrow and wide bitboards, compared on boards of every density."""

import hashlib

import numpy as np
import pytest

from ringrift.engine.compiler import bitboards
from ringrift.engine.config import Config
from ringrift.engine.state import MOVEMENT, RING_PLACEMENT, SEAT_PLANES, tables_for
from ringrift.train.lookahead import turns
from ringrift.train.lookahead.features import compute_features, new_lookahead_scratch

pytestmark = pytest.mark.extended

CONTROLS, _, CAP, BURIED, _, MARKER, WALL, HAND, ELIMINATED = range(9)


def draw_positions(config, count, seed=0):
    """Encode random boards, with more lines, enclosures and capture chains than games have."""
    t, rng = tables_for(config), np.random.default_rng(seed)
    batch = np.zeros((count, t.planes, t.height * t.width), np.float32)
    for planes in batch:
        seats = planes[: SEAT_PLANES * t.players].reshape(t.players, SEAT_PLANES, -1)
        cells = rng.permutation(t.grid).tolist()
        for _ in range(rng.integers(1, 7)):
            cell, holder, cap = cells.pop(), rng.integers(t.players), rng.integers(1, 5)
            buried = rng.integers(0, 3, t.players) * rng.integers(2)
            buried[holder] += cap - 1
            seats[holder, CONTROLS, cell] = 1
            seats[holder, CAP, cell] = cap / 10
            seats[:, BURIED, cell] = buried / 5
        for plane, max_share in ((MARKER, 0.45), (WALL, 0.25)):
            for _ in range(int(t.cells * max_share * rng.random() ** 2)):
                seats[rng.integers(t.players), plane, cells.pop()] = 1
        seats[0, HAND] = rng.integers(6) / t.rings
        seats[0, ELIMINATED] = rng.integers(t.threshold) / t.threshold
        planes[SEAT_PLANES * t.players + (RING_PLACEMENT if rng.random() < 0.8 else MOVEMENT)] = 1
    return batch.reshape(count, t.planes, t.height, t.width)


def compute(config, planes, version=2):
    by_cell, overall = compute_features(new_lookahead_scratch(config, version=version), planes)
    return np.concatenate([by_cell.reshape(len(planes), -1), overall], axis=1)


@pytest.mark.parametrize("step_limit", [40, 256])
@pytest.mark.parametrize("name", ["hex8_2p", "hex8_4p", "square8_2p", "square8_3p"])
def test_searching_all_heights_together_equals_searching_each(name, step_limit, monkeypatch):
    config = Config.parse(name)
    planes = draw_positions(config, 400)
    monkeypatch.setitem(turns.STEPS_BY_VERSION, 2, step_limit)
    together = compute(config, planes)
    monkeypatch.setattr(bitboards, "MAX_NARROW_CELLS", 0)
    monkeypatch.setattr(turns, "LARGE_BOARD_PRUNING", turns.NO_PRUNING)
    assert np.array_equal(together, compute(config, planes))


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("hex8_2p", "4f3fb49ba22974da"),
        ("square8_4p", "0a8b0e1fa48176fd"),
        ("square19_2p", "fcc55bc8e1006fe5"),
        ("hexagonal_3p", "3fdec6803a42d6e6"),
    ],
)
def test_features_equal_those_that_released_models_were_trained_on(name, expected):
    config, digest = Config.parse(name), hashlib.sha256()
    planes = draw_positions(config, 100)
    for version in (1, 2):
        digest.update(compute(config, planes, version).tobytes())
    assert digest.hexdigest()[:16] == expected
