"""Detect that the code under a running node was replaced, and test the new installation.

Jobs import the code on disk, which may not work with the code in memory. The node therefore runs no
jobs between a change and its next restart.
"""

import hashlib
import os
import subprocess
import sysconfig
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import trio

import ringrift
from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.processes import PYTHON, existing_cwd
from ringrift.node.runtime.faults import EnvironmentFault
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.problems import kinds
from ringrift.wire.redaction import REDACTOR

POLL_INTERVAL_S = 10.0
"""Time between checks of an unchanged installation. It is also checked before every job."""
SETTLE_S = 3.0
"""A changed installation is tested once it has stayed the same for this long."""
RETEST_INTERVAL_S = 30.0
TEST_TIMEOUT_S = 300.0
SELF_TEST = "ringrift.node.lifecycle.self_test"
LIBRARIES = ("torch-", "numba-", "llvmlite-", "numpy-")
"""Libraries that the fork server preloads, but whose submodules jobs may import later."""


class Fingerprint:
    """Hash the package's source files and library versions, reading only files that changed."""

    def __init__(self, package: Path, site_packages: Path) -> None:
        self._package, self._site_packages = package, site_packages
        self._hashes: dict[str, tuple[tuple[int, ...], bytes]] = {}

    @staticmethod
    def from_current_process() -> Fingerprint:
        """Create a fingerprint of the installation that this process runs from.

        Symlinks are left unresolved so that a changed link target is detected.
        """
        return Fingerprint(Path(ringrift.__file__).parent, Path(sysconfig.get_path("platlib")))

    def __call__(self) -> str:
        """Hash the installation using blocking I/O. Unreadable files count as missing."""
        digest = hashlib.sha256()
        for directory, subdirectories, names in os.walk(self._package):
            subdirectories[:] = sorted(set(subdirectories) - {"__pycache__"})
            for name in sorted(names):
                if name.endswith(".py") and not name.startswith("."):
                    with suppress(OSError):
                        digest.update(self._hash(f"{directory}{os.sep}{name}"))
        with suppress(OSError), os.scandir(self._site_packages) as entries:
            for name in sorted(entry.name for entry in entries):
                if name.startswith(LIBRARIES):
                    digest.update(os.fsencode(name))
        return digest.hexdigest()

    def _hash(self, path: str) -> bytes:
        status = os.stat(path)  # noqa: PTH116 - creating a Path costs more than the system call
        version = (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        if path not in self._hashes or self._hashes[path][0] != version:
            contents = os.fsencode(path) + Path(path).read_bytes()
            self._hashes[path] = version, hashlib.sha256(contents).digest()
        return self._hashes[path][1]


async def run_self_test(profile: str, state_format: int) -> str | None:
    """Return why the installed code cannot run this node, or None if it can."""
    with trio.move_on_after(TEST_TIMEOUT_S):
        try:
            result = await trio.run_process(
                [*PYTHON, "-m", SELF_TEST, profile, str(state_format)],
                stdout=subprocess.DEVNULL,
                capture_stderr=True,
                check=False,
                cwd=existing_cwd(),
            )
        except OSError as error:
            return f"cannot run {PYTHON[0]}: {error.strerror}"
        if result.returncode == 0:
            return None
        last_line = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        return (
            REDACTOR.redact(last_line)[:400]
            or f"its self-test exited with code {result.returncode}"
        )
    return f"its self-test did not finish within {TEST_TIMEOUT_S:g} s"


class InstallationMonitor:
    """Track whether the installed code differs from the running code, and whether it works.

    Args:
        fingerprint: Returns a hash of the installed code.
        self_test: Returns why the installed code cannot run, or None.
        restart_plan: Describes when the node will restart on a working installation.
        blocking: Runs `fingerprint`, one call at a time.
        clock: Times the checks.
    """

    def __init__(
        self,
        fingerprint: Callable[[], str],
        self_test: Callable[[], Awaitable[str | None]],
        restart_plan: Callable[[], str],
        blocking: BlockingRunner,
        clock: Clock,
    ) -> None:
        self._fingerprint, self._self_test = fingerprint, self_test
        self._restart_plan, self._blocking, self._clock = restart_plan, blocking, clock
        self._running = self._installed = self._tested = ""
        self._error: str | None = None

    @property
    def upgrade_ready(self) -> bool:
        """Whether different code is installed and has passed its self-test."""
        return self._running != self._installed == self._tested and self._error is None

    @property
    def fault(self) -> EnvironmentFault | None:
        """The fault found by the latest check, or None if the installed code is unchanged."""
        if self._installed == self._running:
            return None
        if self._installed == self._tested and self._error is not None:
            cause = f"the installation changed and failed its self-test: {self._error}"
            return EnvironmentFault(kinds.CODE_BROKEN, cause)
        plan = self._restart_plan() if self.upgrade_ready else "testing the new installation"
        cause = f"ringrift or a library was replaced after the node started; {plan}"
        return EnvironmentFault(kinds.CODE_CHANGED, cause)

    async def check(self) -> EnvironmentFault | None:
        """Hash the installation again. The first call identifies the running code."""
        self._installed = await self._blocking(self._fingerprint)
        self._running = self._running or self._installed
        return self.fault

    async def run(self, reporter: LoopReporter) -> None:
        """Check the installation until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._test_changes)
            while True:
                if (fault := await self.check()) is None:
                    reporter.report(reason="unchanged")
                else:
                    reporter.report(problem=fault.problem)
                await self._clock.sleep(POLL_INTERVAL_S if fault is None else SETTLE_S)

    async def _test_changes(self) -> None:
        retest_at = 0.0
        while True:
            candidate = self._installed
            await self._clock.sleep(SETTLE_S)
            if self.fault is None or self.upgrade_ready:
                continue
            await self.check()
            is_due = candidate != self._tested or self._clock.now() >= retest_at
            if candidate == self._installed and is_due:
                self._error, self._tested = await self._self_test(), candidate
                retest_at = self._clock.now() + RETEST_INTERVAL_S
