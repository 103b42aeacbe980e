"""The inference server and its clients, running on the CPU."""

import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.state import Row, tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.base.cuda import is_gpu_usable
from ringrift.train.base.gpus import GpuError, GpuFullError
from ringrift.train.inference import backend
from ringrift.train.inference.evaluator import Evaluator, load_evaluator
from ringrift.train.inference.serving import socket_name
from ringrift.train.inference.serving.batching import BatchingPolicy
from ringrift.train.inference.serving.client import (
    ServerLostError,
    ServerUnavailableError,
    SharedEvaluator,
)
from ringrift.train.inference.serving.memory import Hello, bytes_needed, create_shared_memory
from ringrift.train.inference.serving.server import InferenceServer
from ringrift.train.job import run_job
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.train.search.search import Budget, Decision, Search, SearchEvaluator
from ringrift.wire.job import EvaluationDone, EvaluationJob, JobLine, Weights
from tests.support.replacing import ObjectPatcher
from tests.support.train.search import HashEvaluator, random_game_decisions
from tests.support.train.selfplay import comparable_fields, make_job, read_games, run_selfplay_job

HEX8 = tables_for(Config.parse("hex8_2p"))
QUICK = BatchingPolicy(max_rows=64, max_wait_s=0.001)


class FakeEvaluator:
    """A fake `Evaluator` whose outputs depend on the position but not on the batch."""

    def __init__(self, evaluator: SearchEvaluator) -> None:
        self._evaluator = evaluator

    def start(self, inputs: list[Tensor], wanted: Tensor) -> Callable[[], tuple[Tensor, Tensor]]:
        logits, values = self._evaluator.evaluate(torch.cat(inputs).numpy())
        return lambda: (torch.as_tensor(logits).take(wanted), torch.as_tensor(values))


def load_fake_evaluator(_hello: Hello) -> Evaluator:
    return FakeEvaluator(HashEvaluator(HEX8))  # pyright: ignore[reportReturnType]


@contextmanager
def running_server(
    path: Path,
    load: Callable[[Hello], Evaluator] = load_fake_evaluator,
    pin: Callable[[NDArray[np.float32]], Callable[[], None]] | None = None,
) -> Iterator[None]:
    """Run an inference server in a background thread."""
    parent, ours = os.pipe()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        server = InferenceServer(load, time.monotonic, QUICK, pin)
        thread = threading.Thread(target=server.serve, args=(listener, parent, 60.0))
        thread.start()
        try:
            yield
        finally:
            os.close(ours)
            thread.join()
            os.close(parent)


def hello(seed: int = 0, rows: int = 4, config: str = "hex8_2p") -> Hello:
    return Hello(config, rows, None, seed)


def random_planes(count: int) -> NDArray[np.float32]:
    shape = (count, HEX8.planes, HEX8.height, HEX8.width)
    return (np.random.default_rng(0).random(shape) < 0.3).astype(np.float32)


@pytest.mark.extended
@pytest.mark.parametrize("pipelined", [False, True])
def test_server_games_match_in_process_games(tmp_path: Path, pipelined: bool) -> None:
    """Double buffering and sparse logits do not change the games."""
    pinned: list[int] = []

    def pin(planes: NDArray[np.float32]) -> Callable[[], None]:
        pinned.append(len(planes))
        return lambda: pinned.remove(len(planes))

    alone, together = tmp_path / "alone", tmp_path / "together"
    alone.mkdir()
    together.mkdir()
    expected = {
        game.opened: comparable_fields(game)
        for game in read_games(run_selfplay_job(make_job(alone, games=2))[1])
    }
    with running_server(tmp_path / "socket", pin=pin if pipelined else None):
        evaluator = SharedEvaluator(tmp_path / "socket", hello(rows=2))
        games = read_games(run_selfplay_job(make_job(together, games=2), evaluator=evaluator)[1])
        assert pinned == [2, 2] * pipelined
        evaluator.close()
        while pinned:
            time.sleep(0.01)
    assert {game.opened: comparable_fields(game) for game in games} == expected


@pytest.mark.extended
def test_clients_can_use_different_models_concurrently(
    tmp_path: Path,
) -> None:
    def load(hello: Hello) -> Evaluator:
        return Evaluator(initial_network(Config.parse(hello.config), hello.seed), "float32", "cpu")

    planes = random_planes(5)
    expected = {seed: load(hello(seed)).evaluate(planes) for seed in (1, 2)}
    with running_server(tmp_path / "socket", load), ExitStack() as stack:

        def client(seed: int) -> SharedEvaluator:
            connection = SharedEvaluator(tmp_path / "socket", hello(seed))
            stack.callback(connection.close)
            return connection

        old = [client(1), client(1)]
        buffer, wanted = old[0].desks[0], 4 * HEX8.actions
        assert buffer.wanted is not None
        buffer.planes[:4], buffer.wanted[:wanted] = planes[:4], np.arange(wanted)
        old[0].ask(0, 4, wanted)
        new = client(2)
        np.testing.assert_allclose(old[0].answer(0)[0], expected[1][0][:4], atol=1e-4)
        for seed, each in ((1, old[0]), (2, new), (1, old[1])):
            for one, other in zip(each.evaluate(planes), expected[seed], strict=True):
                np.testing.assert_allclose(one, other, atol=1e-4)


