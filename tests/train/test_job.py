"""The job process protocol: output lines, signals and exit status."""

import json
import os
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from ringrift.node.worker.forkserver import SOCKET
from ringrift.train.base.context import JobContext
from ringrift.train.base.gpus import GpuFullError, GpuOutOfMemoryError, GpuUnavailableError
from ringrift.train.base.process import NICENESS
from ringrift.train.data.shards import read_shard
from ringrift.train.games.batch import read_carry
from ringrift.train.games.selfplay import run_selfplay
from ringrift.train.inference import backend
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.job import (
    MAX_FUSED_PARALLEL_GAMES,
    JobLineWriter,
    SpecError,
    _build_failure,
    read_spec,
    run_job,
)
from ringrift.train.runner import launch
from ringrift.wire.job import (
    EvaluationDone,
    EvaluationJob,
    Failed,
    Finished,
    Heartbeat,
    JobLine,
    Progress,
    SelfplayJob,
    ShardWritten,
    TrainingDone,
    TrainingJob,
    Weights,
)
from tests.support.replacing import ObjectPatcher
from tests.support.train.selfplay import make_quick_job

RUN = "0123456789abcdef" * 2
TIMEOUT_S = 600  # kernels may have to be compiled first, on a busy machine


@contextmanager
def start_job(forkserver: Path):
    """Start a job through the fork server, as a node does."""
    process = subprocess.Popen(
        [sys.executable, "-I", "-S", launch.__file__, str(forkserver / SOCKET)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    timer = threading.Timer(TIMEOUT_S, process.kill)
    timer.start()
    try:
        yield process
    finally:
        timer.cancel()
        process.kill()
        process.wait()
        for pipe in (process.stdin, process.stdout, process.stderr):
            pipe.close()


def send_spec(process, spec: bytes) -> None:
    process.stdin.write(spec + b"\n")
    process.stdin.flush()


def run(forkserver: Path, spec) -> tuple[int, list[JobLine], str]:
    """Run a job with stdin held open, and return its exit status, lines and stderr."""
    data = spec if isinstance(spec, bytes) else msgspec.json.encode(spec)
    with start_job(forkserver) as process:
        send_spec(process, data)
        lines = [msgspec.json.decode(line, type=JobLine) for line in process.stdout]
        return process.wait(), lines, process.stderr.read().decode()


def decode_spec(spec: bytes):
    reader, writer = os.pipe()
    os.write(writer, spec)
    os.close(writer)
    try:
        return read_spec(reader)
    finally:
        os.close(reader)


GOOD = json.loads(msgspec.json.encode(make_quick_job(Path("/tmp/x"))))


@pytest.mark.parametrize(
    ("change", "names"),
    [
        ({"games": 0}, "games: expected `int` >= 1"),
        ({"config": "hex9_2p"}, "config: "),
        ({"run_id": "x"}, "run_id: "),
        ({"gamez": 3}, "unknown field `gamez`"),
        ({"kind": "selfpaly"}, "kind: invalid value 'selfpaly'"),
        ({"weights": {"sha256": "0" * 64}}, "weights: object missing required field `path`"),
        ({"full_fraction": "half"}, "full_fraction: expected `float`, got `str`"),
    ],
)
def test_invalid_spec_error_names_the_field(change, names):
    with pytest.raises(SpecError) as caught:
        decode_spec(json.dumps(GOOD | change).encode() + b"\n")
    message = str(caught.value)
    assert message.startswith("Invalid job spec: ")
    assert names in message
    assert message.endswith(".")
    assert "\n" not in message


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"\n",
        b"{",
        b"[]\n",
        b"\xff\xfe\n",
        b'{"kind":"selfplay","config":"\xff"}\n',
        b'{"x":' + b"[" * 100_000,
        b"x" * (1 << 21),
    ],
    ids=["empty", "blank", "truncated", "list", "binary", "invalid utf-8", "deep", "huge"],
)
def test_malformed_spec_is_rejected(text, tmp_path):
    file = tmp_path / "spec"
    file.write_bytes(text)
    descriptor = os.open(file, os.O_RDONLY)
    try:
        with pytest.raises(SpecError):
            read_spec(descriptor)
    finally:
        os.close(descriptor)


def test_input_after_spec_is_ignored():
    assert decode_spec(json.dumps(GOOD).encode() + b"\nmore").games == 3


def test_training_spec_may_list_thousands_of_shards(tmp_path: Path):
    shards = tuple(
        Weights(f"{n:064x}", f"/runs/hex8_2p/shards/{n:064x}.shard") for n in range(9_000)
    )
    job = TrainingJob("hex8_2p", "ab" * 16, "/runs/hex8_2p/models", shards, new_rows=10)
    file = tmp_path / "spec"
    file.write_bytes(msgspec.json.encode(job) + b"\n")
    with file.open("rb") as spec:
        assert read_spec(spec.fileno()) == job


