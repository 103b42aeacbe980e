"""The costs of each game configuration.

`python -m benchmarks.simulator_costs` measured the CPU times and sizes with the built-in models on
one core of a 2.0 GHz Xeon, from 48 games on the small boards and 6 on the large ones. GPU times are
best-case estimates from the operations and memory traffic of `v3`, and have not been measured.
"""

from typing import Final, NamedTuple

MEASURED_SIMULATIONS: Final = 12
CORE_GFLOPS: Final = 35
GPU_MODEL_CELL_S: Final = 1 / 91 / 61
"""`v3` evaluates 91 positions of 61 cells per second on one core."""
H100_GFLOPS: Final = 100_000
GPU_STEP_S: Final = 0.018
"""The CPU time of launching the kernels of one training step."""
MIN_BATCH_S: Final = 0.002
"""The duration of an inference batch, however small it is."""
MIN_BATCH_POSITIONS: Final = 64
"""One request of a self-play job, which is never split."""
MAX_BATCH_POSITIONS: Final = 2_048
SERIAL_FRACTION: Final = 0.26
"""Of training `scout`. It was measured with two threads, and is assumed for more."""
JOB_STARTUP_S: Final = 0.5
TRAINING_STARTUP_S: Final = 5.0
MOVES_PER_OPENING: Final = 5
"""The searches that select an even opening cost about as much as this many moves."""
OPTIMIZER_STATE_FACTOR: Final = 4
"""The size of an optimizer state relative to its model."""


class GameCost(NamedTuple):
    """The counts per game, and the sizes and CPU microseconds per sample or evaluation.

    Attributes:
        evaluations: The network evaluations at `MEASURED_SIMULATIONS`.
        choices: The policy entries of a sample.
        scout_us: One evaluation by `scout`, including the search.
        lookahead_us: The lookahead features of one evaluation on a GPU.
        replay_us: Adding one sample to the cache.
        loader_us: Preparing one sample for a GPU.
    """

    decisions: int
    samples: int
    evaluations: int
    choices: int
    shard_bytes: int
    cache_bytes: int
    scout_us: int
    lookahead_us: int
    replay_us: int
    loader_us: int


class BoardCost(NamedTuple):
    """The microseconds per position that depend only on the board.

    Attributes:
        search_us: The search and the round trip to the inference server, on a core.
        scout_training_us: Training `scout` on a core.
        inference_us, training_us: Running and training `v3` on an H100.
    """

    search_us: float
    scout_training_us: float
    inference_us: float
    training_us: float


GAME_COSTS: Final = {
    "hex8_2p": GameCost(56, 44, 426, 67, 143, 710, 199, 118, 180, 91),
    "hex8_3p": GameCost(78, 77, 685, 41, 107, 615, 231, 85, 112, 53),
    "hex8_4p": GameCost(69, 68, 597, 37, 113, 644, 216, 86, 119, 69),
    "square8_2p": GameCost(35, 28, 275, 70, 122, 724, 334, 160, 236, 133),
    "square8_3p": GameCost(56, 55, 523, 61, 123, 701, 268, 112, 182, 75),
    "square8_4p": GameCost(56, 54, 514, 53, 125, 719, 216, 127, 141, 77),
    "square19_2p": GameCost(234, 224, 2097, 529, 409, 3789, 720, 298, 259, 274),
    "square19_3p": GameCost(289, 289, 2761, 484, 504, 3773, 803, 342, 366, 419),
    "square19_4p": GameCost(118, 118, 1108, 322, 462, 3009, 919, 390, 247, 547),
    "hexagonal_2p": GameCost(295, 295, 2860, 627, 686, 4483, 1009, 340, 398, 498),
    "hexagonal_3p": GameCost(438, 437, 4202, 373, 400, 3655, 941, 312, 250, 545),
    "hexagonal_4p": GameCost(620, 620, 5918, 297, 442, 3463, 973, 372, 384, 780),
}
_BOARD_COSTS: Final = {
    "hex8": BoardCost(83, 303, 7.0, 22.9),
    "square8": BoardCost(83, 369, 3.8, 14.6),
    "square19": BoardCost(198, 932, 21.7, 82.2),
    "hexagonal": BoardCost(209, 1614, 54.2, 176.2),
}


def get_board_cost(config: str) -> BoardCost:
    return _BOARD_COSTS[config.partition("_")[0]]
