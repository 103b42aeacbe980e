"""Find a way to win in the current turn.

Match openings depend on these answers, so a change to them needs a new state format.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.compiler.by_address import pin
from ringrift.engine.config import Config
from ringrift.engine.kernels import new_scratch, write_planes
from ringrift.engine.moves import KIND_MASK, PLACE, SWAP_SIDES, encode
from ringrift.engine.notation import get_board_name
from ringrift.engine.state import PHASE, PLACE_PLANES, RING_PLACEMENT, Row, Tables
from ringrift.train.data.replay import Referee
from ringrift.train.lookahead import features
from ringrift.train.tactics.walk import (
    MAX_DEPTH,
    NO_LIMITS,
    WIN,
    Allowance,
    MoveLimits,
    TurnWalker,
)

MAX_POSITIONS = 150_000
LARGE_BOARD_MAX_POSITIONS = 20_000
"""The limits for one question. Each takes up to 0.2 s, and a typical question 1 ms."""
_PROPOSAL_POSITIONS = 4_000
"""The cost of proposing placements, as the number of positions that usually take as long."""
_CELLS_PER_POLL = 4
"""Usually 2 ms of work. Proposing for a whole board with many capture chains can take seconds."""
_CAPTURE_LIMITS = (2, 3, 4, 6, 9, MAX_DEPTH)
"""Short turns come first, so that one stack's capture chains cannot use up the allowance."""


@dataclass(frozen=True, slots=True)
class WinSearch:
    """The decisions of a winning turn, which are empty if none was found, and the work done."""

    line: tuple[int, ...]
    positions: int


class WinFinder:
    """Finds winning turns under one set of rules. It is not thread-safe.

    A large board has too many turns to enumerate. There, the lookahead search proposes placements
    without its usual pruning, and the engine follows only those. A reported win is always real.

    Attributes:
        max_positions: The limit on the work for one question.
    """

    def __init__(self, tables: Tables) -> None:
        config = Config(get_board_name(tables), tables.players)
        is_large = is_large_board(config.name)
        self._tables = tables
        self._referee = Referee(tables)
        self._scratch = new_scratch(tables)
        self._walker = TurnWalker(tables)
        self._lookahead = pin(features.new_unpruned_scratch(config, tables)) if is_large else None
        self.max_positions = LARGE_BOARD_MAX_POSITIONS if is_large else MAX_POSITIONS

    def find(
        self,
        row: Row,
        moves: Sequence[int] | None = None,
        limits: MoveLimits = NO_LIMITS,
        stopping: Callable[[], bool] = lambda: False,
    ) -> WinSearch:
        """Search for a winning turn that starts with one of `moves`, or with any legal move."""
        offered: Sequence[int] = moves or self._referee.legal_moves(row).tolist()
        starts = [move for move in offered if move != SWAP_SIDES]
        allowance = Allowance(self.max_positions, stopping)
        has_placements = row[PHASE] == RING_PLACEMENT and len(starts) > 1
        if self._lookahead is not None and has_placements:
            starts = self._propose(self._lookahead, row, starts, stopping)
            allowance.positions -= _PROPOSAL_POSITIONS
        wins = self._walker.walk(
            row, starts, WIN, allowance, limits=limits, max_captures=_CAPTURE_LIMITS
        )
        line = () if next(wins, None) is None else self._walker.line
        return WinSearch(line, self.max_positions - allowance.positions)

    def _propose(
        self,
        lookahead: features.LookaheadScratch,
        row: Row,
        moves: list[int],
        stopping: Callable[[], bool],
    ) -> list[int]:
        """Return the placements that the lookahead search expects to win, and all other moves."""
        t = self._tables
        planes = np.zeros((t.planes, t.height, t.width), np.float32)
        write_planes(t, row, planes, self._scratch)
        flat = planes.reshape(t.planes, -1)
        wins = np.zeros((2, t.cells), np.int64)
        for first in range(0, t.cells, _CELLS_PER_POLL):
            if stopping():
                break
            features.write_placement_wins(lookahead, flat, first, first + _CELLS_PER_POLL, wins)
        proposed = {
            encode(PLACE, cell, rings)
            for rings in range(1, PLACE_PLANES + 1)
            for cell in np.flatnonzero(wins[min(rings - 1, features.PLACE_TWO)]).tolist()
        }
        return [move for move in moves if move in proposed or move & KIND_MASK != PLACE]
