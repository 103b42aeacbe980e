"""Benchmark the engine on one core, using random play with full move generation.

Timings use CPU time to reduce the effect of other load on the machine.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from ringrift.engine.compiler.jit import kernel
from ringrift.engine.config import Config
from ringrift.engine.kernels import (
    apply_move,
    choose,
    legal_moves,
    list_choices,
    new_scratch,
    settle,
    write_planes,
)
from ringrift.engine.rng import Rng, randbelow, seed_rng
from ringrift.engine.state import Moves, Planes, Row, Scratch, Tables, new_state, tables_for

_WARMUP_STEPS = 2_000

REFERENCE_MOVES_PER_S = {
    "square8_2p": 2814,
    "square8_3p": 3463,
    "square8_4p": 3013,
    "hex8_2p": 2203,
    "hex8_3p": 1964,
    "hex8_4p": 1834,
    "square19_2p": 756,
    "square19_3p": 619,
    "square19_4p": 507,
    "hexagonal_2p": 228,
    "hexagonal_3p": 255,
    "hexagonal_4p": 229,
}
"""Single-core throughput of the reference engine (TypeScript, Node 20) on the same workload.

These results were measured on the machine that ringrift was developed on.
"""


@dataclass(frozen=True, slots=True)
class Speed:
    """Single-core throughput for one game configuration.

    `decision_us` is the time to apply a choice, play the forced moves, list the next choices and
    encode the position as planes. `listing_us` excludes the encoding.
    """

    config: str
    moves_per_s: float
    games_per_s: float
    choices_per_s: float
    decision_us: float
    listing_us: float

    @property
    def ratio(self) -> float:
        """The speedup over the reference engine, in moves per second."""
        return self.moves_per_s / REFERENCE_MOVES_PER_S[self.config]


@kernel
def _play_random_moves(
    t: Tables, start: Row, s: Row, scratch: Scratch, rng: Rng, steps: int
) -> tuple[int, int]:
    """Play `steps` random moves and return (games completed, choices listed)."""
    out = scratch.moves
    games = choices = 0
    s[:] = start
    for _ in range(steps):
        n = legal_moves(t, s, out, scratch)
        if n == 0:
            games += 1
            s[:] = start
            n = legal_moves(t, s, out, scratch)
        choices += n
        apply_move(t, s, out[randbelow(rng, n)], scratch)
    return games, choices


@kernel
def _play_random_decisions(
    t: Tables, start: Row, s: Row, scratch: Scratch, rng: Rng, steps: int, planes: Planes
) -> None:
    """Make `steps` random decisions, skipping the encoding if `planes` is empty."""
    out: Moves = scratch.moves
    s[:] = start
    n = list_choices(t, s, out, scratch)
    for _ in range(steps):
        choose(t, s, out[randbelow(rng, n)], scratch)
        n = settle(t, s, out, scratch.log, scratch)[0]
        if planes.size > 0:
            write_planes(t, s, planes, scratch)
        if n == 0:
            s[:] = start
            n = list_choices(t, s, out, scratch)


def measure(config: Config, seconds: float, seed: int) -> Speed:
    """Benchmark a game configuration for about `seconds` of CPU time, excluding compilation."""
    t, rng = tables_for(config), seed_rng(seed)
    scratch, start = new_scratch(t), new_state(t)
    s = start.copy()
    planes = np.zeros((t.planes, t.height, t.width), dtype=np.float32)
    no_planes = planes[:0]
    counts = (0, 0)

    def play_moves(steps: int) -> None:
        nonlocal counts
        counts = _play_random_moves(t, start, s, scratch, rng, steps)

    def measure_cpu_time(work: Callable[[], object]) -> float:
        started = time.process_time()
        work()
        return time.process_time() - started

    play_moves(1)
    _play_random_decisions(t, start, s, scratch, rng, 1, planes)
    steps = int(_WARMUP_STEPS / measure_cpu_time(lambda: play_moves(_WARMUP_STEPS)) * seconds / 3)
    half = max(1, steps // 2)
    elapsed = measure_cpu_time(lambda: play_moves(2 * half))
    return Speed(
        config.name,
        moves_per_s=2 * half / elapsed,
        games_per_s=counts[0] / elapsed,
        choices_per_s=counts[1] / elapsed,
        decision_us=1e6
        * measure_cpu_time(lambda: _play_random_decisions(t, start, s, scratch, rng, half, planes))
        / half,
        listing_us=1e6
        * measure_cpu_time(
            lambda: _play_random_decisions(t, start, s, scratch, rng, half, no_planes)
        )
        / half,
    )
