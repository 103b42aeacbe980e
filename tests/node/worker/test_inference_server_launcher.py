"""A GPU's inference server starts on demand and never outlives the node."""

import socket
import sys
from pathlib import Path

import pytest
import trio

from ringrift.base.clock import SystemClock
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.worker.inference_server import InferenceServerExitError, InferenceServerLauncher
from ringrift.train.inference.serving import socket_name
from tests.support.waiting import sleep_until

SERVE_ONCE = """
import os, socket, sys
listener = socket.socket(fileno=int(sys.argv[1]))
link, _ = listener.accept()
link.sendall(os.environ["CUDA_VISIBLE_DEVICES"].encode())
"""
SERVE_UNTIL_EOF = SERVE_ONCE + "sys.stdin.read()"
FAIL_AT_STARTUP = "import sys; sys.exit('CUDA is unavailable')"
GPU = "MIG-GPU-5f1c/1/0"


def make_launcher(
    directory: Path, code: str
) -> tuple[InferenceServerLauncher, LoopRecord, LoopReporter]:
    record = LoopRecord()
    reporter = LoopReporter(record, SystemClock(), lambda: None)
    return InferenceServerLauncher(directory, GPU, (sys.executable, "-c", code)), record, reporter


async def query_server(directory: Path) -> bytes:
    path = directory / socket_name(GPU)
    await sleep_until(path.exists)
    with trio.fail_after(60):
        link = trio.socket.socket(socket.AF_UNIX)
        with link:
            await link.connect(str(path))
            return await link.recv(100)


async def test_server_starts_on_demand_and_restarts_after_exit(tmp_path: Path) -> None:
    launcher, record, reporter = make_launcher(tmp_path / "work", SERVE_ONCE)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(launcher.run, reporter)
        for _ in range(2):
            assert await query_server(tmp_path / "work") == GPU.encode()
        assert record.state == "running"
        nursery.cancel_scope.cancel()
    assert not list((tmp_path / "work").iterdir())


async def test_server_stops_with_node(tmp_path: Path) -> None:
    launcher, _, reporter = make_launcher(tmp_path, SERVE_UNTIL_EOF)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(launcher.run, reporter)
            assert await query_server(tmp_path) == GPU.encode()
            nursery.cancel_scope.cancel()


async def test_waiting_client_is_disconnected_if_server_fails_to_start(tmp_path: Path) -> None:
    launcher, _, reporter = make_launcher(tmp_path, FAIL_AT_STARTUP)
    responses: list[bytes] = []

    async def run_client() -> None:
        try:
            responses.append(await query_server(tmp_path))
        except ConnectionResetError:
            responses.append(b"")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_client)
        with pytest.raises(InferenceServerExitError, match="code 1: CUDA is unavailable"):
            await launcher.run(reporter)
    assert responses == [b""]
