"""Accept clients on a socket and run their inference requests in batches.

A model is loaded when its first client connects. Older models stay loaded while clients use them.
"""

import logging
import math
import os
import selectors
import socket
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import cast

import msgspec
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.gpus import is_gpu_full
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.serving.batching import BatchingPolicy, PendingRequest, next_batch
from ringrift.train.inference.serving.memory import (
    GPU_FULL_REPLY,
    MAX_HANDSHAKE_BYTES,
    GroupBuffers,
    Hello,
    Welcome,
    map_group_buffers,
)
from ringrift.wire.decoding import json_decoder

HANDSHAKE_TIMEOUT_S = 1.0
FULL_GPU_RETRY_S = 1.0
FULL_GPU_TIMEOUT_S = 30.0
"""How long a request waits for GPU memory. After twice as long, its client assumes a hang."""
_LOG = logging.getLogger(__name__)


@dataclass(eq=False, slots=True)
class _Client:
    connection: socket.socket
    network: str
    groups: tuple[GroupBuffers, ...]
    actions: int
    is_urgent: bool
    in_flight: set[int] = field(default_factory=set[int])
    """Groups with a queued or running request."""
    release: list[Callable[[], None]] = field(default_factory=list[Callable[[], None]])


@dataclass(frozen=True, slots=True)
class _Request:
    client: _Client
    group: int
    rows: int
    wanted: int
    since: float


@dataclass(frozen=True, slots=True)
class _RunningBatch:
    requests: list[_Request]
    started_at: float
    wait_for_outputs: Callable[[], tuple[Tensor, Tensor]]


