"""Break a worker in twelve ways, and repair it with only what a voter prints.

    python -m tests.soak.worker_faults [--only PATTERN]

For each fault, `ringrift health` and the dashboard on the voter must show the cause and the fix.
The drill follows the fix's instruction, runs its commands, and waits for the problem to clear.
After a job fault, a real job must also play games. It needs Linux, `unshare` and a C compiler.
"""

import argparse
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import psutil

from ringrift.settings.directory import NodePaths
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.views import ProblemView
from tests.support.soak.clock import shift_clock
from tests.support.soak.worker_site import CONFIG, WORKER, WorkerSite, mount
from tests.support.waiting import wait_until

TIMEOUT_S = 600.0
"""Two hung jobs take three minutes to fail, and much longer on an overloaded machine."""
JOB_KINDS = ("jobs_failing", "work_failed")

Repair = Callable[[], object]
Injection = Callable[[WorkerSite], Repair]


@dataclass(frozen=True)
class Fault:
    """`inject` breaks the worker, and returns a function that follows the fix's `instruction`."""

    inject: Injection
    kinds: tuple[str, ...]
    cause: str
    instruction: str
    needs_jobs: bool


FAULTS: list[Fault] = []


def fault(kinds: tuple[str, ...], cause: str, instruction: str, *, needs_jobs: bool = False):
    return lambda inject: FAULTS.append(Fault(inject, kinds, cause, instruction, needs_jobs))


@fault(("gpu_missing",), "no NVIDIA GPU", "set node.gpu = false")
def no_gpu(site: WorkerSite) -> Repair:
    site.write_profile("cuda")
    site.restart_worker()
    return lambda: site.write_profile("cuda", "[node]\ngpu = false\n")


@fault(("disk_full",), "10.0 GB needed", "Free disk space on worker")
def full_disk(site: WorkerSite) -> Repair:
    filler = site.worker.data / "filler"
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, 300_000_000)
    return filler.unlink


@fault(("clock_skew",), "2 h ahead", "Synchronize the clock of worker")
def wrong_clock(site: WorkerSite) -> Repair:
    shift_clock(site.clock_file, 7_200)
    return site.clock_file.unlink


@fault(("memory_short",), "memory usage is 85%", "Stop other programs on worker")
def low_memory(site: WorkerSite) -> Repair:
    # Filling the machine's memory would also affect the voter, so only the reading is changed.
    available_kb = round(0.15 * psutil.virtual_memory().total / 1024)
    actual = Path("/proc/meminfo").read_text()
    reading = site.directory / "meminfo"
    reading.write_text(re.sub(r"MemAvailable: +\d+", f"MemAvailable: {available_kb}", actual))
    mount("--bind", reading, "/proc/meminfo")
    return lambda: subprocess.run(["umount", "--lazy", "/proc/meminfo"], check=True)


@fault(("open_files_high",), "files and connections are open", "Restart the node")
def too_many_open_files(site: WorkerSite) -> Repair:
    process = psutil.Process(site.read_status(site.worker).pid)
    limit = round(process.num_fds() / 0.88)
    process.rlimit(psutil.RLIMIT_NOFILE, (limit, limit))
    return lambda: None


@fault(("directory_unusable",), "is on a read-only file system", "Remount the file system")
def unwritable_directory(site: WorkerSite) -> Repair:
    blobs = NodePaths(site.worker.data).blobs
    blobs.mkdir(exist_ok=True)
    mount("--bind", "-o", "ro", blobs, blobs)
    return lambda: subprocess.run(["umount", blobs], check=True)


@fault(("code_broken",), "SyntaxError", "Finish or repeat the installation")
def changed_installation(site: WorkerSite) -> Repair:
    module = site.code / "ringrift/node/node.py"
    source = module.read_text()
    module.write_text(f"{source}\ndef truncated(")
    return lambda: module.write_text(source)


def break_module(site: WorkerSite, name: str, error: str) -> Repair:
    module = site.code / f"{name}.py"
    module.write_text(f"raise {error}")
    site.restart_worker()
    return module.unlink


def break_job(site: WorkerSite, how: str) -> Repair:
    site.use_job(how)
    return lambda: (site.write_profile(), site.restart_worker())


