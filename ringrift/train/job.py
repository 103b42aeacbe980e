"""The child process that computes for a node: `python -m ringrift.train.job`.

It reads one `JobSpec` as a JSON line from stdin and writes `JobLine`s as JSON lines to stdout, logs
to stderr. SIGTERM, or the end of stdin (the parent is gone), make it hand in what it has. Exit
status: 0 after `Finished`, 1 after `Failed`, 2 when the spec itself is bad. A fit that has several
graphics cards is done by a process for each (`ringrift.train.training.multi_gpu`).

Nothing that computes is imported before the spec is read, because numpy, torch and numba take their
number of threads from the environment when they are imported.
"""

import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from ringrift.train.base.context import JobContext, StopFlag, derive_seed
from ringrift.train.base.process import give_way, keep_memory
from ringrift.train.training.multi_gpu import (
    assigned_gpus,
    is_group_member,
    open_process_group,
    train_on_gpus,
)
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import (
    EvaluationJob,
    Failed,
    Finished,
    Heartbeat,
    JobLine,
    JobSpec,
    SelfplayJob,
    TrainingJob,
)

if TYPE_CHECKING:
    from ringrift.train.inference.evaluator import Evaluator
    from ringrift.train.inference.serving.client import SharedEvaluator

HEARTBEAT_INTERVAL_S = 2.0
MAX_FUSED_PARALLEL_GAMES = 16
"""Played at once where positions are judged one by one: more would only end later."""
MIN_SERVER_PARALLEL_GAMES = 128
"""Played at once, or more, where a graphics card judges for many processes: by counted operations
it needs batches of 512 and more. No card has been measured."""

# A fit's spec names every shard of its window, each in about 200 bytes.
_MOST_SPEC_BYTES = 64 << 20


class SpecError(ValueError):
    """The job spec is bad; one sentence that names the field."""


class JobLineWriter:
    """Job lines on a file descriptor, whole whichever thread sends them.

    When nobody reads any more `unheard` is called, and further lines go nowhere: a child whose
    parent has died still writes its games to the disk.
    """

    def __init__(self, fd: int, clock: Callable[[], float], unheard: Callable[[], None]) -> None:
        self._fd = fd
        self._clock = clock
        self._unheard = unheard
        self._lock = threading.Lock()
        self._last = clock()

    def send(self, line: JobLine) -> None:
        data = memoryview(msgspec.json.encode(line) + b"\n")
        with self._lock:
            self._last = self._clock()
            try:
                while data:
                    data = data[os.write(self._fd, data) :]
            except BrokenPipeError:
                self._unheard()

    def seconds_since_last_line(self) -> float:
        return self._clock() - self._last


def read_spec(fd: int) -> JobSpec:
    """The first line of `fd`, decoded; raises SpecError when it is no job spec."""
    line, ended = bytearray(), False
    while not ended:
        chunk = os.read(fd, 65536)
        part, newline, _ = chunk.partition(b"\n")
        line += part
        ended = bool(newline) or not chunk
        if len(line) > _MOST_SPEC_BYTES:
            raise SpecError(f"job spec: it is longer than {_MOST_SPEC_BYTES} bytes.")
    if not line.strip():
        raise SpecError("job spec: nothing came; write one JSON line to stdin.")
    try:
        return json_decoder(JobSpec).decode(line)
    except UnicodeDecodeError:
        raise SpecError("job spec: it holds bytes that are no UTF-8; write it as JSON.") from None
    except RecursionError:
        raise SpecError("job spec: it is nested too deeply; no field needs that.") from None
    except msgspec.DecodeError as error:
        raise SpecError(_sentence(error)) from None


def _sentence(error: msgspec.DecodeError) -> str:
    text, _, path = str(error).partition(" - at `$")
    field = path.rstrip("`").lstrip(".")
    if not text.startswith("JSON"):
        text = text[:1].lower() + text[1:]
    return f"job spec: {field + ': ' if field else ''}{text.rstrip('.')}."


def _watch_parent(fd: int, gone: Callable[[], object]) -> None:
    # Whatever the parent still says is ignored; only the end of its pipe means something.
    while os.read(fd, 65536):
        pass
    gone()


