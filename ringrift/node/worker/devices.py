"""Assign this machine's GPUs to jobs. This module performs no I/O."""

from collections import Counter
from collections.abc import Generator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager

from ringrift.node.runtime.gpu_features import GpuCheckReport, list_disabled_features
from ringrift.node.worker.kinds import get_job_handler, job_kind
from ringrift.settings.schema import GpuSettings
from ringrift.train.base.gpus import VISIBLE_DEVICES_VARIABLE as VISIBLE_DEVICES_VARIABLE
from ringrift.train.base.gpus import format_cuda_unavailable
from ringrift.train.base.nvml import GpuReading
from ringrift.wire.job import Failed, Finished, GpuFeature, JobSpec
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.views import GpuView

MAX_REASON_CHARS = 200


def select_visible_gpus(
    detected: Sequence[GpuReading], visible_devices: str | None
) -> tuple[str, ...]:
    """Return the identifiers of the GPUs that jobs may use.

    Args:
        detected: The GPUs in this machine.
        visible_devices: The value of `CUDA_VISIBLE_DEVICES` (indexes or UUIDs), if it is set. As
            in CUDA, the list ends at the first unknown entry.
    """
    selected = list(detected) if visible_devices is None else []
    for name in [] if visible_devices is None else visible_devices.split(","):
        if (gpu := next((it for it in detected if it.matches(name.strip())), None)) is None:
            break
        selected.append(gpu)
    # CUDA numbers the fastest GPU first, and NVML by bus, so only a UUID means the same to both.
    return tuple(dict.fromkeys(gpu.id or str(gpu.number) for gpu in selected))


def choose_training_gpus(
    job_counts: Mapping[str, int], reserved: AbstractSet[str], limit: int
) -> tuple[str, ...]:
    """Choose up to `limit` unreserved GPUs, preferring those with the fewest jobs.

    A reservation excludes only other training jobs. If every GPU is reserved, or the GPUs are MIG
    instances (which NCCL cannot combine), return just the least loaded GPU.
    """
    free = [gpu for gpu in job_counts if gpu not in reserved]
    if not free or any(gpu.startswith("MIG-") for gpu in free):
        return (min(job_counts, key=job_counts.__getitem__),)
    chosen = sorted(free, key=job_counts.__getitem__)[:limit]
    return tuple(gpu for gpu in free if gpu in chosen)


