"""A worker loads all its kernels with its models, so no request waits for the compiler."""

import gc
import json
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

import pytest
from numba.core.dispatcher import Dispatcher

from ringrift import Game
from ringrift.builtin import get_model_path
from ringrift.serve.messages import Limits, ModelIdentity
from ringrift.serve.precompile import compile_serving_kernels
from ringrift.serve.searcher import Searcher
from ringrift.serve.tasks import AnswerRequest, LoadModel
from tests.support.webgame import WebGame, play_randomly

pytestmark = pytest.mark.extended

MOVES = {"square8_2p": 200, "hex8_3p": 100, "hexagonal_4p": 12}


def list_loaded_kernels():
    kernels = (each for each in gc.get_objects() if issubclass(type(each), Dispatcher))
    return {(each.__name__, index) for each in kernels for index in range(len(each.signatures))}


def find_late_kernels(requests):
    compile_serving_kernels()
    loaded = list_loaded_kernels()
    assert loaded
    searcher = Searcher(Limits(2, 2, 1))
    for config in MOVES:
        content = get_model_path(config).read_bytes()
        searcher.run(LoadModel(ModelIdentity(config, "", None), "file", content))
    for body in requests:
        assert searcher.run(AnswerRequest("web_move", body, 60)).status == 200
    return list_loaded_kernels() - loaded


def test_requests_need_only_the_precompiled_kernels():
    requests = [
        json.dumps(web.build_request(level)).encode()
        for config, moves in MOVES.items()
        for web in play_randomly(WebGame(Game.new(config)), 1, moves)
        for level in (1, 7)
    ]
    with ProcessPoolExecutor(1, get_context("spawn")) as fresh_process:
        assert fresh_process.submit(find_late_kernels, requests).result() == set()
