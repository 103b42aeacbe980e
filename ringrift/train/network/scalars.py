"""Derive the heavy presets' scalar inputs from the input planes and lookahead features.

Each of a seat's 13 planes is summarized by one number: the logarithm of its sum over the board, or
its value if it is constant. The scalars are, in order:

| scalars | content |
| --- | --- |
| 21 | stacks, stack height, buried rings, markers, hand, eliminations and territory |
| 18 | the other six planes |
| 10 | the lookahead gains of the best choice and of skipping |

A plane contributes three scalars: the mover's value, and the opponents' maximum and mean. A network
with n scalars uses the first n. Trained models depend on these definitions.
"""

from typing import Final

import torch
from torch import Tensor, nn

from ringrift.engine.state import SEAT_PLANES
from ringrift.train.lookahead.features import BEST
from ringrift.train.lookahead.turns import GAINS
from ringrift.train.network.architecture import Architecture

_PLANE_ORDER: Final = (0, 1, 3, 5, 7, 8, 9, 2, 4, 6, 10, 11, 12)
_SPATIAL_PLANES: Final = 7
MAX_DERIVED_SCALARS: Final = 3 * SEAT_PLANES + 2 * GAINS


def needs_external_scalars(a: Architecture) -> bool:
    """Return whether callers must supply the scalars, which rules out search."""
    return a.scalars > (MAX_DERIVED_SCALARS if a.outlook else 0)


class DerivedScalars(nn.Module):
    """The module that maps trunk inputs `[B, cells, P + features]` to scalars `[B, S]`."""

    order: Tensor

    def __init__(self, a: Architecture) -> None:
        super().__init__()
        self._players, self._count, self._first_gain = a.players, a.scalars, a.planes + BEST
        self.register_buffer("order", torch.tensor(_PLANE_ORDER), persistent=False)

    def forward(self, rows: Tensor) -> Tensor:
        seats = rows[:, :, : SEAT_PLANES * self._players]
        seats = seats.reshape(*rows.shape[:2], self._players, SEAT_PLANES)
        totals = seats[..., :_SPATIAL_PLANES].float().sum(1).log1p().to(rows.dtype) / 4
        summary = torch.cat([totals, seats[:, 0, :, _SPATIAL_PLANES:]], 2)
        summary = summary.index_select(2, self.order)
        mover, opponents = summary[:, 0], summary[:, 1:]
        by_plane = torch.stack([mover, opponents.amax(1), opponents.mean(1)], 2)
        gains = rows[:, 0, self._first_gain : self._first_gain + 2 * GAINS]
        return torch.cat([by_plane.flatten(1), gains], 1)[:, : self._count]
