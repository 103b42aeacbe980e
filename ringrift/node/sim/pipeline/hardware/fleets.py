"""The hosts of each modeled fleet, besides its three voters."""

from typing import Final, Literal, NamedTuple

FleetName = Literal["h100", "fleet"]
GB: Final = 10**9
VOTER_DISK_BYTES: Final = 40 * GB


class HostType(NamedTuple):
    """A host's hardware. `gpu_speed` is relative to an H100, and `is_rented` hosts are replaced."""

    name: str
    cores: int
    memory_bytes: int
    gpu_speed: float
    disk_bytes: int
    bytes_per_s: float
    is_rented: bool = False

    @property
    def profile(self) -> str:
        return "gpu-container" if self.is_rented else "cuda"


_GH200: Final = HostType("gh200", 64, 480 * GB, 1.0, 500 * GB, 100e6)
_H100: Final = HostType("h100", 16, 200 * GB, 1.0, 500 * GB, 100e6)
_RENTED: Final = HostType("rented", 8, 32 * GB, 0.3, 100 * GB, 30e6, is_rented=True)

FLEETS: Final[dict[FleetName, tuple[HostType, ...]]] = {
    "h100": (_H100._replace(disk_bytes=100 * GB),),
    "fleet": (
        *[_GH200] * 9,
        *[_H100] * 3,
        *[_RENTED] * 5,
        _RENTED._replace(cores=12, gpu_speed=0.5),
        _RENTED._replace(cores=16, gpu_speed=1.0),
    ),
}
