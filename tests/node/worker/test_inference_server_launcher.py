"""The evaluator process of a card runs while somebody asks, and never for longer than its node."""

import socket
import sys
from pathlib import Path

import pytest
import trio

from ringrift.node.runtime.clock import SystemClock
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.worker.inference_server import InferenceServerExitError, InferenceServerLauncher
from ringrift.train.inference.serving import socket_name

SERVES_ONE = """
import os, socket, sys
listener = socket.socket(fileno=int(sys.argv[1]))
link, _ = listener.accept()
link.sendall(os.environ["CUDA_VISIBLE_DEVICES"].encode())
"""
STAYS = SERVES_ONE + "sys.stdin.read()"
FAILS = "import sys; sys.exit('this torch knows no CUDA')"
CARD = "MIG-GPU-5f1c/1/0"


def started(directory: Path, code: str) -> tuple[InferenceServerLauncher, LoopRecord, LoopReporter]:
    record = LoopRecord()
    pulse = LoopReporter(record, SystemClock(), lambda: None)
    return InferenceServerLauncher(directory, CARD, (sys.executable, "-c", code)), record, pulse


async def asked(directory: Path) -> bytes:
    path = directory / socket_name(CARD)
    while not path.exists():
        await trio.sleep(0.01)
    with trio.fail_after(60):
        link = trio.socket.socket(socket.AF_UNIX)
        with link:
            await link.connect(str(path))
            return await link.recv(100)


async def test_it_starts_for_whoever_asks_and_again_after_it_ended(tmp_path: Path) -> None:
    card, record, pulse = started(tmp_path / "work", SERVES_ONE)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(card.run, pulse)
        for _ in range(2):
            assert await asked(tmp_path / "work") == CARD.encode()
        assert record.state == "running"
        nursery.cancel_scope.cancel()
    assert not list((tmp_path / "work").iterdir())


async def test_it_ends_with_its_node(tmp_path: Path) -> None:
    card, _, pulse = started(tmp_path, STAYS)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(card.run, pulse)
            assert await asked(tmp_path) == CARD.encode()
            nursery.cancel_scope.cancel()


async def test_who_waits_for_one_that_cannot_start_is_let_go(tmp_path: Path) -> None:
    card, _, pulse = started(tmp_path, FAILS)
    answers: list[bytes] = []

    async def ask() -> None:
        try:
            answers.append(await asked(tmp_path))
        except ConnectionResetError:
            answers.append(b"")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        with pytest.raises(InferenceServerExitError, match="exit code 1: this torch knows no CUDA"):
            await card.run(pulse)
    assert answers == [b""]
