"""Compare the outputs of two networks on random positions."""

import numpy as np
import torch

from ringrift.engine.game import Game
from ringrift.engine.kernels import new_scratch, write_planes


def encode_positions(config, count=4):
    game = Game.new(config.name)
    t = game.tables
    rng = np.random.default_rng(0)
    planes = np.zeros((count, t.planes, t.height, t.width), np.float32)
    for position in planes:
        for _ in range(3):
            moves = game.legal()
            game.play(moves[rng.integers(len(moves))])
        write_planes(t, game.row, position, new_scratch(t))
    return torch.from_numpy(planes)


def assert_same_outputs(one, other, config):
    planes = encode_positions(config)
    with torch.inference_mode():
        expected, actual = (it.eval()(planes, auxiliary=True) for it in (one, other))
    torch.testing.assert_close(actual, expected, atol=1e-4, rtol=1e-4)
