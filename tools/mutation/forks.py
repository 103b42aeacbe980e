"""Run collected tests in a fork of the pytest process, which saves seconds of imports each time."""

import gc
import os
import resource
import signal
import tempfile
import traceback
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from multiprocessing import Pipe
from pathlib import Path
from types import CodeType, FunctionType
from typing import Final, Literal

import coverage
import msgspec
import pytest
from _pytest.runner import runtestprotocol

MAX_MEMORY_BYTES: Final = 8 << 30

Outcome = Literal["passed", "failed", "looped", "timeout"]
"""`looped` exceeded the CPU time limit. `timeout` exceeded the wall time, which load can cause."""


class Run(msgspec.Struct, frozen=True):
    """One test's result."""

    outcome: Outcome
    seconds: float = 0.0
    lines: dict[str, list[int]] = {}


class CodePatcher:
    """Replaces the code of loaded functions, so that existing references run the new code."""

    def __init__(self) -> None:
        self._functions: defaultdict[str, list[FunctionType]] = defaultdict(list)
        gc.unfreeze()
        for value in gc.get_objects():
            if type(value) is FunctionType:
                self._functions[value.__code__.co_filename].append(value)
        gc.freeze()

    def patch(self, path: Path, source: str) -> None:
        """Give the functions and methods of the module at `path` their bodies from `source`."""
        old, new = (
            _list_functions(compile(text, path, "exec")) for text in (path.read_text(), source)
        )
        replacements = dict(zip(old, new, strict=True))
        for function in self._functions[str(path)]:
            function.__code__ = replacements.get(function.__code__, function.__code__)


def _list_functions(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType) and "<locals>" not in constant.co_qualname:
            yield constant
            yield from _list_functions(constant)


def run_forked(
    tests: Sequence[tuple[pytest.Item, float]],
    prepare: Callable[[], None] = lambda: None,
    traced: Sequence[str] = (),
) -> list[Run]:
    """Run tests in one fork, up to the first that does not pass.

    Args:
        tests: Each test with its limit in CPU seconds. It may take three times that in wall time.
        prepare: Runs in the fork before the tests.
        traced: The modules whose executed lines are recorded.
    """
    receiver, sender = Pipe(duplex=False)
    with receiver, tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        pid = os.fork()
        if pid == 0:
            try:
                os.setsid()
                resource.setrlimit(resource.RLIMIT_DATA, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
                os.environ["PYTEST_DEBUG_TEMPROOT"] = scratch
                prepare()
                for run in _run_tests(tests, traced):
                    sender.send(run)
            except Exception:  # noqa: BLE001
                sender.send(traceback.format_exc())
            finally:
                os._exit(0)
        sender.close()
        runs: list[Run] = []
        try:
            for _, limit_s in tests:
                message = receiver.recv() if receiver.poll(3 * limit_s) else Run("timeout")
                if isinstance(message, str):
                    raise ChildProcessError(message)
                runs.append(message)
                if message.outcome != "passed":
                    break
        except EOFError:
            ended = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
            runs.append(Run("looped" if ended and ended.si_status == signal.SIGPROF else "failed"))
        finally:
            with suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
    return runs


class _SilentProtocol:
    """A pytest plugin that keeps a test's reports instead of printing them."""

    reports: Sequence[pytest.TestReport] = ()

    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        self.reports = runtestprotocol(item, log=False, nextitem=nextitem)
        return True


def _run_tests(tests: Sequence[tuple[pytest.Item, float]], traced: Sequence[str]) -> Iterator[Run]:
    tracer = (
        coverage.Coverage(data_file=None, config_file=False, include=traced) if traced else None
    )
    if tracer:
        tracer.set_option("run:disable_warnings", ["no-data-collected"])
        tracer.start()
    protocol = _SilentProtocol()
    tests[0][0].config.pluginmanager.register(protocol)
    following = [item for item, _ in tests[1:]]
    for (item, limit_s), next_item in zip(tests, [*following, None], strict=True):
        signal.setitimer(signal.ITIMER_PROF, limit_s)
        if tracer:
            tracer.switch_context(item.nodeid)
        item.config.hook.pytest_runtest_protocol(item=item, nextitem=next_item)
        reports = protocol.reports
        seconds = sum(report.duration for report in reports)
        lines: dict[str, list[int]] = {}
        if tracer:
            data = tracer.get_data()
            data.set_query_context(item.nodeid)
            lines = {path: data.lines(str(Path(path).resolve())) or [] for path in traced}
        yield Run("failed" if any(each.failed for each in reports) else "passed", seconds, lines)
