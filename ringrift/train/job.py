"""Entry point of a job process: `python -m ringrift.train.job`.

The process reads one `JobSpec` from stdin and writes `JobLine`s to stdout, both as JSON lines. It
logs to stderr. On SIGTERM, or when stdin closes because the parent exited, it saves its results and
stops. The exit status is 0 after `Finished`, 1 after `Failed` and 2 for an invalid spec.

NumPy, PyTorch and numba read their thread counts from the environment on import, so they are
imported only after the spec has been read.
"""

import faulthandler
import gc
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from ringrift.engine.board_sizes import is_large_board
from ringrift.train.base.context import JobContext, StopFlag, derive_seed
from ringrift.train.base.gpus import (
    VISIBLE_DEVICES_VARIABLE,
    GpuOutOfMemoryError,
    GpuUnavailableError,
    assigned_gpus,
    is_gpu_full,
)
from ringrift.train.base.process import NICENESS, limit_cpu_usage, retain_freed_memory
from ringrift.train.training.multi_gpu import (
    is_group_member,
    open_process_group,
    train_on_gpus,
)
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import (
    MIN_SERVER_PARALLEL_GAMES,
    SERVED_SEED_PREFIX,
    CheckJob,
    EvaluationJob,
    Failed,
    Finished,
    GpuFallback,
    Heartbeat,
    JobLine,
    JobSpec,
    SelfplayJob,
    TrainingJob,
    TransferJob,
    Weights,
)

if TYPE_CHECKING:
    from ringrift.train.inference.evaluator import Evaluator
    from ringrift.train.inference.serving.client import SharedEvaluator

HEARTBEAT_INTERVAL_S = 2.0
MAX_FUSED_PARALLEL_GAMES = 16
"""Maximum concurrent games with the fused CPU kernels. Larger batches would only add latency."""
MAX_FUSED_LARGE_BOARD_GAMES = 4
"""The same limit for large boards, where each game takes long and one position fills the cache."""

# A training spec lists every shard in its window, at about 200 bytes each.
_MAX_SPEC_BYTES = 64 << 20
_MAX_REQUEST_BYTES = 16 << 10


class SpecError(ValueError):
    """The job spec is invalid. The message names the field."""


class JobLineWriter:
    """Thread-safe writer that sends job messages as JSON lines to a file descriptor.

    If the pipe is broken, the line is dropped and the `unheard` callback runs. An orphaned job can
    therefore still save its games.
    """

    def __init__(self, fd: int, clock: Callable[[], float], unheard: Callable[[], None]) -> None:
        self._fd = fd
        self._clock = clock
        self._on_broken_pipe = unheard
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
                self._on_broken_pipe()

    def seconds_since_last_line(self) -> float:
        return self._clock() - self._last


def read_spec(fd: int) -> JobSpec | CheckJob:
    """Decode the first line from `fd`. Raise SpecError if it is not a valid job spec."""
    line, ended = bytearray(), False
    while not ended:
        chunk = os.read(fd, 65536)
        part, newline, _ = chunk.partition(b"\n")
        line += part
        ended = bool(newline) or not chunk
        if len(line) > _MAX_SPEC_BYTES:
            raise SpecError(f"Invalid job spec: longer than {_MAX_SPEC_BYTES} bytes.")
    if not line.strip():
        raise SpecError("Invalid job spec: no input. Write one JSON line to stdin.")
    try:
        return json_decoder(JobSpec | CheckJob).decode(line)
    except UnicodeDecodeError:
        raise SpecError("Invalid job spec: expected UTF-8 encoded JSON.") from None
    except RecursionError:
        raise SpecError("Invalid job spec: the JSON is nested too deeply.") from None
    except msgspec.DecodeError as error:
        raise SpecError(_format_decode_error(error)) from None


def _format_decode_error(error: msgspec.DecodeError) -> str:
    text, _, path = str(error).partition(" - at `$")
    field = path.rstrip("`").lstrip(".")
    if not text.startswith("JSON"):
        text = text[:1].lower() + text[1:]
    return f"Invalid job spec: {field + ': ' if field else ''}{text.rstrip('.')}."


