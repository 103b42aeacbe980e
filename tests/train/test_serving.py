"""Games that share an evaluator process are played as if each had the network to itself."""

import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from replacing import ObjectPatcher
from search_support import HashEvaluator, random_game_decisions
from selfplay_support import comparable_fields, make_job, read_games, run_selfplay_job
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.state import Row, tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.base.cuda import is_gpu_usable
from ringrift.train.base.gpus import GpuError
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
from ringrift.train.search.search import Budget, Decision, Search, SearchEvaluator
from ringrift.wire.job import EvaluationDone, EvaluationJob, JobLine, Weights

HEX8 = tables_for(Config.parse("hex8_2p"))
QUICK = BatchingPolicy(most_rows=64, patience_s=0.001)


class Hashes:
    """What `Evaluator.start` does, exactly alike for every batch, and with many opinions."""

    def __init__(self, evaluator: SearchEvaluator) -> None:
        self._evaluator = evaluator

    def start(self, given: list[Tensor], wanted: Tensor) -> Callable[[], tuple[Tensor, Tensor]]:
        logits, values = self._evaluator.evaluate(torch.cat(given).numpy())
        return lambda: (torch.as_tensor(logits).take(wanted), torch.as_tensor(values))


def hashes(_hello: Hello) -> Evaluator:
    return Hashes(HashEvaluator(HEX8))  # pyright: ignore[reportReturnType]


@contextmanager
def served(
    path: Path,
    load: Callable[[Hello], Evaluator] = hashes,
    pin: Callable[[NDArray[np.float32]], Callable[[], None]] | None = None,
) -> Iterator[None]:
    """A server in a thread of this process, until the end of the block."""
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


def some_planes(count: int) -> NDArray[np.float32]:
    shape = (count, HEX8.planes, HEX8.height, HEX8.width)
    return (np.random.default_rng(0).random(shape) < 0.3).astype(np.float32)


@pytest.mark.parametrize("ahead", [False, True])
def test_games_are_those_of_an_evaluator_in_the_process(tmp_path: Path, ahead: bool) -> None:
    """Though two groups of them take turns, and only legal choices are asked about."""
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
    with served(tmp_path / "socket", pin=pin if ahead else None):
        evaluator = SharedEvaluator(tmp_path / "socket", hello(rows=2))
        games = read_games(run_selfplay_job(make_job(together, games=2), evaluator=evaluator)[1])
        assert pinned == [2, 2] * ahead
        evaluator.close()
        while pinned:
            time.sleep(0.01)
    assert {game.opened: comparable_fields(game) for game in games} == expected


def test_several_clients_have_their_own_networks_and_a_new_one_disturbs_none(
    tmp_path: Path,
) -> None:
    def load(hello: Hello) -> Evaluator:
        return Evaluator(initial_network(Config.parse(hello.config), hello.seed), "float32", "cpu")

    planes = some_planes(5)
    expected = {seed: load(hello(seed)).evaluate(planes) for seed in (1, 2)}
    with served(tmp_path / "socket", load), ExitStack() as leaving:

        def client(seed: int) -> SharedEvaluator:
            made = SharedEvaluator(tmp_path / "socket", hello(seed))
            leaving.callback(made.close)
            return made

        old = [client(1), client(1)]
        desk, wanted = old[0].desks[0], 4 * HEX8.actions
        assert desk.wanted is not None
        desk.planes[:4], desk.wanted[:wanted] = planes[:4], np.arange(wanted)
        old[0].ask(0, 4, wanted)
        new = client(2)
        np.testing.assert_allclose(old[0].answer(0)[0], expected[1][0][:4], atol=1e-4)
        for seed, each in ((1, old[0]), (2, new), (1, old[1])):
            for one, other in zip(each.evaluate(planes), expected[seed], strict=True):
                np.testing.assert_allclose(one, other, atol=1e-4)


def test_games_go_on_with_a_new_network_in_the_same_process(tmp_path: Path) -> None:
    old, new = "a" * 64, "b" * 64
    with served(tmp_path / "socket"):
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


def test_who_asks_for_what_cannot_be_is_sent_away_alone(tmp_path: Path) -> None:
    with served(tmp_path / "socket"):
        bad, good = (SharedEvaluator(tmp_path / "socket", hello()) for _ in range(2))
        wanted = bad.desks[1].wanted
        assert wanted is not None
        wanted[0] = HEX8.actions
        bad.ask(1, 1, 1)
        with pytest.raises(ServerLostError, match="ended while"):
            bad.answer(1)
        assert len(good.evaluate(some_planes(9))[0]) == 9
        for each in (bad, good):
            each.close()


