"""Preset metadata for nodes and clients, which must not import PyTorch."""

from typing import Final

from ringrift.wire.job import Preset

TRUNKS: Final[dict[Preset, str]] = {
    "scout": "2 × 32, outlook",
    "scout64": "4 × 64, outlook",
    "tiny": "4 × 48",
    "tiny64": "4 × 64",
    "v2": "6 × 96",
    "v3": "12 × 192",
    "v4": "0 × 128, 13 attention",
    "v5": "6 × 160, 5 attention",
    "v5-heavy-large": "10 × 256, 8 attention",
}
"""Each preset's architecture name, as stored with models and shown by `GET /models`."""

LOOKAHEAD_PRESETS: Final[frozenset[Preset]] = frozenset({"scout", "scout64"})
CPU_PRESETS: Final[frozenset[Preset]] = frozenset({*LOOKAHEAD_PRESETS, "tiny", "tiny64"})
"""Presets that are too small to benefit from a GPU."""
LOOKAHEAD_BOARDS: Final = ("hex8", "square8")
"""Boards that have lookahead features since state format 9. The others need format 12."""
