"""Generate fixed game positions for checking models."""

import numpy as np
import torch
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.kernels import new_scratch, write_planes
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import TURN, new_state, tables_for
from ringrift.train.data.replay import Referee, play_random_turns

_TURNS_BETWEEN_POSITIONS = 5


def generate_positions(config: Config, count: int) -> Tensor:
    """Return the input planes of positions from random play, which are the same in every call."""
    tables = tables_for(config)
    referee, rng, scratch = Referee(tables), seed_rng(0), new_scratch(tables)
    planes = np.zeros((count, tables.planes, tables.height, tables.width), np.float32)
    state = new_state(tables)
    for position in planes:
        write_planes(tables, state, position, scratch)
        last_turn = int(state[TURN]) + _TURNS_BETWEEN_POSITIONS - 1
        choices, _ = play_random_turns(referee, state, last_turn, rng)
        if len(choices) == 0:
            state = new_state(tables)
    return torch.as_tensor(planes)
