"""The costs of each game configuration.

CPU times and sizes were measured with the built-in models on one AMD EPYC core, from 32 games on
the small boards and 4 to 8 on the large ones. GPU times are best-case estimates from the operations
and memory traffic of `v3`, and have not been measured.
"""

from typing import Final, NamedTuple

MEASURED_SIMULATIONS: Final = 12
CORE_GFLOPS: Final = 80
GPU_MODEL_CELL_S: Final = 1 / 196 / 61
"""`v3` evaluates 196 positions of 61 cells per second on one core."""
H100_GFLOPS: Final = 100_000
GPU_STEP_S: Final = 0.018
"""The CPU time of launching the kernels of one training step."""
MIN_BATCH_S: Final = 0.002
"""The duration of an inference batch, however small it is."""
MIN_BATCH_POSITIONS: Final = 64
"""One request of a self-play job, which is never split."""
MAX_BATCH_POSITIONS: Final = 2_048
JOB_STARTUP_S: Final = 0.5
TRAINING_STARTUP_S: Final = 5.0
EVALUATIONS_PER_OPENING: Final = 1.4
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
    "hex8_2p": GameCost(54, 43, 420, 68, 141, 693, 121, 30, 64, 55),
    "hex8_3p": GameCost(87, 87, 829, 59, 145, 668, 143, 34, 60, 52),
    "hex8_4p": GameCost(70, 70, 662, 52, 147, 668, 133, 42, 54, 68),
    "square8_2p": GameCost(30, 25, 235, 71, 146, 722, 185, 35, 89, 42),
    "square8_3p": GameCost(46, 46, 440, 73, 164, 715, 163, 53, 77, 62),
    "square8_4p": GameCost(52, 51, 505, 77, 167, 760, 193, 63, 65, 71),
    "square19_2p": GameCost(79, 78, 749, 350, 421, 2960, 552, 175, 147, 241),
    "square19_3p": GameCost(78, 78, 755, 394, 447, 3250, 1021, 220, 246, 292),
    "square19_4p": GameCost(36, 36, 350, 304, 503, 2790, 1042, 488, 307, 690),
    "hexagonal_2p": GameCost(199, 176, 1797, 476, 627, 4162, 760, 339, 161, 571),
    "hexagonal_3p": GameCost(290, 290, 2964, 556, 692, 4520, 863, 435, 185, 713),
    "hexagonal_4p": GameCost(163, 162, 1650, 402, 583, 3680, 944, 383, 157, 639),
}
_BOARD_COSTS: Final = {
    "hex8": BoardCost(45, 260, 7.0, 22.9),
    "square8": BoardCost(45, 276, 3.8, 14.6),
    "square19": BoardCost(100, 1_061, 21.7, 82.2),
    "hexagonal": BoardCost(100, 1_477, 54.2, 176.2),
}


def get_board_cost(config: str) -> BoardCost:
    return _BOARD_COSTS[config.partition("_")[0]]