def _end_at_once() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def _beat(lines: JobLineWriter) -> None:
    while True:
        time.sleep(HEARTBEAT_INTERVAL_S / 2)
        if lines.seconds_since_last_line() >= HEARTBEAT_INTERVAL_S / 2:
            lines.send(Heartbeat())


def _claim_stdout() -> int:
    # A library that prints must not break the line protocol: its output goes to stderr.
    sys.stdout.flush()
    fd = os.dup(1)
    os.dup2(2, 1)
    return fd


def main() -> int:
    """Run the one job on stdin; returns the exit status."""
    stop = StopFlag()
    lines = JobLineWriter(_claim_stdout(), time.monotonic, unheard=stop.set)
    signal.signal(signal.SIGTERM, lambda _signal, _frame: stop.set())
    try:
        spec = read_spec(0)
    except SpecError as error:
        lines.send(Failed(reason=str(error)))
        return 2
    give_way(spec.threads)
    keep_memory()
    # One of a team would wait for the others, who may be gone too.
    gone = _end_at_once if is_group_member() else stop.set
    threading.Thread(target=_watch_parent, args=(0, gone), daemon=True).start()
    threading.Thread(target=_beat, args=(lines,), daemon=True).start()
    try:
        end = _do(spec, JobContext(time.monotonic, lines.send, stop.is_set))
    except Exception as error:  # noqa: BLE001  # the one place that turns a failure into a line
        traceback.print_exc()
        end = Failed(reason=_reason(spec, error))
    lines.send(end)
    return int(isinstance(end, Failed))


def _do(spec: JobSpec, world: JobContext) -> Finished | Failed:
    """Carry out `spec` here, or a fit that has several cards in a process for each."""
    if isinstance(spec, TrainingJob) and len(cards := assigned_gpus()) > 1:
        return train_on_gpus(cards, spec, world)
    from ringrift.train.runner.precompile import compile_kernels, required_kernels

    compile_kernels(world, time.sleep, required_kernels(spec))
    return run_job(spec, world)


def run_job(spec: JobSpec, world: JobContext) -> Finished:
    """Carry out `spec`; raises ValueError with one sentence when its inputs do not fit."""
    import torch

    from ringrift.train.games.match import run_evaluation
    from ringrift.train.games.selfplay import run_selfplay
    from ringrift.train.inference.backend import open_inference_backend
    from ringrift.train.training.trainer import TrainingContext, train_model

    torch.set_num_threads(spec.threads)
    if isinstance(spec, SelfplayJob):
        with open_inference_backend(spec.config) as judge:
            games = max(spec.parallel_games, MIN_SERVER_PARALLEL_GAMES)
            evaluator = judge(spec.weights, derive_seed(spec.seed or spec.run_id, "network"), games)
            return run_selfplay(_suited(spec, evaluator), evaluator, world)
    if isinstance(spec, EvaluationJob):
        with open_inference_backend(spec.config) as judge:
            return run_evaluation(spec, world, lambda who, games: judge(who, 0, games))
    with open_process_group() as team:
        torch.set_num_threads(max(1, spec.threads // team.size))
        done = train_model(
            spec, TrainingContext(world.emit, world.stopping, clock=world.clock, team=team)
        )
    return Finished(result=done, partial=done is None)


def _suited(spec: SelfplayJob, evaluator: "Evaluator | SharedEvaluator") -> SelfplayJob:
    """The job with as many games at once as suits who judges."""
    from ringrift.train.inference.serving.client import SharedEvaluator

    games = spec.parallel_games
    if isinstance(evaluator, SharedEvaluator):
        games = max(games, MIN_SERVER_PARALLEL_GAMES)
    elif evaluator.is_fused:
        games = min(games, MAX_FUSED_PARALLEL_GAMES)
    return replace(spec, parallel_games=games)


def _reason(spec: JobSpec, error: Exception) -> str:
    said = " ".join(str(error).split()) or "it gave no reason"
    kind = type(spec).__name__.removesuffix("Job").lower()
    if not isinstance(error, ValueError):  # ours are sentences, others need their type to be read
        said = f"{type(error).__name__}: {said}"
    return f"{kind} of {spec.config} failed: {said}"


if __name__ == "__main__":
    status = main()
    # All is written and said; taking torch and its memory down in order takes most of a second.
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)
