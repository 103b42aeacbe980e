"""The measurements of self-play and of the inference server."""

import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory
from unittest.mock import Mock

import pytest
import torch
from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.node.worker.gpu_diagnosis import build_sample_job
from ringrift.settings.schema import PipelineSettings
from ringrift.train.check import throughput
from ringrift.train.check.stages import run_stage
from ringrift.train.games.batch import GameBatch
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.inference.serving import client as client_module
from ringrift.train.inference.serving import socket_name
from ringrift.train.inference.serving.batching import BatchingPolicy
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.inference.serving.server import InferenceServer
from ringrift.train.job import run_job
from ringrift.wire.job import MIN_SERVER_PARALLEL_GAMES, CheckWorkload

CONFIG = "hex8_2p"


@pytest.fixture
def job(monkeypatch):
    monkeypatch.setattr(throughput, "WARMUP_BATCHES", 2)
    monkeypatch.setattr(throughput, "CLIENT_BATCHES", 4)
    # pytest's own temporary paths are too long for Unix sockets.
    with TemporaryDirectory(prefix="rr-") as work, monkeypatch.context() as patch:
        directory = Path(work, "job")
        directory.mkdir()
        patch.chdir(directory)
        yield replace(build_sample_job(CONFIG, PipelineSettings(), directory), games=4)


@contextmanager
def serve_on_cpu():
    """Run GPU 0's inference server in a thread, and yield its socket."""

    def load(hello):
        return load_evaluator(Config.parse(CONFIG), Path(hello.weights.path), seed=0, device="cpu")

    path, (parent, ours) = Path("..", socket_name("0")), os.pipe()
    with socket.socket(socket.AF_UNIX) as listener, ThreadPoolExecutor() as pool:
        listener.bind(str(path))
        listener.listen()
        server = InferenceServer(load, time.monotonic, BatchingPolicy())
        serving = pool.submit(server.serve, listener, parent, 60)
        try:
            yield path
        finally:
            os.close(ours)
        serving.result()
    os.close(parent)


@pytest.mark.extended
def test_client_resumes_a_full_batch_from_all_phases_of_real_games(job, monkeypatch):
    played = throughput.measure_cpu_selfplay(job, run_job)
    games = played.read()
    assert len(games) == job.games and played.positions > sum(len(game.rows) for game in games)
    resumed = []
    resume = GameBatch.resume_games

    def record(batch, unfinished):
        resume(batch, unfinished)  # This rejects a game that was not cut at a decision.
        resumed.extend(len(game.moves) for game in unfinished)

    monkeypatch.setattr(GameBatch, "resume_games", record)
    hello = throughput.build_hello(job)
    with serve_on_cpu() as path, closing(SharedEvaluator(path, hello)) as client:
        assert throughput.measure_client(job, client, games) > 0
    length = mean(len(game.moves) for game in games)
    assert hello.packed and len(resumed) == MIN_SERVER_PARALLEL_GAMES
    assert min(resumed) < 0.3 * length and max(resumed) > 0.7 * length


@pytest.mark.extended
def test_client_stage_plays_its_own_games_if_the_cpu_stage_left_none(job, monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0")
    with serve_on_cpu():
        result = run_stage("gpu_selfplay", run_job, workload=CheckWorkload(job, "v3"))
    assert result.error == "" and result.position_s > 0


@pytest.mark.extended
def test_server_is_timed_without_its_clients_features(job, monkeypatch):
    monkeypatch.setattr(throughput, "_TIMING_S", 0.0)
    monkeypatch.setattr(throughput, "LOOKAHEAD_TRUNKS", {"scout"})
    pack = Mock(wraps=client_module.pack_inputs)
    monkeypatch.setattr(client_module, "pack_inputs", pack)
    with serve_on_cpu() as path:
        assert throughput.measure_server(job, "scout", path) > 0
    assert pack.call_count == 2  # Once for each group of the only client.


@pytest.mark.extended
@pytest.mark.parametrize(("row_s", "clients"), [(1e-6, 24), (2e-3, 1)])
def test_only_a_fast_server_gets_many_clients(job, monkeypatch, row_s, clients):
    rows = throughput.build_hello(job).rows
    connect = Mock()
    monkeypatch.setattr(throughput, "_RepeatingClient", connect)
    monkeypatch.setattr(throughput, "_time_requests", lambda _: rows * row_s)
    assert throughput.measure_server(job, "scout", Path()) == pytest.approx(row_s)
    assert connect.call_count == clients


@pytest.mark.extended
def test_gpu_network_has_the_newest_lookahead_features():
    architecture = throughput.build_gpu_network(Config.parse(CONFIG), "v2").architecture
    assert architecture.outlook and architecture.lookahead_version > 1


def test_gpu_stage_reports_pytorchs_reason_if_cuda_fails(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr(torch.cuda, "init", Mock(side_effect=RuntimeError("Error 802")))
    assert "Error 802" in run_stage("inference", run_job).error
