"""The child process as its parent sees it: lines, signals, exit status."""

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
from replacing import ObjectPatcher

from ringrift.node.worker.forkserver import SOCKET
from ringrift.train.base.context import JobContext
from ringrift.train.data.shards import read_shard
from ringrift.train.games.batch import read_carry
from ringrift.train.games.selfplay import run_selfplay
from ringrift.train.inference import backend
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.job import (
    MAX_FUSED_PARALLEL_GAMES,
    JobLineWriter,
    SpecError,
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

RUN = "0123456789abcdef" * 2
PATIENCE_S = 600  # kernels may have to be compiled first, on a busy machine


def selfplay(out: Path, **fields) -> SelfplayJob:
    defaults = {
        "config": "hex8_2p",
        "run_id": RUN,
        "games": 3,
        "out_dir": str(out),
        "parallel_games": 3,
        "full_simulations": 4,
        "full_considered": 2,
        "cheap_simulations": 2,
        "cheap_considered": 2,
    }
    return SelfplayJob(**(defaults | fields))


@contextmanager
def child(template: Path):
    """A job as a node starts it: a copy of the template, which begins at once."""
    process = subprocess.Popen(
        [sys.executable, "-I", "-S", launch.__file__, str(template / SOCKET)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    timer = threading.Timer(PATIENCE_S, process.kill)
    timer.start()
    try:
        yield process
    finally:
        timer.cancel()
        process.kill()
        process.wait()
        for pipe in (process.stdin, process.stdout, process.stderr):
            pipe.close()


def ask(process, spec: bytes) -> None:
    process.stdin.write(spec + b"\n")
    process.stdin.flush()


def run(template: Path, spec) -> tuple[int, list[JobLine], str]:
    """Exit status, lines and stderr of a job whose parent stays."""
    data = spec if isinstance(spec, bytes) else msgspec.json.encode(spec)
    with child(template) as process:
        ask(process, data)
        lines = [msgspec.json.decode(line, type=JobLine) for line in process.stdout]
        return process.wait(), lines, process.stderr.read().decode()


def decoded(spec: bytes):
    reader, writer = os.pipe()
    os.write(writer, spec)
    os.close(writer)
    try:
        return read_spec(reader)
    finally:
        os.close(reader)


GOOD = json.loads(msgspec.json.encode(selfplay(Path("/tmp/x"))))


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
def test_a_bad_field_is_named_in_one_sentence(change, names):
    with pytest.raises(SpecError) as caught:
        decoded(json.dumps(GOOD | change).encode() + b"\n")
    sentence = str(caught.value)
    assert sentence.startswith("job spec: ")
    assert names in sentence
    assert sentence.endswith(".")
    assert "\n" not in sentence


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
    ids=["nothing", "blank", "cut", "list", "no text", "no text in it", "deep", "endless"],
)
def test_garbage_is_refused(text, tmp_path):
    file = tmp_path / "spec"
    file.write_bytes(text)
    descriptor = os.open(file, os.O_RDONLY)
    try:
        with pytest.raises(SpecError):
            read_spec(descriptor)
    finally:
        os.close(descriptor)


def test_a_spec_may_be_followed_by_more():
    assert decoded(json.dumps(GOOD).encode() + b"\nmore").games == 3


def test_a_fit_may_have_very_many_shards(tmp_path: Path):
    shards = tuple(
        Weights(f"{n:064x}", f"/runs/hex8_2p/shards/{n:064x}.shard") for n in range(9_000)
    )
    asked = TrainingJob("hex8_2p", "ab" * 16, "/runs/hex8_2p/models", shards, new_rows=10)
    file = tmp_path / "spec"
    file.write_bytes(msgspec.json.encode(asked) + b"\n")
    with file.open("rb") as spec:
        assert read_spec(spec.fileno()) == asked


def test_lines_of_many_threads_stay_whole():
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


def test_lines_that_nobody_reads_ask_to_stop():
    reader, writer = os.pipe()
    os.close(reader)
    asked = []
    lines = JobLineWriter(writer, clock=lambda: 0.0, unheard=lambda: asked.append(True))
    lines.send(Heartbeat())
    os.close(writer)
    assert asked == [True]


def test_a_bad_spec_ends_with_status_2_and_touches_nothing(template, tmp_path):
    status, lines, stderr = run(template, json.dumps(GOOD | {"games": -1}).encode())
    assert status == 2
    assert [type(line) for line in lines] == [Failed]
    assert "games" in lines[0].reason
    assert stderr == ""


def test_a_failure_is_one_sentence_with_the_traceback_on_stderr(template, tmp_path):
    weights = tmp_path / "w.safetensors"
    weights.write_bytes(b"no weights at all")
    status, lines, stderr = run(
        template, selfplay(tmp_path / "out", weights=Weights("0" * 64, str(weights)))
    )
    assert status == 1
    assert isinstance(lines[-1], Failed)
    assert "w.safetensors" in lines[-1].reason
    assert "Traceback" not in lines[-1].reason
    assert "Traceback" in stderr
    assert not (tmp_path / "out").exists()


@pytest.fixture(scope="module")
def learned(template, tmp_path_factory):
    """Selfplay, training and both kinds of evaluation, each as a child of its own."""
    out = tmp_path_factory.mktemp("loop")
    played = run(
        template, selfplay(out, games=6, games_per_shard=4, parallel_games=4, full_fraction=1.0)
    )
    shards = [line for line in played[1] if isinstance(line, ShardWritten)]
    trained = run(
        template,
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


def test_selfplay_runs_to_its_end(learned):
    _, (status, lines, _), shards, _ = learned
    assert status == 0
    assert sorted((s.first_game, s.games) for s in shards) == [(0, 4), (4, 2)]
    end = lines[-1]
    assert isinstance(end, Finished)
    assert not end.partial
    assert end.result.games == 6
    assert all(Path(s.path).stat().st_size == s.bytes for s in shards)


def candidate(learned) -> Weights:
    _, _, _, (status, lines, stderr) = learned
    assert status == 0, stderr
    assert isinstance(lines[-1], Finished)
    done = lines[-1].result
    assert isinstance(done, TrainingDone)
    return Weights(done.sha256, done.path)


@pytest.mark.parametrize("opponent", ["random-1", "itself"])
def test_training_makes_weights_that_can_be_evaluated(template, learned, opponent):
    weights = candidate(learned)
    status, lines, stderr = run(
        template,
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


@pytest.mark.parametrize("how", ["SIGTERM", "end of stdin"])
def test_asked_to_stop_it_hands_in_what_it_has(template, how, tmp_path):
    carry = tmp_path / "unfinished"
    spec = selfplay(tmp_path, games=10_000, games_per_shard=10_000, carry=str(carry))
    with child(template) as process:
        ask(process, msgspec.json.encode(spec))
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


def test_games_reach_the_disk_when_the_parent_dies(template, tmp_path):
    with child(template) as process:
        ask(process, msgspec.json.encode(selfplay(tmp_path, games=10_000, games_per_shard=10_000)))
        for text in process.stdout:
            line = msgspec.json.decode(text, type=JobLine)
            if isinstance(line, Progress) and line.done:
                break
        process.stdout.close()
        process.stdin.close()
        assert process.wait() == 0
    games = [len(read_shard(path)[1]) for path in tmp_path.glob("*.shard")]
    assert sum(games) > 0


@pytest.mark.parametrize(("one_by_one", "at_once"), [(True, MAX_FUSED_PARALLEL_GAMES), (False, 64)])
def test_no_more_games_are_played_at_once_than_that_speeds_up(
    instead: ObjectPatcher, tmp_path: Path, one_by_one: bool, at_once: int
) -> None:
    played: list[SelfplayJob] = []
    assert backend  # imported by now: what uses a thing is known when it is replaced
    instead(load_evaluator, lambda *_, **__: SimpleNamespace(one_by_one=one_by_one))
    instead(run_selfplay, lambda spec, *_: played.append(spec))
    job = SelfplayJob(
        config="hex8_2p", run_id="ab" * 16, games=1, out_dir=str(tmp_path), parallel_games=64
    )
    run_job(job, JobContext(lambda: 0.0, lambda _: None, lambda: False))
    assert [spec.parallel_games for spec in played] == [at_once]


TWO_SIGNALS = """
import signal, sys
from ringrift.train import job

def again(*_):
    signal.raise_signal(signal.SIGTERM)
    return again

def do(spec, world):
    sys.settrace(again)  # at every line of the handler
    signal.raise_signal(signal.SIGTERM)
    sys.settrace(None)
    return job.Finished(result=None, partial=world.stopping())

job._do, job._watch_parent = do, lambda *_: None
job.main()
"""


def test_a_signal_within_the_handler_of_another_does_not_hang_a_job(tmp_path: Path) -> None:
    spec = SelfplayJob(config="hex8_2p", run_id=RUN, games=1, out_dir=str(tmp_path))
    said = subprocess.check_output(
        [sys.executable, "-c", TWO_SIGNALS], input=msgspec.json.encode(spec), timeout=PATIENCE_S
    )
    assert b'"partial":true' in said