class InferenceServer:
    """Inference server for one device.

    `pin` pins a client's input buffer and returns a function that unpins it. If it is given,
    batches are pipelined: the next one starts before the previous results are fetched.
    """

    def __init__(
        self,
        load: Callable[[Hello], Evaluator],
        clock: Callable[[], float],
        rule: BatchingPolicy,
        pin: Callable[[NDArray[np.float32]], Callable[[], None]] | None = None,
    ) -> None:
        self._load, self._clock, self._policy, self._pin = load, clock, rule, pin
        self._evaluators: dict[str, Evaluator] = {}
        self._clients: dict[socket.socket, _Client] = {}
        self._pending: list[_Request] = []
        self._running: _RunningBatch | None = None
        self._idle_since = -math.inf
        self._seconds_per_row: dict[str, float] = {}
        self._selector = selectors.DefaultSelector()

    def serve(self, listener: socket.socket, parent: int, idle_s: float) -> None:
        """Serve until the `parent` pipe closes or there have been no clients for `idle_s`."""
        try:
            self._serve(listener, parent, idle_s)
        finally:
            self._selector.close()
            for connection in self._clients:
                connection.close()

    def _serve(self, listener: socket.socket, parent: int, idle_s: float) -> None:
        self._selector.register(listener, selectors.EVENT_READ)
        self._selector.register(parent, selectors.EVENT_READ)
        while True:
            wait_s = self._run_due_batch()
            if not self._clients:
                wait_s = idle_s
            ready = [key.fileobj for key, _ in self._selector.select(wait_s)]
            if parent in ready or not (ready or self._clients):
                return
            for each in ready:
                if each is listener:
                    self._accept(listener)
                else:
                    self._receive_requests(self._clients[cast(socket.socket, each)])

    def _run_due_batch(self) -> float | None:
        """Run the next due batch and return the poll timeout (None to wait for a request)."""
        searching = Counter[str]()
        for client in self._clients.values():
            searching[client.network] += len(client.groups) - len(client.in_flight)
        waiting = [
            PendingRequest(r.client.network, r.rows, r.since, r.client.is_urgent)
            for r in self._pending
        ]
        has_urgent = any(client.is_urgent for client in self._clients.values())
        speeds = self._seconds_per_row if has_urgent else None
        plan = next_batch(waiting, searching, self._clock(), self._policy, speeds)
        previous, self._running = self._running, None
        if plan.batch:
            requests = [self._pending[i] for i in plan.batch]
            try:
                self._running = self._start_batch(requests)
            except RuntimeError as error:
                if not is_gpu_full(error):
                    raise
                self._postpone(requests, previous)
                return FULL_GPU_RETRY_S
            taken = set(plan.batch)
            self._pending = [r for i, r in enumerate(self._pending) if i not in taken]
        if previous is not None:
            self._send_results(previous)
        if self._running is not None and self._pin is None:
            self._send_results(self._running)
            self._running = None
        busy = self._running is not None or bool(plan.batch) or previous is not None
        return 0.0 if busy else plan.wait_s

    def _postpone(self, requests: list[_Request], previous: _RunningBatch | None) -> None:
        """Keep the requests that met a full GPU in the queue, unless they have waited too long."""
        _LOG.warning("The GPU is full; inference waits for memory.")
        if previous is not None:
            self._send_results(previous)
        for request in requests:
            if self._clock() - request.since >= FULL_GPU_TIMEOUT_S:
                self._pending.remove(request)
                request.client.in_flight.discard(request.group)
                with suppress(OSError):
                    request.client.connection.sendall(bytes([GPU_FULL_REPLY]))

    def _start_batch(self, requests: list[_Request]) -> _RunningBatch:
        planes, indices, rows = list[Tensor](), list[Tensor](), 0
        for request in requests:
            group = request.client.groups[request.group]
            planes.append(torch.as_tensor(group.planes[: request.rows]))
            wanted = torch.as_tensor(group.wanted[: request.wanted])
            indices.append(wanted + rows * request.client.actions)
            rows += request.rows
        network = self._evaluators[requests[0].client.network]
        return _RunningBatch(requests, self._clock(), network.start(planes, torch.cat(indices)))

    def _send_results(self, started: _RunningBatch) -> None:
        logits, values = (output.numpy() for output in started.wait_for_outputs())
        now = self._clock()
        # A pipelined batch waits for the previous batch before the device runs it.
        seconds_per_row = (now - max(started.started_at, self._idle_since)) / len(values)
        self._idle_since = now
        # The minimum, because a small batch's overhead would otherwise keep the next ones small.
        network = started.requests[0].client.network
        best = self._seconds_per_row.get(network, math.inf)
        self._seconds_per_row[network] = min(best, seconds_per_row)
        row = offset = 0
        for request in started.requests:
            client, group = request.client, request.client.groups[request.group]
            group.values[: request.rows] = values[row : row + request.rows]
            group.logits[: request.wanted] = logits[offset : offset + request.wanted]
            group.busy_s[0] = seconds_per_row * request.rows
            row, offset = row + request.rows, offset + request.wanted
            client.in_flight.discard(request.group)
            with suppress(OSError):  # a disconnect is handled on the next read
                client.connection.sendall(bytes([request.group]))

    def _receive_requests(self, client: _Client) -> None:
        received = b""
        with suppress(OSError):  # the client was killed
            received = client.connection.recv(len(client.groups))
        try:
            for group in received:
                self._pending.append(self._read_request(client, group))
                client.in_flight.add(group)
        except ValueError as error:
            _LOG.warning("Disconnecting client: %s", error)
            received = b""
        if not received:
            self._selector.unregister(client.connection)
            del self._clients[client.connection]
            client.connection.close()
            for release in client.release:
                release()
            self._pending = [r for r in self._pending if r.client is not client]

    def _read_request(self, client: _Client, group: int) -> _Request:
        """Read and validate a request, so that an invalid request cannot affect other clients."""
        if group >= len(client.groups) or group in client.in_flight:
            raise ValueError(f"Group {group} is invalid or already has a pending request.")
        shared = client.groups[group]
        rows, wanted = shared.asked.tolist()
        indices = shared.wanted[:wanted]
        if not (0 < rows <= len(shared.planes) and 0 < wanted <= len(shared.wanted)):
            raise ValueError(f"Invalid request size: {wanted} logits for {rows} positions.")
        if indices.min() < 0 or indices.max() >= rows * client.actions:
            raise ValueError("A requested logit index is out of range.")
        return _Request(client, group, rows, wanted, self._clock())

    def _accept(self, listener: socket.socket) -> None:
        try:
            connection, _ = listener.accept()
        except OSError:  # the client already disconnected
            return
        try:
            client = self._handshake(connection)
        except Exception as error:  # noqa: BLE001  # report any failure to this client only
            _LOG.warning("Rejecting client: %s", error)
            reason = f"{type(error).__name__}: {error}"
            _send_welcome(connection, Welcome(reason, is_gpu_full(error)))
            connection.close()
            return
        _send_welcome(connection, Welcome())
        self._clients[connection] = client
        self._selector.register(connection, selectors.EVENT_READ)

    def _handshake(self, connection: socket.socket) -> _Client:
        connection.settimeout(HANDSHAKE_TIMEOUT_S)
        received, fds, _, _ = socket.recv_fds(connection, MAX_HANDSHAKE_BYTES, 1)
        try:
            hello = json_decoder(Hello).decode(received)
            tables = tables_for(Config.parse(hello.config))
            if not fds:
                raise ValueError("The handshake did not include a shared memory descriptor.")
            groups = map_group_buffers(fds[0], tables, hello.rows, hello.packed)
        finally:
            for fd in fds:
                os.close(fd)
        if hello.model_key not in self._evaluators:
            used = {client.network for client in self._clients.values()}
            self._evaluators = {
                name: evaluator for name, evaluator in self._evaluators.items() if name in used
            }
            self._seconds_per_row = {
                name: row_s for name, row_s in self._seconds_per_row.items() if name in used
            }
            evaluator = self._load(hello)
            if hello.packed and not evaluator.architecture.outlook:
                raise ValueError("The client sends lookahead features, but the model has none.")
            self._evaluators[hello.model_key] = evaluator
        client = _Client(connection, hello.model_key, groups, tables.actions, hello.urgent)
        if self._pin is not None:
            client.release += [self._pin(group.planes) for group in groups]
        return client


def _send_welcome(connection: socket.socket, welcome: Welcome) -> None:
    with suppress(OSError):
        connection.sendall(msgspec.json.encode(welcome))
