"""Report the results of `ringrift doctor` as they arrive, and what it is waiting for."""

from collections import deque
from collections.abc import Callable, Sequence

from ringrift.doctor.engine import COMPILING_CHECKS
from ringrift.doctor.report import format_result, is_omitted
from ringrift.doctor.runner import CheckResult
from ringrift.ops import Reporter


class DoctorProgress:
    """The `on_progress` callback of `run_checks`.

    Args:
        reporter: Receives the results and the progress.
        has_missing_kernels: Inspects the kernel cache. It is called at most once.
        prints_results: False if the results are printed later, as JSON or after their repairs.

    Attributes:
        printed: The IDs of the checks that have been reported.
    """

    def __init__(
        self, reporter: Reporter, has_missing_kernels: Callable[[], bool], *, prints_results: bool
    ) -> None:
        self.printed: set[str] = set()
        self._reporter = reporter
        self._has_missing_kernels = has_missing_kernels
        self._prints_results = prints_results
        self._has_inspected_cache = False
        self._width = 0
        self._stages = deque[str]()

    def add_stage(self, line: str) -> None:
        """Queue a finished stage for the next report. This is safe on any thread."""
        self._stages.append(line)

    def __call__(self, results: Sequence[CheckResult], pending: Sequence[str]) -> None:
        self._width = max(self._width, *map(len, pending), *(len(each.id) for each in results))
        while self._stages:
            write = self._reporter.info if self._prints_results else self._reporter.note
            write(self._stages.popleft())
        for result in results:
            if self._prints_results and not is_omitted(result):
                self._reporter.info("\n".join(format_result(result, self._width)))
                self.printed.add(result.id)
        if not self._has_inspected_cache and {*COMPILING_CHECKS, "kernel-cache"} & set(pending):
            self._has_inspected_cache = True
            if self._has_missing_kernels():
                self._reporter.note("Compiling the game engine. This takes a few minutes, once.")
        if pending:
            self._reporter.progress(f"Running checks: {', '.join(pending)} …")
