"""Preset metadata for nodes and clients, which must not import PyTorch."""

from typing import Final

from ringrift.wire.job import Preset

TRUNKS: Final[dict[Preset, str]] = {
    "scout": "2 × 32, outlook",
    "scout32": "4 × 32, outlook",
    "scout48": "4 × 48, outlook",
    "scout64": "4 × 64, outlook",
    "tiny": "4 × 48",
    "tiny64": "4 × 64",
    "v2": "6 × 96",
    "v3": "12 × 192",
    "v4": "0 × 128, 13 attention",
    "v5": "6 × 160, 5 attention",
    "v5-heavy": "6 × 160, 5 attention, 21 scalars, outlook",
    "v5-heavy-large": "10 × 256, 8 attention",
}
"""Each preset's architecture name, as stored with models and shown by `GET /models`."""

GROWTH_STEPS: Final[tuple[Preset, ...]] = ("scout", "scout32", "scout48", "scout64")
"""The sizes through which the served network grows. Each can copy the previous one's weights."""
LOOKAHEAD_PRESETS: Final[frozenset[Preset]] = frozenset(GROWTH_STEPS)
CPU_PRESETS: Final[frozenset[Preset]] = frozenset({*LOOKAHEAD_PRESETS, "tiny", "tiny64"})
"""Presets that are too small to benefit from a GPU."""
LOOKAHEAD_TRUNKS: Final[dict[Preset, str]] = {
    **{preset: f"{TRUNKS[preset]}, outlook" for preset in ("v2", "v3", "v4", "v5")},
    "v5-heavy": TRUNKS["v5-heavy"],
    "v5-heavy-large": f"{TRUNKS['v5-heavy-large']}, 49 scalars, outlook",
}
"""Architecture names of the presets that start with lookahead features since state format 13."""
PARAMETERS: Final[dict[Preset, int]] = {
    "scout": 40_000,
    "scout32": 70_000,
    "scout48": 145_000,
    "scout64": 250_000,
    "tiny": 160_000,
    "tiny64": 270_000,
    "v2": 850_000,
    "v3": 6_700_000,
    "v4": 2_800_000,
    "v5": 3_800_000,
    "v5-heavy": 3_900_000,
    "v5-heavy-large": 15_900_000,
}
"""Approximate parameter counts, which vary slightly with the game configuration."""
SERVABLE_PRESETS: Final[tuple[Preset, ...]] = (*GROWTH_STEPS, "tiny", "tiny64", "v2")
"""Presets that are fast enough for the CPU title."""
SERVING_COSTS: Final[dict[str, dict[Preset | None, float]]] = {
    board: dict(zip(SERVABLE_PRESETS, costs, strict=True))
    for board, costs in {
        "hex8": (1.0, 1.15, 1.45, 1.85, 2.3, 2.85, 9.5),
        "square8": (1.0, 1.15, 1.55, 2.05, 2.25, 2.9, 9.1),
        "square19": (1.0, 1.35, 2.1, 3.15, 2.95, 4.3, 12.6),
        "hexagonal": (1.0, 1.25, 1.85, 2.6, 2.2, 3.3, 10.4),
    }.items()
}
"""The CPU time of an unbatched simulation relative to `scout`, from `benchmarks.serving_costs`.

The costs are fixed, because a panel's members must play the same games on different hardware.
"""
LARGE_MODEL_BYTES: Final = 2_000_000
"""Model size at which CPU training becomes slow. `tiny` is 0.6 to 0.9 MB; `v2` is over 3 MB."""
GPU_ONLY_PRESETS: Final[frozenset[Preset]] = frozenset(
    {"v3", "v4", "v5", "v5-heavy", "v5-heavy-large"}
)
"""Presets whose first training job requires a GPU, because it covers the whole window."""
TRAINING_FLOPS_FACTOR: Final = 3
"""The cost of training on a sample, relative to inference."""
_MIN_GPU_TRUNK: Final = 4 * 64**2
_PRESET_BY_ARCHITECTURE: Final[dict[str, Preset]] = {
    name: preset for names in (TRUNKS, LOOKAHEAD_TRUNKS) for preset, name in names.items()
}


def find_preset(architecture: str | None) -> Preset | None:
    """Return the preset of an architecture name, with or without lookahead features."""
    return _PRESET_BY_ARCHITECTURE.get(architecture or "")


def estimate_serving_cost(config: str, architecture: str | None, size_bytes: int) -> float:
    """Return an entry of `SERVING_COSTS`, or scale that of `v2` by the size of the weights."""
    costs = SERVING_COSTS[config.partition("_")[0]]
    scaled = max(1, round(costs["v2"] * size_bytes / (4 * PARAMETERS["v2"])))
    return costs.get(find_preset(architecture), scaled)


def describe_architecture(architecture: str | None) -> str:
    """Return an architecture's preset name if it has one, for use in messages."""
    return find_preset(architecture) or architecture or "unknown architecture"


def is_cpu_sized(layers: int, channels: int, *, lookahead: bool) -> bool:
    """Return whether a model's lookahead features cost more than a GPU could save on its trunk."""
    return lookahead and layers * channels**2 < _MIN_GPU_TRUNK