def test_concurrent_lines_are_not_interleaved():
    reader, writer = os.pipe()
    lines = JobLineWriter(writer, clock=lambda: 0.0, unheard=pytest.fail)
    line = Progress(1, 2, "games", None, {f"figure {i}": float(i) for i in range(50)})
    threads = [
        threading.Thread(target=lambda: [lines.send(line) for _ in range(20)]) for _ in range(4)
    ]
    for thread in threads:
        thread.start()
    with os.fdopen(reader) as pipe:
        got = [msgspec.json.decode(pipe.readline(), type=JobLine) for _ in range(80)]
    for thread in threads:
        thread.join()
    os.close(writer)
    assert got == [line] * 80


def test_broken_pipe_triggers_callback():
    reader, writer = os.pipe()
    os.close(reader)
    calls = []
    lines = JobLineWriter(writer, clock=lambda: 0.0, unheard=lambda: calls.append(True))
    lines.send(Heartbeat())
    os.close(writer)
    assert calls == [True]


@pytest.mark.extended
def test_invalid_spec_exits_with_status_2(forkserver, tmp_path):
    status, lines, stderr = run(forkserver, json.dumps(GOOD | {"games": -1}).encode())
    assert status == 2
    assert [type(line) for line in lines] == [Failed]
    assert "games" in lines[0].reason
    assert stderr == ""


@pytest.mark.extended
def test_failure_reports_reason_and_logs_traceback(forkserver, tmp_path):
    weights = tmp_path / "w.safetensors"
    weights.write_bytes(b"no weights at all")
    status, lines, stderr = run(
        forkserver, make_quick_job(tmp_path / "out", weights=Weights("0" * 64, str(weights)))
    )
    assert status == 1
    assert isinstance(lines[-1], Failed)
    assert "w.safetensors" in lines[-1].reason
    assert "Traceback" not in lines[-1].reason
    assert "Traceback" in stderr
    assert not (tmp_path / "out").exists()


@pytest.fixture(scope="module")
def completed_jobs(forkserver, tmp_path_factory):
    """Run a self-play job, then a training job on its games."""
    out = tmp_path_factory.mktemp("loop")
    played = run(
        forkserver,
        make_quick_job(out, games=6, games_per_shard=4, parallel_games=4, full_fraction=1.0),
    )
    shards = [line for line in played[1] if isinstance(line, ShardWritten)]
    trained = run(
        forkserver,
        TrainingJob(
            config="hex8_2p",
            run_id=RUN,
            out_dir=str(out),
            shards=tuple(Weights(s.sha256, s.path) for s in shards),
            new_rows=sum(s.full_rows for s in shards),
            batch_size=64,
        ),
    )
    return out, played, shards, trained


@pytest.mark.extended
def test_selfplay_job_completes(completed_jobs):
    _, (status, lines, _), shards, _ = completed_jobs
    assert status == 0
    assert sorted((s.first_game, s.games) for s in shards) == [(0, 4), (4, 2)]
    end = lines[-1]
    assert isinstance(end, Finished)
    assert not end.partial
    assert end.result.games == 6
    assert all(Path(s.path).stat().st_size == s.bytes for s in shards)


def candidate(completed_jobs) -> Weights:
    _, _, _, (status, lines, stderr) = completed_jobs
    assert status == 0, stderr
    assert isinstance(lines[-1], Finished)
    done = lines[-1].result
    assert isinstance(done, TrainingDone)
    return Weights(done.sha256, done.path)


@pytest.mark.extended
@pytest.mark.parametrize("opponent", ["random-1", "itself"])
def test_trained_model_can_be_evaluated(forkserver, completed_jobs, opponent):
    weights = candidate(completed_jobs)
    status, lines, stderr = run(
        forkserver,
        EvaluationJob(
            config="hex8_2p",
            run_id=RUN,
            candidate=weights,
            opponent=weights if opponent == "itself" else opponent,
            simulations=2,
        ),
    )
    assert status == 0, stderr
    done = lines[-1].result
    assert isinstance(done, EvaluationDone)
    assert len(done.blocks) == done.distinct_openings == 20
    assert done.rotations == 2
    assert done.opponent == (weights.sha256 if opponent == "itself" else "random-1")