@fault(JOB_KINDS, "killed by SIGABRT", "unset any worker.command", needs_jobs=True)
def crashing_job(site: WorkerSite) -> Repair:
    return break_job(site, "crash")


@fault(JOB_KINDS, "invalid result", "unset any worker.command", needs_jobs=True)
def invalid_results(site: WorkerSite) -> Repair:
    return break_job(site, "lie")


@fault(JOB_KINDS, "libtorch_cpu.so", "Reinstall PyTorch on worker", needs_jobs=True)
def broken_pytorch(site: WorkerSite) -> Repair:
    return break_module(site, "torch", "ImportError('libtorch_cpu.so: cannot open the file')")


@fault(("loop_fails",), "No module named 'numba'", "and its dependencies", needs_jobs=True)
def failing_loop(site: WorkerSite) -> Repair:
    """The fork server's loop crashes, because it cannot preload a library."""
    return break_module(site, "numba", "ModuleNotFoundError(\"No module named 'numba'\")")


@fault(JOB_KINDS, "no heartbeat for 60 s", "hung disk, network mount", needs_jobs=True)
def hung_job(site: WorkerSite) -> Repair:
    blocker = site.directory / "hung-mount"
    blocker.touch()
    site.use_job("hang", blocker)
    return blocker.unlink


def find_problem(site: WorkerSite, broken: Fault) -> ProblemView | None:
    problems = site.read_status(site.voter).problems
    return next((problem for problem in problems if problem.kind in broken.kinds), None)


def count_decisions(site: WorkerSite) -> float:
    jobs = (item.progress for item in site.read_status(site.worker).work if item.progress)
    return sum(job.figures.get("decisions", 0) for job in jobs)


def run_fault(site: WorkerSite, broken: Fault) -> str:
    """Inject, check and repair one fault, and return a summary."""

    def wait(check: Callable[[], object]) -> float:
        started_at = time.monotonic()
        problems = lambda: site.read_status(site.voter).problems  # noqa: E731
        wait_until(check, problems, timeout_s=TIMEOUT_S, interval_s=2.0)
        return time.monotonic() - started_at

    repair = broken.inject(site)
    if broken.needs_jobs:
        site.run("resume", CONFIG)
    shown_s = wait(lambda: (found := find_problem(site, broken)) and broken.cause in found.because)
    health = site.run("health")
    dashboard = site.run("tui", "--once", "--screen", "health")
    (site.directory / f"{broken.inject.__name__}.txt").write_text(f"{health}\n{dashboard}")
    for output in (health, dashboard):
        assert all(text in output for text in (WORKER, broken.cause, broken.instruction)), output
    assert "ringrift doctor" not in health, health
    problem = wait_until(lambda: find_problem(site, broken))

    repair()
    for step in problem.fix:
        if step.command and not step.text.startswith("Or "):
            assert not step.host, f"the fix needs a login on {step.host}"
            confirm = ["--yes"] if step.command[0] == "restart" else []
            site.run(*shlex.split(step.shell)[1:], *confirm)
    cleared_s = wait(lambda: find_problem(site, broken) is None)
    if broken.needs_jobs:
        wait(lambda: count_decisions(site))
        assert find_problem(site, broken) is None
        site.run("pause", CONFIG)
        for item in site.read_status(site.voter).work:
            if item.state == "claimed":
                site.run("work", "cancel", str(item.id))
    return (
        f"{problem.kind} after {shown_s:.0f} s, cleared {cleared_s:.0f} s after the fix\n"
        f"  cause  {problem.because}\n  fix    {summarize_fix(problem)}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", default="", help="run the faults whose names match this pattern")
    parser.add_argument("--unshared", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.unshared:  # The drill's mounts then disappear with it.
        command = [sys.executable, "-m", __spec__.name, "--unshared", *sys.argv[1:]]
        os.execvp("unshare", ["unshare", "--map-root-user", "--mount", *command])
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stop the nodes too.
    directory = Path(tempfile.mkdtemp(prefix="rr-faults-"))
    print(f"Logs and screens: {directory}", flush=True)
    with ExitStack() as stack:
        site = WorkerSite(directory, stack)
        site.start()
        for broken in FAULTS:
            if re.search(options.only, broken.inject.__name__):
                print(f"{broken.inject.__name__}: {run_fault(site, broken)}", flush=True)


if __name__ == "__main__":
    main()
