"""Measure the CPU and GPU time that self-play spends on each shard."""

from collections.abc import Callable

from msgspec.structs import replace

from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.search.search import SearchEvaluator
from ringrift.wire.job import ShardWritten


class CostMeter:
    """Charges each shard with the time since the previous one.

    Args:
        cpu_clock: Returns the process's CPU time in seconds.
        evaluator: The job's first evaluator.
    """

    def __init__(self, cpu_clock: Callable[[], float], evaluator: SearchEvaluator) -> None:
        self._cpu_clock = cpu_clock
        self._evaluator = evaluator
        self._charged_cpu_s = cpu_clock()
        self._charged_gpu_s = self._read_gpu_seconds()

    def replace_evaluator(self, evaluator: SearchEvaluator) -> None:
        """Continue with another evaluator, and keep the time that has not been charged yet."""
        uncharged_s = self._read_gpu_seconds() - self._charged_gpu_s
        self._evaluator = evaluator
        self._charged_gpu_s = self._read_gpu_seconds() - uncharged_s

    def charge(self, shard: ShardWritten) -> ShardWritten:
        """Return the shard's message with its CPU and GPU time."""
        cpu_s = self._cpu_clock() - self._charged_cpu_s
        gpu_s = self._read_gpu_seconds() - self._charged_gpu_s
        self._charged_cpu_s += cpu_s
        self._charged_gpu_s += gpu_s
        return replace(shard, cpu_seconds=cpu_s, gpu_seconds=max(0.0, gpu_s))

    def _read_gpu_seconds(self) -> float:
        evaluator = self._evaluator
        return evaluator.gpu_seconds if isinstance(evaluator, SharedEvaluator) else 0.0