@pytest.mark.extended
@pytest.mark.parametrize("how", ["SIGTERM", "end of stdin"])
def test_stopped_job_saves_its_games(forkserver, how, tmp_path):
    carry = tmp_path / "unfinished"
    spec = make_quick_job(tmp_path, games=10_000, games_per_shard=10_000, carry=str(carry))
    with start_job(forkserver) as process:
        send_spec(process, msgspec.json.encode(spec))
        lines = []
        for text in process.stdout:
            lines.append(msgspec.json.decode(text, type=JobLine))
            if isinstance(lines[-1], Progress) and lines[-1].done:
                if how == "SIGTERM":
                    process.send_signal(signal.SIGTERM)
                else:
                    process.stdin.close()
                break
        lines.extend(msgspec.json.decode(text, type=JobLine) for text in process.stdout)
        assert process.wait() == 0
    shards = [line for line in lines if isinstance(line, ShardWritten)]
    end = lines[-1]
    assert isinstance(end, Finished)
    assert end.partial
    assert end.result.games == sum(s.games for s in shards) > 0
    assert end.result.carried == len(read_carry(carry, "hex8_2p")) > 0


@pytest.mark.extended
def test_games_are_saved_when_parent_dies(forkserver, tmp_path):
    with start_job(forkserver) as process:
        send_spec(
            process,
            msgspec.json.encode(make_quick_job(tmp_path, games=10_000, games_per_shard=10_000)),
        )
        for text in process.stdout:
            line = msgspec.json.decode(text, type=JobLine)
            if isinstance(line, Progress) and line.done:
                break
        process.stdout.close()
        process.stdin.close()
        assert process.wait() == 0
    games = [len(read_shard(path)[1]) for path in tmp_path.glob("*.shard")]
    assert sum(games) > 0


@pytest.mark.parametrize(("is_fused", "expected"), [(True, MAX_FUSED_PARALLEL_GAMES), (False, 64)])
def test_fused_inference_limits_parallel_games(
    instead: ObjectPatcher, tmp_path: Path, is_fused: bool, expected: int
) -> None:
    played: list[SelfplayJob] = []
    assert backend  # must be imported before its references can be patched
    instead(load_evaluator, lambda *_, **__: SimpleNamespace(is_fused=is_fused))
    instead(run_selfplay, lambda spec, *_: played.append(spec))
    job = SelfplayJob(
        config="hex8_2p", run_id="ab" * 16, games=1, out_dir=str(tmp_path), parallel_games=64
    )
    run_job(job, JobContext(lambda: 0.0, lambda _: None, lambda: False))
    assert [spec.parallel_games for spec in played] == [expected]


TWO_SIGNALS = """
import signal, sys
from ringrift.train import job

def again(*_):
    signal.raise_signal(signal.SIGTERM)
    return again

def do(spec, context):
    sys.settrace(again)  # at every line of the handler
    signal.raise_signal(signal.SIGTERM)
    sys.settrace(None)
    return job.Finished(result=None, partial=context.stopping())

job._dispatch, job._watch_parent = do, lambda *_: None
job.main()
"""


def test_nested_signal_does_not_deadlock(tmp_path: Path) -> None:
    spec = SelfplayJob(config="hex8_2p", run_id=RUN, games=1, out_dir=str(tmp_path))
    output = subprocess.check_output(
        [sys.executable, "-c", TWO_SIGNALS], input=msgspec.json.encode(spec), timeout=TIMEOUT_S
    )
    assert b'"partial":true' in output


@pytest.mark.parametrize(
    ("error", "code", "gpu"),
    [
        (GpuUnavailableError("GPU-a"), "gpu_unavailable", "GPU-a"),
        (GpuOutOfMemoryError(16), "gpu_out_of_memory", None),
        (GpuFullError("no room"), "gpu_full", None),
        (RuntimeError("CUDA error: out of memory"), "gpu_full", None),
        (RuntimeError("DefaultCPUAllocator: can't allocate memory"), "other", None),
        (ValueError(str(GpuOutOfMemoryError(16))), "other", None),
    ],
)
def test_failure_code_depends_on_exception_type(tmp_path: Path, error, code, gpu) -> None:
    failure = _build_failure(make_quick_job(tmp_path), error)
    assert (failure.code, failure.gpu) == (code, gpu)


@pytest.mark.extended
@pytest.mark.parametrize(("stage", "niceness"), [("rules", NICENESS), ("variants", 0)])
def test_only_the_full_check_takes_priority_over_jobs(stage, niceness, tmp_path):
    command = [sys.executable, "-m", "ringrift.train.job"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, cwd=tmp_path, bufsize=0) as job:
        job.stdin.write(json.dumps({"kind": "check", "stages": [stage]}).encode() + b"\n")
        job.stdout.readline()
        actual = os.getpriority(os.PRIO_PROCESS, job.pid)
        job.kill()
    assert actual == max(niceness, os.nice(0))