class _ModelRequests:
    """The latest model that the parent sent on stdin after the job spec."""

    latest: Weights | None = None

    def read(self, fd: int, on_parent_exit: Callable[[], object]) -> None:
        """Read requests until EOF, ignoring any other input."""
        partial = b""
        while data := os.read(fd, 65536):
            *lines, partial = (partial[-_MAX_REQUEST_BYTES:] + data).split(b"\n")
            for line in lines:
                with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
                    self.latest = json_decoder(Weights).decode(line)
        on_parent_exit()


def _kill_self() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def _send_heartbeats(lines: JobLineWriter) -> None:
    while True:
        time.sleep(HEARTBEAT_INTERVAL_S / 2)
        if lines.seconds_since_last_line() >= HEARTBEAT_INTERVAL_S / 2:
            lines.send(Heartbeat())


def _claim_stdout() -> int:
    # Redirect stdout to stderr so that library output cannot corrupt the line protocol.
    sys.stdout.flush()
    fd = os.dup(1)
    os.dup2(2, 1)
    sys.stdout = sys.stderr  # It is line-buffered, so a crash does not lose output.
    return fd


def main() -> int:
    """Run the job read from stdin and return the exit status."""
    faulthandler.enable()  # Print every thread's stack on a segmentation fault or abort.
    stop = StopFlag()
    lines = JobLineWriter(_claim_stdout(), time.monotonic, unheard=stop.set)
    signal.signal(signal.SIGTERM, lambda _signal, _frame: stop.set())
    try:
        spec = read_spec(0)
    except SpecError as error:
        lines.send(Failed(reason=str(error)))
        return 2
    # An operator or an upgrade waits for the full check, so it takes priority over running jobs.
    is_awaited = isinstance(spec, CheckJob) and "variants" in spec.stages
    limit_cpu_usage(spec.threads, 0 if is_awaited else NICENESS)
    retain_freed_memory()
    # A rank cannot stop gracefully, because it would wait for ranks that may have exited.
    on_parent_exit = _kill_self if is_group_member() else stop.set
    requests = _ModelRequests()
    context = JobContext(time.monotonic, lines.send, stop.is_set, lambda: requests.latest)
    threading.Thread(target=requests.read, args=(0, on_parent_exit), daemon=True).start()
    threading.Thread(target=_send_heartbeats, args=(lines,), daemon=True).start()
    try:
        outcome = _check(spec, context) if isinstance(spec, CheckJob) else _dispatch(spec, context)
    except Exception as error:  # noqa: BLE001  # every failure must be reported to the parent
        traceback.print_exc()
        outcome = _build_failure(spec, error)
    lines.send(outcome)
    return int(isinstance(outcome, Failed))


def _check(spec: CheckJob, context: JobContext) -> Finished:
    from ringrift.train.check.stages import run_check
    from ringrift.train.runner.precompile import compile_kernels, list_check_kernels

    compile_kernels(context, time.sleep, list_check_kernels(spec))
    gc.freeze()  # The cases would spend 5% of their time scanning PyTorch's objects.
    return run_check(spec, context, run_job)


def _dispatch(spec: JobSpec, context: JobContext) -> Finished | Failed:
    """Run the job in this process, or in one process per GPU for multi-GPU training."""
    if isinstance(spec, TrainingJob) and len(gpus := assigned_gpus()) > 1:
        return _train_with_fallback(gpus, spec, context)
    from ringrift.train.runner.precompile import compile_kernels, required_kernels, upcoming_kernels

    compile_kernels(context, time.sleep, required_kernels(spec), upcoming_kernels(spec))
    return run_job(spec, context)


def _train_with_fallback(
    gpus: tuple[str, ...], spec: TrainingJob, context: JobContext
) -> Finished | Failed:
    """Train on several GPUs. If that fails, resume on the first GPU alone."""
    outcome = train_on_gpus(gpus, spec, context)
    if (
        isinstance(outcome, Finished)
        or outcome.code in ("gpu_unavailable", "gpu_full")
        or context.stopping()
    ):
        return outcome
    print(f"Retrying on one GPU: {outcome.reason}", file=sys.stderr)
    os.environ[VISIBLE_DEVICES_VARIABLE] = gpus[0]  # This process has not initialized CUDA yet.
    retried = _dispatch(spec, context)
    if isinstance(retried, Finished) and not retried.partial:
        context.emit(GpuFallback("multi_gpu", outcome.reason))
    return retried


