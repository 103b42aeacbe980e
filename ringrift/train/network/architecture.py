"""Network hyperparameters and named presets.

The policy head is always convolutional, and networks for three or four players always have a rank
head. See docs/reference/networks.md for guidance on choosing a preset.
"""

from collections.abc import Mapping
from typing import Annotated

import msgspec
from msgspec import Meta

from ringrift.engine.config import BOARDS, Config
from ringrift.engine.state import tables_for
from ringrift.wire.decoding import convert
from ringrift.wire.job import LookaheadVersion

Preset = Mapping[str, int | float]

_SCOUT: Preset = {"outlook": True, "stem": 1, "squeeze": 4, "value_channels": 32}
_V5: Preset = {
    "blocks": 6,
    "channels": 160,
    "squeeze": 16,
    "attention": 5,
    "attention_heads": 4,
    "value_hidden": 128,
}

PRESETS: Mapping[str, Preset] = {
    "scout": {**_SCOUT, "blocks": 2, "channels": 32},
    "scout32": {**_SCOUT, "blocks": 4, "channels": 32},
    "scout48": {**_SCOUT, "blocks": 4, "channels": 48},
    "scout64": {**_SCOUT, "blocks": 4, "channels": 64},
    "tiny": {"blocks": 4, "channels": 48, "squeeze": 4},
    "tiny64": {"blocks": 4, "channels": 64, "squeeze": 4},
    "v2": {"blocks": 6, "channels": 96, "squeeze": 16, "value_hidden": 128},
    "v3": {"blocks": 12, "channels": 192, "squeeze": 16, "pooling_every": 3, "value_hidden": 128},
    "v4": {
        "blocks": 0,
        "channels": 128,
        "stem": 5,
        "attention": 13,
        "attention_heads": 4,
        "dropout": 0.08,
        "value_hidden": 256,
    },
    "v5": _V5,
    "v5-heavy": {**_V5, "scalars": 21},
    "v5-heavy-large": {
        "blocks": 10,
        "channels": 256,
        "squeeze": 16,
        "attention": 8,
        "attention_heads": 8,
        "scalars": 49,
        "value_hidden": 256,
    },
}

LOOKAHEAD_BOARD_BY_SIDE = {board.side: name for name, board in BOARDS.items()}

Size = Annotated[int, Meta(ge=1, le=2048)]
# 0 disables the component.
Count = Annotated[int, Meta(ge=0, le=128)]


class ArchitectureError(ValueError):
    """An invalid preset or hyperparameter. The message names the field."""


class Architecture(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The hyperparameters that determine a network's tensor shapes.

    Use `architecture_for` to fill in `planes` through `players` from a game configuration. Optional
    components are disabled by 0 or False.

    Attributes:
        blocks: Number of residual blocks.
        channels: Width of the trunk.
        planes: Number of input planes.
        policy_planes: Number of policy planes.
        height: Height of each plane.
        width: Width of each plane.
        players: Number of players.
        stem: Kernel size of the first convolution. Must be odd.
        squeeze: Squeeze-and-excitation reduction ratio.
        pooling_every: Add KataGo-style global pooling to every nth block.
        attention: Number of transformer blocks at the end of the trunk.
        attention_heads: Heads per transformer block. Must divide `channels`.
        scalars: Length of the vector that conditions the trunk through FiLM. With `outlook`, the
            network derives up to 49 scalars from its input.
        dropout: Dropout probability in the transformer blocks.
        value_channels: Channels in the value head's convolution.
        value_hidden: Size of the value head's hidden layer.
        owner: Add an auxiliary head that predicts final cell ownership.
        eliminations: Add an auxiliary head that predicts final elimination counts.
        outlook: Add lookahead features to the input.
        lookahead_version: The definition of those features: 1, or 2, which finds more wins.
    """

    blocks: Count
    channels: Size
    planes: Size
    policy_planes: Size
    height: Size
    width: Size
    players: Annotated[int, Meta(ge=2, le=4)]
    stem: Annotated[int, Meta(ge=1, le=7)] = 3
    squeeze: Count = 0
    pooling_every: Count = 0
    attention: Count = 0
    attention_heads: Size = 4
    scalars: Count = 0
    dropout: Annotated[float, Meta(ge=0, lt=1)] = 0.0
    value_channels: Size = 16
    value_hidden: Size = 64
    owner: bool = False
    eliminations: bool = False
    outlook: bool = False
    lookahead_version: LookaheadVersion = 1

    def __post_init__(self) -> None:
        if self.stem % 2 == 0:
            raise ArchitectureError(f"Invalid stem {self.stem}: the kernel size must be odd.")
        if self.outlook and self.height not in LOOKAHEAD_BOARD_BY_SIDE:
            raise ArchitectureError(
                f"Invalid height {self.height}: lookahead features (outlook) need the planes of "
                f"one of these boards: {', '.join(BOARDS)}."
            )
        if self.lookahead_version > 1 and not self.outlook:
            raise ArchitectureError(
                f"Invalid lookahead_version {self.lookahead_version}: it needs lookahead features "
                "(outlook)."
            )
        if self.squeeze > self.channels:
            raise ArchitectureError(
                f"Invalid squeeze {self.squeeze}: must not exceed channels ({self.channels})."
            )
        if self.attention and self.channels % self.attention_heads:
            raise ArchitectureError(
                f"Invalid attention_heads {self.attention_heads}: "
                f"must divide channels ({self.channels})."
            )


def architecture_for(
    config: Config, preset: str = "tiny", **changes: int | float | bool
) -> Architecture:
    """Build the architecture of a preset for a game configuration.

    Args:
        config: The game configuration, which determines the input and output sizes.
        preset: A key of `PRESETS`.
        **changes: Overrides for other `Architecture` fields.

    Returns:
        The validated architecture.

    Raises:
        ArchitectureError: The preset or a field is unknown, or an override is invalid.
    """
    if preset not in PRESETS:
        raise ArchitectureError(f"Unknown preset {preset!r}: expected one of {', '.join(PRESETS)}.")
    tables = tables_for(config)
    derived = {
        "planes": tables.planes,
        "policy_planes": tables.actions // (tables.height * tables.width),
        "height": tables.height,
        "width": tables.width,
        "players": tables.players,
    }
    for field in derived.keys() & changes.keys():
        raise ArchitectureError(f"Cannot override {field}: it is determined by {config.name}.")
    try:
        return convert({**PRESETS[preset], **changes, **derived}, Architecture)
    except msgspec.ValidationError as error:
        raise ArchitectureError(f"Invalid architecture for preset {preset!r}: {error}") from error
