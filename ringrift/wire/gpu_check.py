"""The output of `python -m ringrift.train.gpu_check`, one JSON line per stage."""

from typing import Final, Literal

import msgspec

Stage = Literal[
    "inference",
    "training",
    "bfloat16",
    "graphs",
    "speed",
    "multi_gpu",
    "precision",
    "graph_memory",
    "sharing",
]
REQUIRED_STAGES: Final[tuple[Stage, ...]] = ("inference", "training")
"""A GPU that fails one of these stages is not used."""
DIAGNOSTIC_STAGES: Final[tuple[Stage, ...]] = ("precision", "graph_memory", "sharing")
"""Only `ringrift doctor` runs these stages, and their failure disables nothing."""


class StageResult(msgspec.Struct, frozen=True):
    """The result of one stage of the GPU self-test.

    Attributes:
        stage: The stage.
        error: Why it failed, or an empty string if it passed.
        flops: The floating-point operations per second that the `speed` stage measured.
    """

    stage: Stage
    error: str = ""
    flops: float | None = None
