"""Client for a GPU's inference server."""

import os
import socket
from pathlib import Path

import msgspec
import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.gpus import GpuFullError
from ringrift.train.base.header import read_lookahead_version
from ringrift.train.inference.serving.memory import (
    GPU_FULL_REPLY,
    GROUPS,
    MAX_HANDSHAKE_BYTES,
    Hello,
    Welcome,
    bytes_needed,
    create_shared_memory,
    map_group_buffers,
)
from ringrift.train.lookahead.features import new_lookahead_scratch
from ringrift.train.network.inputs import pack_inputs
from ringrift.train.search.search import InputBuffer
from ringrift.wire.decoding import json_decoder

STARTUP_TIMEOUT_S = 180.0
"""Time allowed for the server to load PyTorch and the GPU driver, even on a busy machine."""
RESPONSE_TIMEOUT_S = 60.0


class ServerUnavailableError(ValueError):
    """The inference server is unreachable or rejected the connection."""


class ServerFullError(ServerUnavailableError, GpuFullError):
    """The inference server has no GPU memory for another model."""


class ServerLostError(ValueError):
    """The inference server exited or stopped responding."""


class SharedEvaluator:
    """A `search.PipelinedEvaluator` backed by an inference server.

    Attributes:
        gpu_seconds: The time that the server's device has spent on this client's positions.
    """

    def __init__(self, path: Path, hello: Hello) -> None:
        """Connect to the socket at `path`, or raise ServerUnavailableError."""
        config = Config.parse(hello.config)
        tables = tables_for(config)
        memory = create_shared_memory(bytes_needed(tables, hello.rows, hello.packed))
        try:
            self._connection = _connect(path, hello, memory)
            self._groups = map_group_buffers(memory, tables, hello.rows, hello.packed)
        finally:
            os.close(memory)
        version = hello.weights and read_lookahead_version(Path(hello.weights.path))
        self._lookahead = None
        if hello.packed:
            self._lookahead = new_lookahead_scratch(config, version=version or 1)
        planes = (hello.rows, tables.planes, tables.height, tables.width)
        self.desks = tuple(
            InputBuffer(
                np.zeros(planes, np.float32) if hello.packed else group.planes, group.wanted
            )
            for group in self._groups
        )
        shape = (GROUPS, hello.rows, tables.actions)
        self._logits = np.zeros(shape, dtype=np.float32)
        self._ready = [False] * GROUPS
        self.gpu_seconds = 0.0

    def ask(self, group: int, rows: int, wanted: int) -> None:
        """Submit a group's positions. Raise ServerLostError if the server has exited."""
        shared = self._groups[group]
        if self._lookahead is not None:
            pack_inputs(self._lookahead, self.desks[group].planes[:rows], shared.planes[:rows])
        shared.asked[:] = rows, wanted
        try:
            self._connection.sendall(bytes([group]))
        except OSError as error:
            raise _server_lost_error() from error

    def answer(self, group: int) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Wait for a group's logits and utilities. Raise ServerLostError or GpuFullError."""
        while not self._ready[group]:
            try:
                received = self._connection.recv(GROUPS)
            except TimeoutError as error:
                raise ServerLostError(
                    f"The inference server did not respond within {RESPONSE_TIMEOUT_S:g} s. The "
                    "GPU may have hung."
                ) from error
            except OSError as error:
                raise _server_lost_error() from error
            if not received:
                raise _server_lost_error()
            if GPU_FULL_REPLY in received:
                raise GpuFullError("The inference server's GPU is out of memory.")
            for done in received:
                self._ready[done] = True
        self._ready[group] = False
        shared, logits = self._groups[group], self._logits[group]
        self.gpu_seconds += float(shared.busy_s[0])
        rows, wanted = shared.asked.tolist()
        logits.reshape(-1)[shared.wanted[:wanted]] = shared.logits[:wanted]
        return logits[:rows], shared.values[:rows]

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Evaluate positions synchronously, returning all logits and utilities."""
        shared, actions = self._groups[0], self._logits.shape[2]
        capacity = len(shared.planes)
        parts: list[tuple[NDArray[np.float32], NDArray[np.float32]]] = []
        for start in range(0, len(planes), capacity):
            part = planes[start : start + capacity]
            wanted = len(part) * actions
            self.desks[0].planes[: len(part)] = part
            shared.wanted[:wanted] = np.arange(wanted)
            self.ask(0, len(part), wanted)
            logits, values = self.answer(0)
            parts.append((logits.copy(), values.copy()))
        return np.concatenate([p[0] for p in parts]), np.concatenate([p[1] for p in parts])

    def close(self) -> None:
        """Disconnect from the server."""
        self._connection.close()


def _server_lost_error() -> ServerLostError:
    return ServerLostError("The inference server exited unexpectedly.")


def _connect(path: Path, hello: Hello, memory: int) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(STARTUP_TIMEOUT_S)
    try:
        connection.connect(str(path))
        socket.send_fds(connection, [msgspec.json.encode(hello)], [memory])
        received = connection.recv(MAX_HANDSHAKE_BYTES)
        welcome = (
            json_decoder(Welcome).decode(received) if received else Welcome("connection closed.")
        )
        if welcome.refused is not None:
            kind = ServerFullError if welcome.is_gpu_full else ServerUnavailableError
            raise kind(f"The inference server rejected this job: {welcome.refused}")
    except (OSError, msgspec.DecodeError) as error:
        connection.close()
        raise ServerUnavailableError(
            f"Cannot reach the inference server at {path}: {error}"
        ) from error
    except ServerUnavailableError:
        connection.close()
        raise
    connection.settimeout(RESPONSE_TIMEOUT_S)
    return connection
