"""Train an experiment's runs, each in a `ringrift learn` process with one core."""

import signal
import subprocess
import time
from collections import deque
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager

from ringrift.base.bounded import KIB
from ringrift.base.errors import UserError
from ringrift.base.format import format_duration, plural
from ringrift.base.processes import PYTHON
from ringrift.ops import Reporter
from ringrift.ops.experiments.design import Design, Run
from ringrift.settings.variables import find_setting_variables

LOG_FILE = "learn.log"
POLL_INTERVAL_S = 0.5
COMMAND = (*PYTHON, "-m", "ringrift", "learn", "--cores", "1")


def compute_remaining_s(design: Design, run: Run) -> float | None:
    """Return the CPU time that a run has left, or None if it is complete."""
    record = run.directory.read()
    if record is None:
        return design.request.cpu_s
    if record.completed == design.limits:
        return None
    return max(0.0, design.request.cpu_s - record.cpu_s)


def train_runs(design: Design, runs: Sequence[Run], reporter: Reporter) -> dict[int, str]:
    """Train the unfinished runs on all cores. Return the reason of each failure, by run number.

    Raises:
        UserError: A signal stopped the runs.
    """
    pending = deque(run for run in runs if compute_remaining_s(design, run) is not None)
    running: list[tuple[Run, subprocess.Popen[bytes]]] = []
    failures: dict[int, str] = {}
    with _record_signals() as signals:
        try:
            while (pending or running) and not signals:
                while pending and len(running) < design.request.cores:
                    run = pending.popleft()
                    running.append((run, _start(design, run)))
                reporter.progress(_describe_progress(design, runs))
                time.sleep(POLL_INTERVAL_S)
                for run, process in [it for it in running if it[1].poll() is not None]:
                    running.remove((run, process))
                    if compute_remaining_s(design, run) is None:
                        reporter.note(f"Trained {run.name}.")
                    elif not signals:
                        failures[run.number] = _explain_failure(run, process.returncode)
                        reporter.warn(f"{run.name} failed: {failures[run.number]}")
        finally:
            for _, process in running:
                process.terminate()
            for _, process in running:
                process.wait()
    if signals:
        raise UserError("Interrupted. Run the same command to resume", exit_code=1)
    return failures


def _start(design: Design, run: Run) -> subprocess.Popen[bytes]:
    minutes = repr(design.request.cpu_s / 60)
    path = run.directory.path
    with (path / LOG_FILE).open("ab") as log:
        return subprocess.Popen(
            (*COMMAND, "--out", str(path), "--cpu-minutes", minutes),
            env=_remove_settings(design.request.env),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )


def _remove_settings(env: Mapping[str, str]) -> dict[str, str]:
    """The run's profile includes the variables, which would otherwise override its variant."""
    settings = find_setting_variables(env)
    return {name: value for name, value in env.items() if name not in settings}


def _describe_progress(design: Design, runs: Sequence[Run]) -> str:
    remaining = [compute_remaining_s(design, run) for run in runs]
    total_s = len(runs) * design.request.cpu_s
    used_s = total_s - sum(filter(None, remaining))
    return (
        f"Training: {remaining.count(None)} of {plural(len(runs), 'run')} finished, "
        f"{format_duration(used_s)} of {format_duration(total_s)} of CPU time"
    )


def _explain_failure(run: Run, code: int) -> str:
    path = run.directory.path / LOG_FILE
    if code <= 0:
        return f"it was stopped from outside. See {path}"
    with path.open("rb") as log:
        log.seek(max(0, path.stat().st_size - 4 * KIB))
        last_line = log.read().decode(errors="replace").strip().rpartition("\n")[2]
    return f"{last_line} See {path}"


@contextmanager
def _record_signals() -> Generator[list[int]]:
    received: list[int] = []
    numbers = (signal.SIGINT, signal.SIGTERM)
    previous = [signal.signal(it, lambda number, _: received.append(number)) for it in numbers]
    try:
        yield received
    finally:
        for number, handler in zip(numbers, previous, strict=True):
            signal.signal(number, handler)
