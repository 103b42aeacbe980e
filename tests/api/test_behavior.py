"""The parts of the API contract that concern one class or one kind of argument."""

import asyncio
import copy
import multiprocessing
import pickle
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest
import torch

import ringrift
from ringrift import AddressError, AsyncClient, Client, Config, EngineError, Game, RefusedError
from ringrift.train.inference.evaluator import Evaluator
from tests.support.simulated_gpu.device import simulate_cuda


@pytest.mark.parametrize("copier", [copy.copy, copy.deepcopy])
def test_copied_game_has_its_own_position_and_history(copier):
    game = Game.new("hex8_2p")
    start, (first, second, *_) = game.state, game.legal()
    game.play(first)
    after = game.state
    duplicate = copier(game)
    duplicate.undo()
    duplicate.play(second)
    assert game.state == after
    game.undo()
    assert game.state == start


def test_unpickled_game_keeps_its_rules_and_needs_no_new_kernels():
    game = Game.from_text(Game.new("square8_3p").state, line_length=5, rings_per_player=20)
    assert pickle.loads(pickle.dumps(game)).tables is game.tables


@pytest.mark.extended
def test_only_one_thread_can_play_a_move():
    def play(game: Game, move: str) -> bool:
        try:
            game.play(move)
        except EngineError:
            return False
        return True

    with ThreadPoolExecutor(4) as pool:
        for _ in range(50):
            game = Game.new("hexagonal_2p")
            assert sum(pool.map(play, [game] * 4, game.copy().legal()[:4])) == 1


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: Config("hex8", 2.5), "Invalid players 2.5: expected an integer."),
        (lambda: Game.new(8), "Invalid config 8: expected a string."),
        (lambda: ringrift.read_shard(None), "Invalid path None: expected a path."),
        (lambda: ringrift.fit_ratings(3, "a"), "Invalid matches 3: expected an iterable."),
    ],
)
def test_wrong_type_names_the_parameter(call, message):
    with pytest.raises(TypeError, match=message):
        call()


@pytest.mark.extended
def test_notebook_values_are_converted(caller, monkeypatch):
    model, game = caller.create("Model"), Game.new(Config("hex8", 2.0))
    move = game.legal()[7]
    assert model.best_move(game, simulations=torch.tensor(1), moves=move) == move
    assert model.best_move(game, simulations=1, moves=np.array([move])) == move
    monkeypatch.setenv("HOME", str(caller.arguments["directory"]))
    ringrift.load_weights(f"~/{caller.arguments['path'].name}", model.config)
    evaluator = Evaluator(caller.arguments["network"], device=torch.device("cpu"))
    planes = caller.arguments["planes"]
    assert (evaluator.evaluate(planes.astype(float))[0] == evaluator.evaluate(planes)[0]).all()


@pytest.mark.extended
def test_evaluator_on_a_gpu_leaves_tf32_alone(torch_caller):
    with simulate_cuda(capability=(8, 0)):
        evaluator = Evaluator(torch_caller.arguments["network"], "float32", "cuda", graphs=False)
        evaluator.evaluate(torch_caller.arguments["planes"])
        assert not torch.backends.cuda.matmul.allow_tf32


@pytest.mark.parametrize("address", ["/run/node.sock", "data/socket", "node.sock"])
def test_text_can_be_a_socket_path(address):
    with Client(address) as client:
        assert client.address == Path(address)


@pytest.mark.parametrize("address", ["localhost", "localhost:8770/status", "ftp://localhost/a"])
def test_mistyped_url_is_not_a_socket_path(address):
    with pytest.raises(AddressError):
        Client(address)


def request_many(client: Client, item: int) -> None:
    for _ in range(100):
        with pytest.raises(RefusedError, match=f"^/work/{item} "):
            client.work_item(item)


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_forked_clients_receive_their_own_responses(directory):
    context = multiprocessing.get_context("fork")
    with Client(directory / "node.sock") as client:
        request_many(client, 0)
        children = [context.Process(target=request_many, args=(client, n)) for n in range(1, 5)]
        try:
            for child in children:
                child.start()
            request_many(client, 0)
            for child in children:
                child.join(300)
        finally:
            for child in children:
                child.kill()
    assert [child.exitcode for child in children] == [0] * 4


@pytest.mark.extended
def test_async_client_rejects_a_second_event_loop(directory):
    client = AsyncClient(directory / "node.sock")
    with asyncio.Runner() as runner:
        with pytest.raises(RefusedError):
            runner.run(client.status())
        with pytest.raises(RuntimeError, match="second event loop"):
            asyncio.run(client.status())
        runner.run(client.aclose())
