"""The shape of a modeled fleet: its hosts besides the three voters, and its configurations."""

import random
import re
from collections import Counter
from typing import Final, NamedTuple

from ringrift.base.errors import UserError
from ringrift.sim.pipeline.hardware.costs import GAME_COSTS

MAX_HOSTS: Final = 24
MIN_CORES: Final = 2
MAX_CORES: Final = 64
GB: Final = 10**9
VOTER_DISK_BYTES: Final = 40 * GB


class HostType(NamedTuple):
    """A host's hardware.

    `gpu_speed` is relative to an H100, and 0 without a GPU. Rented hosts are replaced over time.
    """

    name: str
    cores: int
    memory_bytes: int
    gpu_speed: float
    disk_bytes: int
    bytes_per_s: float
    is_rented: bool = False

    @property
    def profile(self) -> str:
        if not self.gpu_speed:
            return "cpu"
        return "gpu-container" if self.is_rented else "cuda"


_GH200: Final = HostType("gh200", 64, 480 * GB, 1.0, 500 * GB, 100e6)
_H100: Final = HostType("h100", 16, 200 * GB, 1.0, 500 * GB, 100e6)
_RENTED: Final = HostType("rented", 8, 32 * GB, 0.3, 100 * GB, 30e6, is_rented=True)

FLEETS: Final[dict[str, tuple[HostType, ...]]] = {
    "h100": (_H100._replace(disk_bytes=100 * GB),),
    "fleet": (
        *[_GH200] * 9,
        *[_H100] * 3,
        *[_RENTED] * 5,
        _RENTED._replace(cores=12, gpu_speed=0.5),
        _RENTED._replace(cores=16, gpu_speed=1.0),
    ),
}
_GPU_SPEEDS: Final = {"cpu": 0.0, "slow-gpu": 0.3, "gpu": 1.0}
_HOSTS: Final = re.compile(rf"(?:([0-9]{{1,3}})x)?({'|'.join(_GPU_SPEEDS)}):([0-9]{{1,3}})")


class Shape(NamedTuple):
    """A fleet's hosts, and the game configurations that it trains."""

    hosts: tuple[HostType, ...]
    configs: tuple[str, ...]

    def __str__(self) -> str:
        hosts = Counter(f"{host.name}:{host.cores}" for host in self.hosts)
        parts = [name if count == 1 else f"{count}x{name}" for name, count in hosts.items()]
        return ",".join([*parts, *(self.configs if len(self.configs) < len(GAME_COSTS) else ())])


def parse_shape(text: str, seed: int) -> Shape:
    """Parse a list such as `h100,2xcpu:16,hex8_2p`, in which `random` draws a shape from `seed`.

    Raises:
        UserError: An entry is unknown, or a count is out of range.
    """
    hosts: list[HostType] = []
    configs: set[str] = set()
    for entry in map(str.strip, text.split(",")):
        match = _HOSTS.fullmatch(entry)
        if entry == "random":
            drawn = draw_shape(seed)
            hosts += drawn.hosts
            configs.update(drawn.configs)
        elif entry in FLEETS:
            hosts += FLEETS[entry]
        elif entry in GAME_COSTS:
            configs.add(entry)
        elif match and MIN_CORES <= int(match[3]) <= MAX_CORES:
            hosts += [_build_host(match[2], int(match[3]))] * int(match[1] or 1)
        else:
            raise UserError(
                f"Invalid --hardware entry {entry!r}: expected h100, fleet, random, a game "
                f"configuration, or hosts with {MIN_CORES} to {MAX_CORES} cores, such as gpu:16, "
                "slow-gpu:8 or 2xcpu:32"
            )
    if not hosts:
        raise UserError("--hardware lists no host. Add one, such as cpu:8")
    return Shape(tuple(hosts), tuple(it for it in GAME_COSTS if it in configs or not configs))


def draw_shape(seed: int) -> Shape:
    """Draw a fleet. Three in four have at most three hosts, because operators start with those."""
    rng = random.Random(f"shape {seed}")
    count = min(MAX_HOSTS, int(rng.paretovariate(1.0)))
    hosts = tuple(
        _build_host(rng.choice(("cpu", *_GPU_SPEEDS)), rng.choice((2, 4, 8, 8, 16, 16, 32, 64)))
        for _ in range(count)
    )
    return Shape(hosts, tuple(rng.sample(list(GAME_COSTS), rng.choice((1, 1, 2, 3, 6, 12)))))


def _build_host(name: str, cores: int) -> HostType:
    return HostType(name, cores, 4 * GB * cores, _GPU_SPEEDS[name], 500 * GB, 100e6)
