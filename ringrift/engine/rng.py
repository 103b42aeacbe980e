"""splitmix64, a random number generator for kernels whose state is a one-element uint64 array.

See Steele, Lea and Flood, "Fast splittable pseudorandom number generators" (2014). The constants
come from the public-domain reference implementation. They are wrapped in uint64 because mixing in
plain ints would turn logical shifts into arithmetic shifts.
"""

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import kernel

Rng = NDArray[np.uint64]

_GAMMA = np.uint64(0x9E3779B97F4A7C15)
_MIX_1 = np.uint64(0xBF58476D1CE4E5B9)
_MIX_2 = np.uint64(0x94D049BB133111EB)
_S30 = np.uint64(30)
_S27 = np.uint64(27)
_S31 = np.uint64(31)
_S11 = np.uint64(11)


def seed_rng(seed: int) -> Rng:
    """Create a generator state from any integer seed, taken modulo 2**64."""
    return np.array([seed & 0xFFFF_FFFF_FFFF_FFFF], dtype=np.uint64)


@kernel
def next_u64(rng: Rng) -> np.uint64:
    """Return the next 64 random bits."""
    rng[0] += _GAMMA
    z = rng[0]
    z = (z ^ (z >> _S30)) * _MIX_1
    z = (z ^ (z >> _S27)) * _MIX_2
    return z ^ (z >> _S31)


@kernel
def uniform(rng: Rng) -> float:
    """Return a uniform float in [0, 1) with 53 bits of precision."""
    return float(next_u64(rng) >> _S11) * (1.0 / 9007199254740992.0)


@kernel
def randbelow(rng: Rng, n: int) -> int:
    """Return a uniform integer in [0, n) for n >= 1. The bias is less than n / 2**53."""
    return int(uniform(rng) * n)
