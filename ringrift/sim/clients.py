"""Simulated clients and the messages they exchange with voters."""

import random
from collections.abc import Callable
from typing import Literal, Protocol

import msgspec

from ringrift.cluster.pipeline.cluster.expiry import ClaimKey
from ringrift.cluster.state.results import Result
from ringrift.sim.machine import SimulationContext
from ringrift.wire.raft import NO_SESSION, Voters


class Propose(msgspec.Struct, frozen=True):
    """A request to commit a command."""

    session: int
    seq: int
    command: bytes


class Read(msgspec.Struct, frozen=True):
    """A request for a linearizable read."""


class Reconfigure(msgspec.Struct, frozen=True):
    """A request to change the set of voters."""

    voters: Voters
    command: bytes


class TransferLeadership(msgspec.Struct, frozen=True):
    """A request to transfer leadership. `choice` (0 to 1) selects the target voter."""

    choice: float


RequestBody = Propose | Read | Reconfigure | TransferLeadership


class Request(msgspec.Struct, frozen=True):
    """A client request with its operation ID."""

    op: int
    body: RequestBody


class Renew(msgspec.Struct, frozen=True):
    """A one-way message that renews the leases on a client's claims."""

    claims: tuple[ClaimKey, ...]


class Response(msgspec.Struct, frozen=True):
    """A node's response to operation `op`, tagged with the node's boot.

    `status` is "done" (at `index`, with `result` for a command), "redirect" (retry on `leader`),
    "unknown" (retry) or "refused".
    """

    op: int
    boot: int
    status: Literal["done", "redirect", "unknown", "refused"]
    index: int = 0
    result: Result | None = None
    leader: str | None = None


Reply = Callable[[Response], None]


REQUEST_TIMEOUT_S = 1.5
"""Time that a client waits for a response before trying another node."""
RETRY_INTERVAL_S = 0.05
"""Delay before retrying after a redirect or an unknown outcome."""


class Workload(Protocol):
    """A generator of requests for one client."""

    def next_request(self) -> RequestBody | None:
        """Return the next request, or None to skip this turn."""
        ...

    def on_response(self, response: Response) -> None:
        """Handle the completion or rejection of the last request."""
        ...

    def next_delay(self) -> float:
        """Return the delay in seconds before the next request."""
        ...


class Client:
    """A client that sends its workload's requests one at a time, retrying each to completion."""

    def __init__(
        self, name: str, context: SimulationContext, rng: random.Random, workload: Workload
    ) -> None:
        self.name = name
        self.leader_hint: str | None = None
        self._context, self._rng, self._workload = context, rng, workload
        self._op = 0
        self._pending: RequestBody | None = None
        self._attempt = 0
        context.network.register(name, self.deliver)
        context.events.call_later(rng.uniform(0.0, 0.5), self._start_next_request)

    def send(self, message: object) -> None:
        """Send a one-way message to the last known leader."""
        if self.leader_hint is not None:
            self._context.network.send(self.name, self.leader_hint, message)

    def deliver(self, sender: str, message: object) -> None:
        """Process a node's response."""
        assert isinstance(message, Response)
        # A response from an earlier boot is lost along with its connection.
        if message.op != self._op or message.boot != self._context.machines[sender].boot:
            return
        if self._pending is None:
            return
        if self._context.trace.verbose:
            self._context.trace.add_detail(self.name, f"receives from {sender}: {message}")
        if message.status in ("done", "refused"):
            self._complete_request(sender, self._pending, message)
        else:
            self.leader_hint = message.leader if message.leader != sender else None
            self._schedule_retry(RETRY_INTERVAL_S)

    def _complete_request(self, node: str, body: RequestBody, response: Response) -> None:
        self.leader_hint, self._pending = node, None
        monitor = self._context.monitor
        match body:
            case Propose() | Reconfigure() if response.result is not None:
                monitor.on_write_return(self._op, node, response.index, response.result)
            case Read():
                monitor.on_read_return(self._op, node, response.index)
            case Reconfigure():
                monitor.on_reject(self._op)
            case _:
                pass
        self._workload.on_response(response)
        self._context.events.call_later(self._workload.next_delay(), self._start_next_request)

    def _start_next_request(self) -> None:
        if self._context.events.now > self._context.last_request_at:
            return
        body = self._workload.next_request()
        if body is None:
            self._context.events.call_later(self._workload.next_delay(), self._start_next_request)
            return
        self._op, self._pending = next(self._context.request_ids), body
        monitor = self._context.monitor
        match body:
            case Propose():
                monitor.on_write_call(self._op, body.session, body.seq, body.command)
            case Reconfigure():
                monitor.on_write_call(self._op, NO_SESSION, 0, body.command)
            case Read():
                monitor.on_read_call(self._op)
            case TransferLeadership():
                pass
        self._send_request(body)

    def _send_request(self, body: RequestBody) -> None:
        target = self.leader_hint or self._rng.choice(list(self._context.machines))
        if self._context.trace.verbose:
            self._context.trace.add_detail(
                self.name, f"sends request {self._op} to {target}: {body}"
            )
        self._context.network.send(self.name, target, Request(self._op, body))
        self._schedule_retry(REQUEST_TIMEOUT_S)

    def _schedule_retry(self, seconds: float) -> None:
        """Schedule a retry, replacing any retry that is already scheduled."""
        self._attempt += 1
        self._context.events.call_later(
            seconds, self._retry, self._attempt, seconds == REQUEST_TIMEOUT_S
        )

    def _retry(self, attempt: int, timed_out: bool) -> None:
        if attempt != self._attempt or self._pending is None:
            return
        if timed_out:
            self.leader_hint = None
        if not isinstance(self._pending, TransferLeadership):
            self._context.monitor.on_retry(self._op)
        self._send_request(self._pending)