class GpuAllocator:
    """GPU assignments: training reserves free GPUs, and other jobs share the least loaded GPU.

    An unresponsive GPU is skipped until it responds. A GPU that failed its self-test or that a job
    could not use is skipped until the node restarts, as are all GPUs if `cuda_available` is false.

    Attributes:
        awaits_self_test: Whether the self-test must finish before the node claims work.
        rejected: The error of each GPU that failed its self-test.
        busy: The rejected GPUs that were too full for the self-test, which is repeated for them.
        fallbacks: The error of each feature that failed and is disabled until the node restarts.
        gflops: The measured speed of the slowest GPU.
    """

    def __init__(
        self,
        names: Sequence[str],
        *,
        cuda_available: bool = True,
        settings: GpuSettings | None = None,
    ) -> None:
        self._settings = settings or GpuSettings(self_test=False)
        self.awaits_self_test = self._settings.self_test and cuda_available and bool(names)
        self.rejected: Mapping[str, str] = {}
        self.busy: tuple[str, ...] = ()
        self.fallbacks: dict[GpuFeature, str] = {}
        self.gflops: int | None = None
        self._job_counts = Counter(dict.fromkeys(names, 0))
        self._reserved = Counter[str]()
        self._work: dict[str, Counter[str]] = {name: Counter() for name in names}
        self._detected: tuple[GpuReading, ...] = ()
        self._unresponsive: tuple[str, ...] = ()
        self._failed = set[str]() if cuda_available else set(names)

    @property
    def names(self) -> tuple[str, ...]:
        """The identifiers of all visible GPUs."""
        return tuple(self._job_counts)

    @property
    def available(self) -> tuple[str, ...]:
        """The GPUs that can currently be assigned to jobs."""
        unusable = {*self._unresponsive, *self._failed, *self.rejected}
        return tuple(gpu for gpu in self._job_counts if gpu not in unusable)

    @property
    def disabled_features(self) -> tuple[GpuFeature, ...]:
        """The features that the settings turn off or that have failed."""
        return (*list_disabled_features(self._settings), *self.fallbacks)

    @property
    def memory_bytes(self) -> int | None:
        """The memory of the smallest available GPU, if it is known."""
        usable = (gpu for gpu in self._detected if any(map(gpu.matches, self.available)))
        return min((gpu.memory_bytes for gpu in usable if gpu.memory_bytes), default=None)

    def has_untried(self, visible: Sequence[str]) -> bool:
        """Return whether a restart could add a GPU, provided that CUDA works now."""
        is_new = any(gpu not in self._job_counts for gpu in visible)
        return is_new or (bool(visible) and self._failed.issuperset(visible))

    def apply_self_test(self, report: GpuCheckReport) -> None:
        """Apply a test of all GPUs or, later, of the `busy` GPUs, and allow work to start."""
        faulty = {gpu: error for gpu, error in self.rejected.items() if gpu not in self.busy}
        self.rejected = {**faulty, **report.unusable}
        self.busy = report.busy
        self.awaits_self_test = False
        self.fallbacks.update(report.fallbacks)
        if report.flops:
            gflops = max(1, round(min(report.flops.values()) / 1e9))
            self.gflops = min(gflops, self.gflops or gflops)

    def record_fallback(self, feature: GpuFeature, reason: str) -> None:
        """Disable a feature that failed in a job or inference server."""
        if feature not in self.disabled_features:
            self.fallbacks[feature] = REDACTOR.redact(reason)[:MAX_REASON_CHARS]

    def update(self, detected: Sequence[GpuReading]) -> str:
        """Record which GPUs respond. Return a summary of any unusable GPUs, or an empty string."""
        self._detected = tuple(detected)
        self._unresponsive = tuple(
            name for name in self._job_counts if not any(gpu.matches(name) for gpu in detected)
        )
        errors = {name: format_cuda_unavailable(name) for name in self._failed}
        errors |= {name: f"{name} is not responding" for name in self._unresponsive}
        messages = [errors[name] for name in self._job_counts if name in errors]
        if not messages:
            return ""
        more = f" (and {len(messages) - 1} more)" if len(messages) > 1 else ""
        return (
            f"{len(self.available)} of {len(self._job_counts)} GPUs available: {messages[0]}{more}"
        )

    def record_result(self, gpus: str, result: Finished | Failed) -> None:
        """Disable a GPU in `gpus` if the job's result reports that GPU as unavailable."""
        if isinstance(result, Failed) and result.code == "gpu_unavailable":
            self._failed.update(gpu for gpu in gpus.split(",") if gpu == result.gpu)

    def views(self) -> tuple[GpuView, ...]:
        """Return the status and jobs of each responding GPU."""
        return tuple(
            GpuView(
                name=gpu.name,
                busy_percent=gpu.busy_percent,
                memory_used_bytes=gpu.memory_used_bytes,
                memory_bytes=gpu.memory_bytes,
                work=tuple(
                    label if count == 1 else f"{count} × {label}"
                    for name, work in self._work.items()
                    if gpu.matches(name)
                    for label, count in (+work).items()
                ),
            )
            for gpu in self._detected
        )

    @contextmanager
    def allocate(self, job: JobSpec, limit: int = 1) -> Generator[str]:
        """Assign up to `limit` GPUs to a job for the duration of the block.

        Yields:
            The job's `CUDA_VISIBLE_DEVICES`. It is empty if no GPU is available, because leaving
            the variable unset would put every job on the first GPU.
        """
        job_counts = {gpu: self._job_counts[gpu] for gpu in self.available}
        if not job_counts or not limit:
            yield ""
            return
        kind = job_kind(job)
        if get_job_handler(job).reserves_gpus:
            limit = 1 if "multi_gpu" in self.disabled_features else limit
            gpus = reserved = choose_training_gpus(job_counts, (+self._reserved).keys(), limit)
        else:
            gpus, reserved = (min(job_counts, key=job_counts.__getitem__),), ()
        label = f"{kind} {job.config}"
        self._job_counts.update(gpus)
        self._reserved.update(reserved)
        for gpu in gpus:
            self._work[gpu][label] += 1
        try:
            yield ",".join(gpus)
        finally:
            self._job_counts.subtract(gpus)
            self._reserved.subtract(reserved)
            for gpu in gpus:
                self._work[gpu][label] -= 1
