"""Entry point of the inference server: `python -m ringrift.train.inference.serving DEVICE FD`.

DEVICE is "cuda" or "cpu", and FD is a listening socket. The server exits when stdin closes or after
an idle timeout. The node keeps the socket open and restarts the server for the next client.
Further arguments name GPU features to disable: `graphs` or `bfloat16`.
"""

import logging
import os
import socket
import sys
import time
from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING, cast

from ringrift.train.base.process import NICENESS, limit_cpu_usage, retain_freed_memory
from ringrift.train.inference.serving import INFO_PREFIX

if TYPE_CHECKING:
    from ringrift.train.inference.evaluator import Device, Evaluator
    from ringrift.train.inference.serving.memory import Hello

IDLE_TIMEOUT_S = 60.0


def main(device: Device, fd: int, disabled: Collection[str] = ()) -> int:
    """Serve until the parent exits or the idle timeout expires. Return the exit status."""
    limit_cpu_usage(threads=1, niceness=NICENESS // 2)  # higher priority than the jobs it serves
    retain_freed_memory()

    import torch

    from ringrift.engine.config import Config
    from ringrift.train.base.cuda import enable_tf32, pin_memory
    from ringrift.train.inference.evaluator import load_evaluator, resolve_device
    from ringrift.train.inference.serving.batching import BatchingPolicy
    from ringrift.train.inference.serving.server import InferenceServer

    torch.set_num_threads(1)
    enable_tf32()
    resolve_device(device)  # fail at startup instead of rejecting every client

    def load(hello: Hello) -> Evaluator:
        weights = hello.weights
        return load_evaluator(
            Config.parse(hello.config),
            None if weights is None else Path(weights.path),
            seed=hello.seed,
            sha256=None if weights is None else weights.sha256,
            precision="float32" if "bfloat16" in disabled else "auto",
            device=device,
            graphs="graphs" not in disabled,
        )

    with socket.socket(fileno=fd) as listener:
        server = InferenceServer(
            load, time.monotonic, BatchingPolicy(), pin_memory if device == "cuda" else None
        )
        server.serve(listener, parent=0, idle_s=IDLE_TIMEOUT_S)
    return 0


class _Formatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        prefix = INFO_PREFIX if record.levelno < logging.WARNING else ""
        return prefix + super().format(record)


def _configure_logging() -> None:
    handler = logging.StreamHandler()
    handler.setFormatter(_Formatter())
    logging.basicConfig(handlers=[handler])
    logging.getLogger("ringrift.train.inference").setLevel(logging.INFO)


if __name__ == "__main__":
    os.dup2(2, 1)  # the parent reads only stderr
    _configure_logging()
    status = main(cast("Device", sys.argv[1]), int(sys.argv[2]), sys.argv[3:])
    sys.stderr.flush()
    os._exit(status)  # skip tearing down PyTorch, which takes most of a second
