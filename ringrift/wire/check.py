"""The stages of the known-answer check, which runs as a job (`wire.job.CheckJob`)."""

from typing import Final, Literal

import msgspec

Stage = Literal[
    "rules",
    "network",
    "selfplay",
    "match",
    "training_job",
    "variants",
    "inference",
    "training",
    "server",
    "bfloat16",
    "graphs",
    "speed",
    "multi_gpu",
    "precision",
    "graph_memory",
    "sharing",
    "hex_speed",
    "cpu_selfplay",
    "gpu_selfplay",
    "server_speed",
]
Cause = Literal["wrong_answer", "gpu_busy", "crash"]
"""Why a stage failed. Only a wrong answer proves that the machine's results are unreliable."""
STORED_STAGES: Final[tuple[Stage, ...]] = (
    "rules",
    "network",
    "selfplay",
    "match",
    "training_job",
    "variants",
)
"""The stages that run on the CPU and compare with stored answers. The others test a GPU."""
REQUIRED_STAGES: Final[tuple[Stage, ...]] = ("inference", "training")
"""A GPU that fails one of these stages when the node starts is not used."""
DIAGNOSTIC_STAGES: Final[tuple[Stage, ...]] = ("hex_speed", "precision", "graph_memory", "sharing")
"""Only `ringrift doctor` runs these stages, and their failure disables nothing."""
THROUGHPUT_STAGES: Final[tuple[Stage, ...]] = ("cpu_selfplay", "gpu_selfplay", "server_speed")
"""These stages measure a `CheckWorkload` for `ringrift doctor`. The first needs no GPU."""


class StageResult(msgspec.Struct, frozen=True, tag="stage", tag_field="line"):
    """The result of one stage.

    Attributes:
        stage: The stage.
        error: Why it failed, or an empty string if it passed.
        flops: The floating-point operations per second that the `speed` stage measured.
        cause: The kind of failure, if `error` is set.
        seconds: The duration of each convolution method that the `hex_speed` stage measured.
        position_s: The time per position in one of `THROUGHPUT_STAGES`: a self-play job's CPU
            time, or the elapsed time of an inference server.
        positions_per_game: The positions that the `cpu_selfplay` stage evaluated per game.
    """

    stage: Stage
    error: str = ""
    flops: float | None = None
    cause: Cause = "crash"
    seconds: dict[str, float] | None = None
    position_s: float | None = None
    positions_per_game: float | None = None
