"""Takes clients at a socket and judges what they hand in, each with the network that it names.

A new network is loaded when the first client comes with it; those who still play with another one
go on meanwhile.
"""

import logging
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
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.serving.batching import BatchingPolicy, PendingRequest, next_batch
from ringrift.train.inference.serving.memory import (
    MAX_HANDSHAKE_BYTES,
    GroupBuffers,
    Hello,
    Welcome,
    map_group_buffers,
)
from ringrift.wire.decoding import json_decoder

HANDSHAKE_TIMEOUT_S = 1.0
_LOG = logging.getLogger(__name__)


@dataclass(eq=False, slots=True)
class _Client:
    link: socket.socket
    network: str
    groups: tuple[GroupBuffers, ...]
    actions: int
    judged: set[int] = field(default_factory=set[int])
    """Groups that wait, or are being judged."""
    release: list[Callable[[], None]] = field(default_factory=list[Callable[[], None]])


@dataclass(frozen=True, slots=True)
class _Request:
    client: _Client
    group: int
    rows: int
    wanted: int
    since: float


@dataclass(frozen=True, slots=True)
class _Started:
    requests: list[_Request]
    answers: Callable[[], tuple[Tensor, Tensor]]


class InferenceServer:
    """Judges for all clients of one device.

    With `pin` the device computes on its own: the next batch is started before the last one is
    fetched. `pin` has it read memory by itself, until what it returns is called.
    """

    def __init__(
        self,
        load: Callable[[Hello], Evaluator],
        clock: Callable[[], float],
        rule: BatchingPolicy,
        pin: Callable[[NDArray[np.float32]], Callable[[], None]] | None = None,
    ) -> None:
        self._load, self._clock, self._rule, self._pin = load, clock, rule, pin
        self._networks: dict[str, Evaluator] = {}
        self._clients: dict[socket.socket, _Client] = {}
        self._waiting: list[_Request] = []
        self._started: _Started | None = None
        self._selector = selectors.DefaultSelector()

    def serve(self, listener: socket.socket, parent: int, idle_s: float) -> None:
        """Take clients until `parent` ends, or there has been none for `idle_s`."""
        try:
            self._serve(listener, parent, idle_s)
        finally:
            self._selector.close()
            for link in self._clients:
                link.close()

    def _serve(self, listener: socket.socket, parent: int, idle_s: float) -> None:
        self._selector.register(listener, selectors.EVENT_READ)
        self._selector.register(parent, selectors.EVENT_READ)
        while True:
            wait_s = self._judge()
            if not self._clients:
                wait_s = idle_s
            ready = [key.fileobj for key, _ in self._selector.select(wait_s)]
            if parent in ready or not (ready or self._clients):
                return
            for each in ready:
                if each is listener:
                    self._accept(listener)
                else:
                    self._hear(self._clients[cast(socket.socket, each)])

    def _judge(self) -> float | None:
        """Judge what is due; return how long nothing else will be, None until somebody asks."""
        searching = Counter[str]()
        for client in self._clients.values():
            searching[client.network] += len(client.groups) - len(client.judged)
        waiting = [PendingRequest(r.client.network, r.rows, r.since) for r in self._waiting]
        plan = next_batch(waiting, searching, self._clock(), self._rule)
        before, self._started = self._started, None
        if plan.batch:
            self._started = self._start([self._waiting[i] for i in plan.batch])
            taken = set(plan.batch)
            self._waiting = [r for i, r in enumerate(self._waiting) if i not in taken]
        if before is not None:
            self._deliver(before)
        if self._started is not None and self._pin is None:
            self._deliver(self._started)
            self._started = None
        busy = self._started is not None or bool(plan.batch) or before is not None
        return 0.0 if busy else plan.wait_s

    def _start(self, requests: list[_Request]) -> _Started:
        planes, places, rows = list[Tensor](), list[Tensor](), 0
        for request in requests:
            group = request.client.groups[request.group]
            planes.append(torch.as_tensor(group.planes[: request.rows]))
            wanted = torch.as_tensor(group.wanted[: request.wanted])
            places.append(wanted + rows * request.client.actions)
            rows += request.rows
        network = self._networks[requests[0].client.network]
        return _Started(requests, network.start(planes, torch.cat(places)))

    def _deliver(self, started: _Started) -> None:
        logits, values = (answer.numpy() for answer in started.answers())
        row = place = 0
        for request in started.requests:
            client, group = request.client, request.client.groups[request.group]
            group.values[: request.rows] = values[row : row + request.rows]
            group.logits[: request.wanted] = logits[place : place + request.wanted]
            row, place = row + request.rows, place + request.wanted
            client.judged.discard(request.group)
            with suppress(OSError):  # who is gone is noticed by its link
                client.link.sendall(bytes([request.group]))

    def _hear(self, client: _Client) -> None:
        said = b""
        with suppress(OSError):  # it was killed
            said = client.link.recv(len(client.groups))
        try:
            for group in said:
                self._waiting.append(self._request(client, group))
                client.judged.add(group)
        except ValueError as error:
            _LOG.warning("A client is sent away: %s", error)
            said = b""
        if not said:
            self._selector.unregister(client.link)
            del self._clients[client.link]
            client.link.close()
            for release in client.release:
                release()
            self._waiting = [r for r in self._waiting if r.client is not client]

    def _request(self, client: _Client, group: int) -> _Request:
        """What a client asks; raises ValueError when it cannot be, which could harm the others."""
        if group >= len(client.groups) or group in client.judged:
            raise ValueError(f"it asks for group {group}, which is none, or being judged.")
        shared = client.groups[group]
        rows, wanted = shared.asked.tolist()
        places = shared.wanted[:wanted]
        if not (0 < rows <= len(shared.planes) and 0 < wanted <= len(shared.wanted)):
            raise ValueError(f"it asks for {wanted} logits of {rows} positions.")
        if places.min() < 0 or places.max() >= rows * client.actions:
            raise ValueError("it asks for logits that there are not.")
        return _Request(client, group, rows, wanted, self._clock())

    def _accept(self, listener: socket.socket) -> None:
        try:
            link, _ = listener.accept()
        except OSError:  # it has left again
            return
        try:
            client = self._greet(link)
        except Exception as error:  # noqa: BLE001  # whatever fails is this client's, who is told
            _LOG.warning("A client is refused: %s", error)
            _say(link, f"{type(error).__name__}: {error}")
            link.close()
            return
        _say(link, None)
        self._clients[link] = client
        self._selector.register(link, selectors.EVENT_READ)

    def _greet(self, link: socket.socket) -> _Client:
        link.settimeout(HANDSHAKE_TIMEOUT_S)
        said, handed, _, _ = socket.recv_fds(link, MAX_HANDSHAKE_BYTES, 1)
        try:
            hello = json_decoder(Hello).decode(said)
            tables = tables_for(Config.parse(hello.config))
            if not handed:
                raise ValueError("no memory came with the greeting.")
            groups = map_group_buffers(handed[0], tables, hello.rows)
        finally:
            for fd in handed:
                os.close(fd)
        if hello.model_key not in self._networks:
            used = {client.network for client in self._clients.values()}
            self._networks = {name: it for name, it in self._networks.items() if name in used}
            self._networks[hello.model_key] = self._load(hello)
        client = _Client(link, hello.model_key, groups, tables.actions)
        if self._pin is not None:
            client.release += [self._pin(group.planes) for group in groups]
        return client


def _say(link: socket.socket, refused: str | None) -> None:
    with suppress(OSError):
        link.sendall(msgspec.json.encode(Welcome(refused)))
