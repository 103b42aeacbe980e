"""Decide which GPUs and optional features to use, from the settings and the self-test."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, get_args

from ringrift.settings.schema import GpuSettings
from ringrift.wire.check import REQUIRED_STAGES, Stage, StageResult
from ringrift.wire.job import GpuFeature

FEATURES: Final[tuple[GpuFeature, ...]] = get_args(GpuFeature)
FALLBACKS: Final[dict[GpuFeature, str]] = {
    "graphs": "eager mode instead of CUDA graphs",
    "bfloat16": "float32 instead of bfloat16",
    "multi_gpu": "one GPU per training job",
}
"""What jobs use when a feature is disabled."""


@dataclass(frozen=True, slots=True)
class GpuCheckReport:
    """The outcome of the self-test.

    Attributes:
        unusable: The error of each GPU that must not be used.
        fallbacks: The error of each feature that failed on a usable GPU.
        flops: The measured speed of each usable GPU.
        warnings: The error of each other stage or accepted mismatch on a usable GPU.
        hex_seconds: The duration of each hexagonal convolution method on the first usable GPU.
        busy: The unusable GPUs that were only full or in use, and may pass later.
    """

    unusable: Mapping[str, str] = field(default_factory=dict[str, str])
    fallbacks: Mapping[GpuFeature, str] = field(default_factory=dict[GpuFeature, str])
    flops: Mapping[str, float] = field(default_factory=dict[str, float])
    warnings: Mapping[Stage, str] = field(default_factory=dict[Stage, str])
    hex_seconds: Mapping[str, float] = field(default_factory=dict[str, float])
    busy: tuple[str, ...] = ()


def list_disabled_features(settings: GpuSettings) -> tuple[GpuFeature, ...]:
    """Return the features that the settings turn off."""
    enabled = settings.graphs, settings.bfloat16, settings.multi_gpu
    return tuple(feature for feature, on in zip(FEATURES, enabled, strict=True) if not on)


def is_inoperable(results: Sequence[StageResult]) -> bool:
    """Return whether a GPU computed nothing, so that every other stage would fail or hang too."""
    incomplete = {it.stage for it in results if it.error and it.cause != "wrong_answer"}
    return incomplete.issuperset(REQUIRED_STAGES)


def summarize_results(
    results: Mapping[str, Sequence[StageResult]], *, accepts_mismatch: bool = False
) -> GpuCheckReport:
    """Combine each GPU's stage results. An accepted mismatch in a required stage is a warning."""
    unusable, fallbacks, flops = dict[str, str](), dict[GpuFeature, str](), dict[str, float]()
    warnings = dict[Stage, str]()
    hex_seconds = dict[str, float]()
    busy: list[str] = []
    for gpu, stages in results.items():
        errors: dict[Stage, str] = {result.stage: result.error for result in stages if result.error}
        blocked: list[Stage] = [result.stage for result in stages if result.cause == "gpu_busy"]
        untested: list[Stage] = [it for it in blocked if it in (*REQUIRED_STAGES, *FEATURES)]
        if untested:
            unusable[gpu] = f"too busy to test {untested[0]}: {errors[untested[0]]}"
            busy.append(gpu)
            continue
        wrong = {result.stage for result in stages if result.cause == "wrong_answer"}
        # A node survives a crash of its inference server, but not its wrong answers.
        essential: list[Stage] = [*REQUIRED_STAGES, *(it for it in wrong if it == "server")]
        if accepts_mismatch:
            warnings |= {stage: errors.pop(stage) for stage in essential if stage in wrong}
        required: list[Stage] = [stage for stage in essential if stage in errors]
        if required:
            unusable[gpu] = f"{required[0]} failed: {errors[required[0]]}"
            continue
        fallbacks |= {feature: errors[feature] for feature in FEATURES if feature in errors}
        warnings |= {stage: error for stage, error in errors.items() if stage not in FEATURES}
        if speeds := [result.flops for result in stages if result.flops]:
            flops[gpu] = speeds[0]
        if not hex_seconds:
            hex_seconds = next((result.seconds for result in stages if result.seconds), hex_seconds)
    return GpuCheckReport(unusable, fallbacks, flops, warnings, hex_seconds, tuple(busy))