@pytest.mark.extended
def test_games_resume_with_new_model_on_same_server(tmp_path: Path) -> None:
    old, new = "a" * 64, "b" * 64
    with running_server(tmp_path / "socket"):
        for seed, (sha256, steps) in enumerate(((old, 30), (new, float("inf")))):
            evaluator = SharedEvaluator(tmp_path / "socket", hello(seed))
            spec = make_job(
                tmp_path, games=1, carry=str(tmp_path / "carry"), weights=Weights(sha256, "unread")
            )
            finished, lines = run_selfplay_job(spec, steps, evaluator)
            evaluator.close()
    assert not finished.partial
    [game] = read_games(lines)
    assert game.models == (old, new)


def test_invalid_request_disconnects_only_its_client(tmp_path: Path) -> None:
    with running_server(tmp_path / "socket"):
        bad, good = (SharedEvaluator(tmp_path / "socket", hello()) for _ in range(2))
        wanted = bad.desks[1].wanted
        assert wanted is not None
        wanted[0] = HEX8.actions
        bad.ask(1, 1, 1)
        with pytest.raises(ServerLostError, match="server exited"):
            bad.answer(1)
        assert len(good.evaluate(random_planes(9))[0]) == 9
        for each in (bad, good):
            each.close()


def test_failed_handshake_reports_reason(tmp_path: Path) -> None:
    def fail(_hello: Hello) -> Evaluator:
        raise torch.OutOfMemoryError("model does not fit")

    with pytest.raises(ServerUnavailableError, match="Cannot reach"):
        SharedEvaluator(tmp_path / "socket", hello())
    with running_server(tmp_path / "socket", fail):
        with pytest.raises(ServerUnavailableError, match="model does not fit"):
            SharedEvaluator(tmp_path / "socket", hello())
        small = create_shared_memory(bytes_needed(HEX8, 4) - 1)
        with socket.socket(socket.AF_UNIX) as link:
            link.connect(str(tmp_path / "socket"))
            socket.send_fds(link, [msgspec.json.encode(hello())], [small])
            assert b"too small" in link.recv(1000)
        os.close(small)


def test_abandoned_search_results_are_discarded(tmp_path: Path) -> None:
    _, states = random_game_decisions("hex8_2p", 5)
    budget = Budget(8, 4)

    def run_search(search: Search, state: Row) -> Decision:
        search.begin(0, state, budget, None)
        while 0 not in search.step():
            pass
        return search.result(0)

    with running_server(tmp_path / "socket"):
        evaluator = SharedEvaluator(tmp_path / "socket", hello())
        search = Search(HEX8, evaluator, slots=2, simulations=8)
        for slot in range(2):
            search.begin(slot, states[10], budget, None)
        search.step()
        one = run_search(search, states[20])
        evaluator.close()
    other = run_search(Search(HEX8, HashEvaluator(HEX8), slots=1, simulations=8), states[20])
    np.testing.assert_array_equal(one.visits, other.visits)
    np.testing.assert_array_equal(one.policy, other.policy)


def test_search_slots_must_fit_shared_memory(tmp_path: Path) -> None:
    with running_server(tmp_path / "socket"):
        evaluator = SharedEvaluator(tmp_path / "socket", hello(rows=2))
        with pytest.raises(ValueError, match="slots"):
            Search(HEX8, evaluator, slots=5, simulations=2)
        evaluator.close()


@pytest.mark.extended
def test_gpu_selfplay_uses_server_or_falls_back(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    instead: ObjectPatcher,
) -> None:
    lines: list[JobLine] = []
    context = JobContext(lambda: 0.0, lines.append, lambda: False)
    job_dir = tmp_path / "1-1"
    job_dir.mkdir()
    monkeypatch.chdir(job_dir)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "3")
    network = initial_network(Config.parse("hex8_2p"), 1, blocks=1, channels=16)
    info = WeightsInfo(config="hex8_2p", architecture=network.architecture, parent=None, run_id="")
    saved = save_weights(tmp_path, network, info)
    spec = make_job(job_dir, games=1, weights=Weights(saved.sha256, str(saved.path)))
    with running_server(tmp_path / socket_name("3")):
        run_job(spec, context)
    [actual] = read_games(lines)
    [expected] = read_games(run_selfplay_job(spec)[1])
    assert comparable_fields(actual) == comparable_fields(expected)
    assert capsys.readouterr().err == ""
    (tmp_path / socket_name("3")).unlink()
    with pytest.raises(GpuError, match="PyTorch cannot use CUDA on GPU 3"):
        run_job(spec, context)
    instead(is_gpu_usable, lambda: True)
    lines.clear()
    run_job(spec, context)
    assert "in-process inference: Cannot reach" in capsys.readouterr().err
    assert len(read_games(lines)) == 1