def test_who_is_not_served_is_told_why(tmp_path: Path) -> None:
    def fail(_hello: Hello) -> Evaluator:
        raise torch.OutOfMemoryError("no room for this network")

    with pytest.raises(ServerUnavailableError, match="no evaluator process answers"):
        SharedEvaluator(tmp_path / "socket", hello())
    with served(tmp_path / "socket", fail):
        with pytest.raises(ServerUnavailableError, match="no room for this network"):
            SharedEvaluator(tmp_path / "socket", hello())
        small = create_shared_memory(bytes_needed(HEX8, 4) - 1)
        with socket.socket(socket.AF_UNIX) as link:
            link.connect(str(tmp_path / "socket"))
            socket.send_fds(link, [msgspec.json.encode(hello())], [small])
            assert b"smaller than" in link.recv(1000)
        os.close(small)


def test_what_was_asked_for_an_abandoned_search_is_not_taken_for_the_next(tmp_path: Path) -> None:
    _, states = random_game_decisions("hex8_2p", 5)
    budget = Budget(8, 4)

    def found(search: Search, state: Row) -> Decision:
        search.begin(0, state, budget, None)
        while 0 not in search.step():
            pass
        return search.result(0)

    with served(tmp_path / "socket"):
        evaluator = SharedEvaluator(tmp_path / "socket", hello())
        search = Search(HEX8, evaluator, slots=2, simulations=8)
        for slot in range(2):
            search.begin(slot, states[10], budget, None)
        search.step()
        one = found(search, states[20])
        evaluator.close()
    other = found(Search(HEX8, HashEvaluator(HEX8), slots=1, simulations=8), states[20])
    np.testing.assert_array_equal(one.visits, other.visits)
    np.testing.assert_array_equal(one.policy, other.policy)


def test_a_search_needs_room_for_its_slots(tmp_path: Path) -> None:
    with served(tmp_path / "socket"):
        evaluator = SharedEvaluator(tmp_path / "socket", hello(rows=2))
        with pytest.raises(ValueError, match="slots is 5"):
            Search(HEX8, evaluator, slots=5, simulations=2)
        evaluator.close()


def test_a_job_on_a_card_asks_its_evaluator_process_or_judges_by_itself(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    instead: ObjectPatcher,
) -> None:
    lines: list[JobLine] = []
    world = JobContext(lambda: 0.0, lines.append, lambda: False)
    place = tmp_path / "1-1"
    place.mkdir()
    monkeypatch.chdir(place)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "3")
    spec = make_job(place, games=1)
    with served(tmp_path / socket_name("3")):
        run_job(spec, world)
    [asked] = read_games(lines)
    [expected] = read_games(run_selfplay_job(spec)[1])
    assert comparable_fields(asked) == comparable_fields(expected)
    assert capsys.readouterr().err == ""
    (tmp_path / socket_name("3")).unlink()
    with pytest.raises(GpuError, match="PyTorch cannot use card 3 for CUDA"):
        run_job(spec, world)
    instead(is_gpu_usable, lambda: True)
    lines.clear()
    run_job(spec, world)
    assert "judges positions itself: no evaluator process answers" in capsys.readouterr().err
    assert len(read_games(lines)) == 1


def test_a_match_on_a_card_asks_its_evaluator_process_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place, asked = tmp_path / "1-1", list[str]()
    place.mkdir()
    monkeypatch.chdir(place)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "3")

    def load(hello: Hello) -> Evaluator:
        assert hello.weights is not None
        asked.append(hello.weights.sha256)
        return hashes(hello)

    first, second = Weights("1" * 64, "first"), Weights("2" * 64, "second")
    match = EvaluationJob("hex8_2p", "0" * 32, first, second, openings=2, simulations=4)
    lines: list[JobLine] = []
    with served(tmp_path / socket_name("3"), load):
        finished = run_job(match, JobContext(lambda: 0.0, lines.append, lambda: False))
    assert isinstance(finished.result, EvaluationDone) and finished.result.distinct_openings == 2
    assert set(asked) == {first.sha256, second.sha256}


def started(path: Path) -> subprocess.Popen[bytes]:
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


def test_either_side_outlives_the_other_and_hands_in(tmp_path: Path) -> None:
    """Two processes with two clients each: one is killed, the other loses its parent."""
    paths = [tmp_path / name for name in ("first", "second")]
    processes = [started(path) for path in paths]
    planes = some_planes(5)
    expected = load_evaluator(Config.parse("hex8_2p"), None, seed=3, device="cpu").evaluate(planes)
    clients = [[SharedEvaluator(path, hello(3)) for _ in range(2)] for path in paths]
    for client in clients[0] + clients[1]:
        for one, other in zip(client.evaluate(planes), expected, strict=True):
            np.testing.assert_allclose(one, other, atol=0.1)

    class Killing:
        """Ends the process after some answers."""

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
    with pytest.raises(ServerLostError, match="the evaluator process ended"):
        run_selfplay_job(spec, evaluator=Killing(clients[0][0]))
    assert (tmp_path / "carry").exists()
    clients[1][0].close()
    clients[1][1].evaluate(planes)  # the others do not mind
    for process in processes:
        assert process.stdin is not None
        process.stdin.close()
    assert processes[1].wait(60.0) == 0
    for client in clients[0] + clients[1]:
        client.close()
