"""The server, its workers and their search trees stay within the memory limit."""

import json
import platform
import tracemalloc
from functools import partial
from types import SimpleNamespace

import pytest
import torch

from ringrift import Game, Model
from ringrift.base.bounded import GIB, KIB, MIB
from ringrift.builtin import get_model_path
from ringrift.cli.serve import _plan_memory
from ringrift.engine.config import Config
from ringrift.player.memory import SearchMemory
from ringrift.serve.decoding import decode_move_request, decode_web_request
from ringrift.serve.memory import SERVER_BYTES, has_cuda_build, plan_memory
from ringrift.serve.messages import Limits, ModelIdentity
from ringrift.serve.searcher import Searcher
from ringrift.serve.tasks import LoadModel
from ringrift.serve.webgame.messages import MoveRequest
from ringrift.serve.worker_memory import WorkerMemory
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.inference.quantization import fuse_in_best_precision
from ringrift.train.network.weights import load_weights
from ringrift.train.training.validation import check_model
from ringrift.wire.http.requests import RequestError
from tests.support.player import build_network, save_model
from tests.support.webgame import WebGame


@pytest.mark.parametrize(
    ("total_bytes", "cores", "workers"),
    [(512 * MIB, 8, 1), (2 * GIB, 8, 2), (8 * GIB, 2, 2), (256 * GIB, 64, 16)],
)
def test_default_workers_fit_the_limit(total_bytes, cores, workers):
    plan = plan_memory(total_bytes, cores)
    assert (plan.workers, plan.describe_shortage(has_cuda=False)) == (workers, None)
    assert SERVER_BYTES + plan.buffered_bytes + workers * plan.worker_bytes <= total_bytes


@pytest.mark.parametrize(("has_cuda", "needed_mib"), [(False, 512), (True, 640)])
def test_limit_that_is_too_small_is_explained_with_one_that_suffices(has_cuda, needed_mib):
    shortage = plan_memory(400 * MIB, 2).describe_shortage(has_cuda=has_cuda)
    assert f"1 worker needs {needed_mib} MiB" in shortage
    assert plan_memory(needed_mib * MIB, 2).describe_shortage(has_cuda=has_cuda) is None
    assert "lower --workers" in plan_memory(GIB, 8, workers=4).describe_shortage(has_cuda=has_cuda)


@pytest.mark.parametrize("has_cuda", [False, True])
def test_command_warns_in_512_mib_only_with_a_cuda_build(monkeypatch, has_cuda):
    warnings = []
    memory = SimpleNamespace(total_bytes=512 * MIB)
    monkeypatch.setattr("ringrift.base.limits.detect_usable_memory", lambda: memory)
    monkeypatch.setattr("ringrift.cli.serve.has_cuda_build", lambda: has_cuda)
    monkeypatch.setattr("ringrift.cli.serve.warn", warnings.append)
    _plan_memory(None)
    assert bool(warnings) == has_cuda


def test_cuda_build_is_detected_as_pytorch_reports_it():
    assert has_cuda_build() == (torch.version.cuda is not None)


def build_model(config, memory):
    model = Model(build_network(config), config, "ab" * 32)
    model.analyzers.memory = memory
    return model


@pytest.mark.extended
def test_least_recently_used_trees_are_evicted():
    memory = SearchMemory(GIB)
    first, second, third = (build_model("hex8_2p", memory) for _ in range(3))
    first.analyze(first.new_game(), simulations=256, time_limit_s=0)
    memory.max_bytes = 5 * memory.used_bytes // 2
    for model in (second, first, third):
        model.analyze(model.new_game(), simulations=256, time_limit_s=0)
        assert memory.used_bytes <= memory.max_bytes
    assert [len(model.analyzers._analyzers) for model in (first, second, third)] == [1, 0, 1]
    assert second.best_move(second.new_game(), simulations=2) in second.new_game().legal()
    assert memory.refusals == 0


@pytest.mark.extended
@pytest.mark.parametrize(("simulations", "spare_bytes"), [(8192, MIB), (64, 200 * KIB)])
def test_search_that_does_not_fit_is_shortened(simulations, spare_bytes):
    memory = SearchMemory(GIB)
    model = build_model("square19_3p", memory)
    game = model.new_game()
    model.analyze(game, simulations=1)
    memory.max_bytes = memory.used_bytes + spare_bytes
    analysis = model.analyze(game, simulations=simulations)
    assert 1 < sum(move.visits for move in analysis.moves) < simulations
    assert memory.refusals > 0
    assert memory.used_bytes <= memory.max_bytes


@pytest.mark.extended
def test_model_that_does_not_fit_is_refused_unless_another_worker_has_it(tmp_path, monkeypatch):
    monkeypatch.setattr("ringrift.serve.worker_memory._LOAD_COPIES", 10_000)
    searcher = Searcher(Limits(2, 2, 1, worker_memory_bytes=0))
    model = (ModelIdentity("hex8_2p", "", None), "file", save_model(tmp_path).read_bytes())
    reply = searcher.run(LoadModel(*model))
    assert (reply.status, searcher.models) == (422, {})
    assert b"Raise the memory limit" in reply.body
    assert searcher.run(LoadModel(*model, is_accepted=True)).status == 200


@pytest.mark.extended
def test_checks_of_the_largest_model_need_little_memory():
    config = Config.parse("hexagonal_4p")
    _, network = load_weights(get_model_path(config.name), config)
    folded = fold_batch_norm(network.eval())
    for check in (
        partial(check_model, network, config, fused=True),
        partial(fuse_in_best_precision, folded),
    ):
        check()  # This loads the kernels and tables.
        tracemalloc.start()
        try:
            check()
            assert tracemalloc.get_traced_memory()[1] < 12 * MIB
        finally:
            tracemalloc.stop()


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs malloc_trim")
def test_search_gets_the_memory_that_was_freed_between_other_blocks():
    memory = WorkerMemory(64 * GIB)
    blocks = [b"x" * (64 * KIB) for _ in range(1_000)]
    memory.reset()
    before = memory.search.max_bytes
    del blocks[::2]
    memory.reset()
    assert memory.search.max_bytes - before > 16 * MIB


@pytest.mark.extended
def test_oversized_fields_are_not_expanded():
    numbers = "[" + "1," * 2_000_000 + "1]"
    request = json.dumps(WebGame(Game.new("hex8_2p")).build_request())
    board = f'"board": {{"stacks": {{"0,0,0": {{"rings": {numbers}}}}}}}'
    repeated = request.replace('"board":', f'{board}, "board":').encode()
    tall = request.replace('"players":', f'{board}, "players":').encode()
    moves = b'{"moves": [%s"ab"]}' % (b'"ab",' * 800_000)
    decode_web_request(request.encode(), MoveRequest, "request")
    tracemalloc.start()
    try:
        assert decode_web_request(repeated, MoveRequest, "request").game_state.board.stacks == {}
        with pytest.raises(RequestError, match="`board` exceeds 1 MiB"):
            decode_web_request(tall, MoveRequest, "request")
        with pytest.raises(RequestError, match="`moves` exceeds 1 MiB"):
            decode_move_request(moves)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < MIB