@pytest.mark.extended
def test_gpu_evaluation_uses_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    job_dir, loaded = tmp_path / "1-1", list[str]()
    job_dir.mkdir()
    monkeypatch.chdir(job_dir)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "3")

    def load(hello: Hello) -> Evaluator:
        assert hello.weights is not None
        loaded.append(hello.weights.sha256)
        return load_fake_evaluator(hello)

    first, second = Weights("1" * 64, "first"), Weights("2" * 64, "second")
    match = EvaluationJob("hex8_2p", "0" * 32, first, second, openings=2, simulations=4)
    lines: list[JobLine] = []
    with running_server(tmp_path / socket_name("3"), load):
        finished = run_job(match, JobContext(lambda: 0.0, lines.append, lambda: False))
    assert isinstance(finished.result, EvaluationDone) and finished.result.distinct_openings == 2
    assert set(loaded) == {first.sha256, second.sha256}


def start_server(path: Path) -> subprocess.Popen[bytes]:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        return subprocess.Popen(
            [
                sys.executable,
                "-m",
                "ringrift.train.inference.serving",
                "cpu",
                str(listener.fileno()),
            ],
            stdin=subprocess.PIPE,
            pass_fds=[listener.fileno()],
        )


@pytest.mark.extended
def test_server_and_clients_handle_each_others_exit(tmp_path: Path) -> None:
    """Two servers have two clients each. One is killed, and the other's stdin is closed."""
    paths = [tmp_path / name for name in ("first", "second")]
    processes = [start_server(path) for path in paths]
    planes = random_planes(5)
    expected = load_evaluator(Config.parse("hex8_2p"), None, seed=3, device="cpu").evaluate(planes)
    clients = [[SharedEvaluator(path, hello(3)) for _ in range(2)] for path in paths]
    for client in clients[0] + clients[1]:
        for one, other in zip(client.evaluate(planes), expected, strict=True):
            np.testing.assert_allclose(one, other, atol=0.1)

    class ServerKiller:
        """An evaluator that kills its server after 40 responses."""

        def __init__(self, evaluator: SharedEvaluator) -> None:
            self.desks, self.ask, self.left = evaluator.desks, evaluator.ask, 40
            self.evaluate = evaluator.evaluate
            self._evaluator = evaluator

        def answer(self, group: int) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
            self.left -= 1
            if self.left == 0:
                processes[0].kill()
                processes[0].wait()
            return self._evaluator.answer(group)

    out = tmp_path / "games"
    out.mkdir()
    spec = make_job(out, games=10_000, carry=str(tmp_path / "carry"), ongoing=True)
    with pytest.raises(ServerLostError, match="server exited"):
        run_selfplay_job(spec, evaluator=ServerKiller(clients[0][0]))
    assert (tmp_path / "carry").exists()
    clients[1][0].close()
    clients[1][1].evaluate(planes)  # the other client is unaffected
    for process in processes:
        assert process.stdin is not None
        process.stdin.close()
    assert processes[1].wait(60.0) == 0
    for client in clients[0] + clients[1]:
        client.close()


def test_server_outlasts_a_full_gpu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    errors = [torch.OutOfMemoryError("CUDA out of memory")] * 3
    start = FakeEvaluator.start

    def start_if_free(*arguments):
        if errors:
            raise errors.pop()
        return start(*arguments)

    monkeypatch.setattr(FakeEvaluator, "start", start_if_free)
    module = InferenceServer.__module__
    monkeypatch.setattr(f"{module}.FULL_GPU_RETRY_S", 0)
    path = tmp_path / "socket"
    planes = random_planes(2)
    with running_server(path), closing(SharedEvaluator(path, hello())) as client:
        with monkeypatch.context() as patch:
            patch.setattr(f"{module}.FULL_GPU_TIMEOUT_S", 0)
            with pytest.raises(GpuFullError):
                client.evaluate(planes)
        assert np.array_equal(client.evaluate(planes)[0], HashEvaluator(HEX8).evaluate(planes)[0])


def test_job_does_not_load_a_model_on_a_full_gpu(tmp_path: Path, monkeypatch) -> None:
    def fail(_hello: Hello) -> Evaluator:
        raise torch.OutOfMemoryError("CUDA out of memory")

    (tmp_path / "job").mkdir()
    monkeypatch.chdir(tmp_path / "job")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0")
    for name in ("benefits_from_gpu", "has_lookahead"):
        monkeypatch.setattr(backend, name, lambda _: True)
    with (
        running_server(Path("..", socket_name("0")), fail),
        backend.open_inference_backend("hex8_2p") as load,
        pytest.raises(GpuFullError),
    ):
        load(Weights("0" * 64, "model"), 0, 4)