def run_job(spec: JobSpec, context: JobContext) -> Finished:
    """Run a job in this process. Raise ValueError if its inputs are invalid."""
    import torch

    from ringrift.train.base.cuda import enable_tf32, limit_training_memory
    from ringrift.train.games.evaluation import run_evaluation
    from ringrift.train.inference.backend import open_inference_backend
    from ringrift.train.training.trainer import TrainingContext, train_model
    from ringrift.train.training.transfer import run_transfer

    torch.set_num_threads(spec.threads)
    enable_tf32()
    if isinstance(spec, SelfplayJob):
        return _run_selfplay(spec, context)
    if isinstance(spec, EvaluationJob):
        # During an upgrade, a panel's audits compare these games with those of a float32 release.
        is_shared = spec.games and not spec.seed.startswith(SERVED_SEED_PREFIX)
        precision = "float32" if is_shared else "auto"
        # A match has few games in progress, so each wait behind self-play delays its verdict.
        with open_inference_backend(
            spec.config, urgent=True, precision=precision
        ) as make_evaluator:
            return run_evaluation(
                spec, context, lambda weights, games: make_evaluator(weights, 0, games)
            )
    if isinstance(spec, TransferJob):
        return Finished(result=run_transfer(spec))
    with open_process_group() as group:
        torch.set_num_threads(max(1, spec.threads // group.size))
        if group.device.type == "cuda":
            limit_training_memory()
        done = train_model(
            spec, TrainingContext(context.emit, context.stopping, clock=context.clock, group=group)
        )
    return Finished(result=done, partial=done is None)


def _run_selfplay(spec: SelfplayJob, context: JobContext) -> Finished:
    from ringrift.train.games.selfplay import run_selfplay
    from ringrift.train.inference.backend import open_inference_backend

    seed = derive_seed(spec.seed or spec.run_id, "network")
    games = max(spec.parallel_games, MIN_SERVER_PARALLEL_GAMES)
    with ExitStack() as connection:

        def load(weights: Weights | None) -> Evaluator | SharedEvaluator:
            connection.close()  # The server can then evict the previous model.
            return connection.enter_context(open_inference_backend(spec.config))(
                weights, seed, games
            )

        evaluator = load(spec.weights)
        return run_selfplay(_tune_parallel_games(spec, evaluator), evaluator, context, load)


def _tune_parallel_games(spec: SelfplayJob, evaluator: Evaluator | SharedEvaluator) -> SelfplayJob:
    """Return the job with `parallel_games` adjusted for the inference backend."""
    from ringrift.train.inference.serving.client import SharedEvaluator

    games = spec.parallel_games
    if isinstance(evaluator, SharedEvaluator):
        games = max(games, MIN_SERVER_PARALLEL_GAMES)
    elif evaluator.is_fused:
        is_large = is_large_board(spec.config)
        games = min(games, MAX_FUSED_LARGE_BOARD_GAMES if is_large else MAX_FUSED_PARALLEL_GAMES)
    return replace(spec, parallel_games=games)


def _build_failure(spec: JobSpec | CheckJob, error: Exception) -> Failed:
    message = " ".join(str(error).split()) or "no error message"
    kind = type(spec).__name__.removesuffix("Job").lower()
    if not isinstance(error, ValueError):  # unexpected errors need their type for context
        message = f"{type(error).__name__}: {message}"
    subject = kind if isinstance(spec, CheckJob) else f"{kind} of {spec.config}"
    reason = f"{subject} failed: {message}"
    if isinstance(error, GpuUnavailableError):
        return Failed(reason, code="gpu_unavailable", gpu=error.gpu)
    if isinstance(error, GpuOutOfMemoryError):
        return Failed(reason, code="gpu_out_of_memory")
    if is_gpu_full(error):
        return Failed(reason, code="gpu_full")
    return Failed(reason)


if __name__ == "__main__":
    status = main()
    # Skip interpreter shutdown: tearing down PyTorch takes most of a second.
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)
