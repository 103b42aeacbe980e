"""Judges positions by asking the evaluator process of a graphics card."""

import os
import socket
from pathlib import Path

import msgspec
import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.inference.serving.memory import (
    GROUPS,
    MAX_HANDSHAKE_BYTES,
    Hello,
    Welcome,
    bytes_needed,
    create_shared_memory,
    map_group_buffers,
)
from ringrift.train.search.search import InputBuffer
from ringrift.wire.decoding import json_decoder

STARTUP_TIMEOUT_S = 180.0
"""An evaluator process may have to load torch and its driver first, on a busy machine."""
RESPONSE_TIMEOUT_S = 60.0


class ServerUnavailableError(ValueError):
    """No evaluator process takes this client: one sentence that says why."""


class ServerLostError(ValueError):
    """The evaluator process ended, or stands still, while it was needed: one sentence."""


class SharedEvaluator:
    """A network in an evaluator process, as `search.EvaluatesLater` has it."""

    def __init__(self, path: Path, hello: Hello) -> None:
        """Ask at the socket `path`; raises NotServedError when nobody there judges for us."""
        tables = tables_for(Config.parse(hello.config))
        memory = create_shared_memory(bytes_needed(tables, hello.rows))
        try:
            self._link = _greeted(path, hello, memory)
            self._groups = map_group_buffers(memory, tables, hello.rows)
        finally:
            os.close(memory)
        self.desks = tuple(InputBuffer(group.planes, group.wanted) for group in self._groups)
        shape = (GROUPS, hello.rows, tables.actions)
        self._logits = np.zeros(shape, dtype=np.float32)
        self._answered = [False] * GROUPS

    def ask(self, group: int, rows: int, wanted: int) -> None:
        """Have positions judged; raises EvaluatorLostError."""
        self._groups[group].asked[:] = rows, wanted
        try:
            self._link.sendall(bytes([group]))
        except OSError as error:
            raise _lost() from error

    def answer(self, group: int) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """Wait for the answer; raises EvaluatorLostError."""
        while not self._answered[group]:
            try:
                said = self._link.recv(GROUPS)
            except TimeoutError as error:
                raise ServerLostError(
                    f"the evaluator process has not answered for {RESPONSE_TIMEOUT_S:g} s; its graphics card "
                    "may hang."
                ) from error
            except OSError as error:
                raise _lost() from error
            if not said:
                raise _lost()
            for done in said:
                self._answered[done] = True
        self._answered[group] = False
        shared, logits = self._groups[group], self._logits[group]
        rows, wanted = shared.asked.tolist()
        logits.reshape(-1)[shared.wanted[:wanted]] = shared.logits[:wanted]
        return logits[:rows], shared.values[:rows]

    def evaluate(
        self, planes: NDArray[np.float32]
    ) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
        """(logits, utilities), all of them, as `search.Evaluates` has them."""
        shared, actions = self._groups[0], self._logits.shape[2]
        most = len(shared.planes)
        parts: list[tuple[NDArray[np.float32], NDArray[np.float32]]] = []
        for start in range(0, len(planes), most):
            part = planes[start : start + most]
            wanted = len(part) * actions
            shared.planes[: len(part)] = part
            shared.wanted[:wanted] = np.arange(wanted)
            self.ask(0, len(part), wanted)
            logits, values = self.answer(0)
            parts.append((logits.copy(), values.copy()))
        return np.concatenate([p[0] for p in parts]), np.concatenate([p[1] for p in parts])

    def close(self) -> None:
        """Leave the evaluator process."""
        self._link.close()


def _lost() -> ServerLostError:
    return ServerLostError("the evaluator process ended while positions were to be judged.")


def _greeted(path: Path, hello: Hello, memory: int) -> socket.socket:
    link = socket.socket(socket.AF_UNIX)
    link.settimeout(STARTUP_TIMEOUT_S)
    try:
        link.connect(str(path))
        socket.send_fds(link, [msgspec.json.encode(hello)], [memory])
        said = link.recv(MAX_HANDSHAKE_BYTES)
        welcome = json_decoder(Welcome).decode(said) if said else Welcome("it ended.")
        if welcome.refused is not None:
            raise ServerUnavailableError(f"the evaluator process refuses: {welcome.refused}")
    except (OSError, msgspec.DecodeError) as error:
        link.close()
        raise ServerUnavailableError(f"no evaluator process answers at {path}: {error}") from error
    except ServerUnavailableError:
        link.close()
        raise
    link.settimeout(RESPONSE_TIMEOUT_S)
    return link
