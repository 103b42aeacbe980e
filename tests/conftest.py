"""Shared pytest configuration.

Coroutine tests run under trio unless they are marked `asyncio`, as Textual's are. Property tests
are derandomized and have no deadline, so failures are reproducible and independent of load.

`make test` leaves out the tests marked `extended`, and `make test-extended` runs only those.
On a new machine the workers share the compilation of the kernels, which takes minutes.
"""

import atexit
import gc
import inspect
import os
import signal
import tempfile
import time
from collections.abc import Generator, Iterator
from contextlib import closing
from functools import cache
from pathlib import Path

import hypothesis
import pytest
import structlog

from ringrift.base.limits import detect_usable_cores
from ringrift.cluster.state import parameters
from ringrift.cluster.state.formats import NEWEST
from tests.support.format_guard import FormatGuard
from tests.support.power_loss import PowerLoss, track_power_loss
from tests.support.replacing import ConstantPatcher, ObjectPatcher
from tests.support.unix_sockets import close_failed_connections

hypothesis.settings.register_profile("suite", deadline=None, derandomize=True)
hypothesis.settings.load_profile("suite")

# Idle OpenMP threads would spin, and take CPU time from the other workers.
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")

# Results must not depend on the machine's GPUs. Tests that need one select a simulated device.
os.environ["CUDA_VISIBLE_DEVICES"] = ""

# Tests replace HOME, and must not create data directories beside the developer's own.
os.environ.pop("XDG_DATA_HOME", None)
os.environ.pop("SUDO_USER", None)

# `init` and `restore` write root keys there, also in the tests that keep HOME.
_CONFIG_HOME = tempfile.TemporaryDirectory(prefix="rr-config-")
os.environ["XDG_CONFIG_HOME"] = _CONFIG_HOME.name
atexit.register(_CONFIG_HOME.cleanup)

# The default renderer spends 0.1 s on highlighting each traceback.
structlog.configure(
    processors=[
        *structlog.get_config()["processors"][:-1],
        structlog.dev.ConsoleRenderer(
            colors=False, exception_formatter=structlog.dev.plain_traceback
        ),
    ]
)

MAX_ID_LENGTH = 1000
DIRECTORIES_WITHOUT_KERNELS = frozenset(
    {
        "base",
        "client",
        "cluster",
        "registry/connection",
        "deploy",
        "node",
        "settings",
        "sim",
        "tools",
        "tui/dashboard",
    }
)

# Shells ignore SIGINT in background jobs, and test subprocesses would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(FormatGuard())
    close_failed_connections()


def _is_quick_run(config: pytest.Config) -> bool:
    return "not extended" in config.option.markexpr


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    # Quick tests keep a core busy, while many others wait for the processes that they started.
    workers_per_core = 1 if _is_quick_run(config) else 2
    return workers_per_core * detect_usable_cores()


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    # Collection creates millions of objects that live until the end. Scanning them would take
    # a fifth of its time, and would later stall tests that measure the event loop's latency.
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    # Every other worker starts at the far end, so that each compiles only half of the bytecode.
    report = yield
    worker = os.environ.get("PYTEST_XDIST_WORKER", "gw0")
    if isinstance(collector, pytest.Directory) and int(worker.removeprefix("gw")) % 2:
        report.result.reverse()
    return report


def pytest_make_parametrize_id(val: object, argname: str) -> str | None:
    # Some inputs have megabytes, which every report of their test would repeat.
    if isinstance(val, str | bytes) and len(val) > MAX_ID_LENGTH:
        return f"long {argname}"
    return None


def _is_coroutine(item: pytest.Function) -> bool:
    hypothesis_wrapped = getattr(item.obj, "hypothesis", None)
    function = hypothesis_wrapped.inner_test if hypothesis_wrapped else item.obj
    return inspect.iscoroutinefunction(function)


def _needs_kernels(item: pytest.Item) -> bool:
    path = item.path.relative_to(Path(__file__).parent)
    return not any(path.is_relative_to(directory) for directory in DIRECTORIES_WITHOUT_KERNELS)


def _rank(item: pytest.Item) -> tuple[bool, bool, Path]:
    """Order tests so that no core is idle at the end of a run.

    Files that are `extended` as a whole take longest, so they start first.
    """
    module = item.getparent(pytest.Module)
    return module.get_closest_marker("extended") is None, _needs_kernels(item), item.path


@cache
def _compile_kernels_once(is_quick: bool) -> None:
    from ringrift.train.base.context import JobContext
    from ringrift.train.runner.precompile import ALL, ON_DEMAND, compile_kernels

    # The other on-demand groups take half a minute, so the tests that use them are `extended`.
    on_demand = ("gradients",) if is_quick else ON_DEMAND
    compile_kernels(
        JobContext(time.monotonic, lambda line: None, lambda: False),
        time.sleep,
        (*ALL, *on_demand),
    )
    gc.freeze()  # Compiling undoes the freeze of `pytest_collection`.


def pytest_runtest_setup(item: pytest.Item) -> None:
    if _needs_kernels(item):
        _compile_kernels_once(_is_quick_run(item.config))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    # pytest-trio's own trio_mode would take the asyncio tests too.
    for item in items:
        if not isinstance(item, pytest.Function) or item.get_closest_marker("asyncio"):
            continue
        if _is_coroutine(item) and not item.get_closest_marker("trio"):
            item.add_marker(pytest.mark.trio)
        if "autojump_clock" in set(item.fixturenames) - set(inspect.signature(item.obj).parameters):
            # pytest-trio ignores a clock that only a fixture requests, and sleeps in real time.
            raise pytest.UsageError(f"{item.nodeid} must request autojump_clock itself.")
    items.sort(key=_rank)


@pytest.fixture
def power(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[PowerLoss]:
    """Track which files in `tmp_path` would survive a power failure."""
    with track_power_loss(
        tmp_path, tmp_path_factory.mktemp("left") / "copies", monkeypatch
    ) as found:
        yield found


@pytest.fixture
def newest_format(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start empty states in the newest format, for tests whose logs have no upgrade entries."""
    monkeypatch.setattr(parameters, "INITIAL", parameters.ClusterParameters(format=NEWEST))


@pytest.fixture
def bounds(monkeypatch: pytest.MonkeyPatch) -> Iterator[ConstantPatcher]:
    with closing(ConstantPatcher(monkeypatch)) as patcher:
        yield patcher


@pytest.fixture
def instead(monkeypatch: pytest.MonkeyPatch) -> Iterator[ObjectPatcher]:
    with closing(ObjectPatcher(monkeypatch)) as patcher:
        yield patcher
