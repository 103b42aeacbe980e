import numpy as np
import pytest

from ringrift import Game
from ringrift.engine.kernels.board import flood_fill, is_plainly_connected


@pytest.mark.extended
@pytest.mark.parametrize("board", ["square8", "hex8", "square19", "hexagonal"])
def test_quick_connectivity_test_never_accepts_a_divided_area(board):
    tables = Game.new(f"{board}_2p").tables
    rng = np.random.default_rng(1)
    bits = np.uint64(1) << np.arange(tables.width, dtype=np.uint64)
    outcomes = set()
    for density in rng.uniform(0, 0.4, 2000):
        area = tables.rows & ((rng.random((tables.height, tables.width)) > density) @ bits)
        first = np.flatnonzero(area)[0]
        filled = np.zeros_like(area)
        filled[first] = int(area[first]) & -int(area[first])
        flood_fill(tables, area, filled)
        outcomes.add((is_plainly_connected(tables, area), np.array_equal(filled, area)))
    assert outcomes == {(True, True), (False, True), (False, False)}
