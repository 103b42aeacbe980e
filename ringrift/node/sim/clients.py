"""Simulated clients, and what they say to voters: each asks one after the other until answered."""

import random
from collections.abc import Callable
from typing import Literal, Protocol

import msgspec

from ringrift.node.pipeline.expiry import ClaimKey
from ringrift.node.sim.machine import SimulationContext
from ringrift.node.state.results import Result
from ringrift.wire.raft import NO_SESSION, Voters


class Propose(msgspec.Struct, frozen=True):
    """A wish: have a command decided."""

    session: int
    seq: int
    command: bytes


class Read(msgspec.Struct, frozen=True):
    """A wish: read linearizably."""


class Reconfigure(msgspec.Struct, frozen=True):
    """A wish: make these the voters."""

    voters: Voters
    command: bytes


class TransferLeadership(msgspec.Struct, frozen=True):
    """A wish: give leadership to another voter; `choice` (0 to 1) says to which."""

    choice: float


RequestBody = Propose | Read | Reconfigure | TransferLeadership


class Request(msgspec.Struct, frozen=True):
    """A client's wish number `op`."""

    op: int
    wish: RequestBody


class Renew(msgspec.Struct, frozen=True):
    """Renew the leases of a client's claims; nobody answers."""

    claims: tuple[ClaimKey, ...]


class Response(msgspec.Struct, frozen=True):
    """The answer to wish `op`, of a node in its life `life`.

    `how`: "done" (at `index`, with `result` if it was a command), "elsewhere" (ask `leader`),
    "unknown" (ask again), "refused".
    """

    op: int
    life: int
    how: Literal["done", "elsewhere", "unknown", "refused"]
    index: int = 0
    result: Result | None = None
    leader: str | None = None


Reply = Callable[[Response], None]


REQUEST_TIMEOUT_S = 1.5
"""How long a client waits for an answer before it asks another node."""
RETRY_INTERVAL_S = 0.05
"""How long it waits before it asks again when a node knew no answer."""


class Workload(Protocol):
    """What a client does with its time."""

    def next_wish(self) -> RequestBody | None:
        """The next wish, None for nothing just now."""
        ...

    def told(self, told: Response) -> None:
        """The last wish was done, or refused."""
        ...

    def pause(self) -> float:
        """Seconds until the next wish."""
        ...


class Client:
    """Asks for its habit's wishes, one after the other, each until it is answered."""

    def __init__(
        self, name: str, world: SimulationContext, rng: random.Random, habit: Workload
    ) -> None:
        self.name = name
        self.leader_hint: str | None = None
        self._world, self._rng, self._habit = world, rng, habit
        self._op = 0
        self._wish: RequestBody | None = None
        self._attempt = 0
        world.network.register(name, self.deliver)
        world.events.call_later(rng.uniform(0.0, 0.5), self._next)

    def send(self, message: object) -> None:
        """Send something that needs no answer to whoever led last."""
        if self.leader_hint is not None:
            self._world.network.send(self.name, self.leader_hint, message)

    def deliver(self, sender: str, message: object) -> None:
        """Take a node's answer."""
        assert isinstance(message, Response)
        # The answer of a life that has ended is lost with its connection.
        if message.op != self._op or message.life != self._world.machines[sender].boot:
            return
        if self._wish is None:
            return
        if self._world.trace.verbose:
            self._world.trace.add_detail(self.name, f"hears of {sender}: {message}")
        if message.how in ("done", "refused"):
            self._done(sender, self._wish, message)
        else:
            self.leader_hint = message.leader if message.leader != sender else None
            self._wait(RETRY_INTERVAL_S)

    def _done(self, node: str, wish: RequestBody, told: Response) -> None:
        self.leader_hint, self._wish = node, None
        observer = self._world.monitor
        match wish:
            case Propose() | Reconfigure() if told.result is not None:
                observer.on_write_return(self._op, node, told.index, told.result)
            case Read():
                observer.on_read_return(self._op, node, told.index)
            case Reconfigure():
                observer.on_reject(self._op)
            case _:
                pass
        self._habit.told(told)
        self._world.events.call_later(self._habit.pause(), self._next)

    def _next(self) -> None:
        if self._world.events.now > self._world.last_request_at:
            return
        wish = self._habit.next_wish()
        if wish is None:
            self._world.events.call_later(self._habit.pause(), self._next)
            return
        self._op, self._wish = next(self._world.request_ids), wish
        observer = self._world.monitor
        match wish:
            case Propose():
                observer.on_write_call(self._op, wish.session, wish.seq, wish.command)
            case Reconfigure():
                observer.on_write_call(self._op, NO_SESSION, 0, wish.command)
            case Read():
                observer.on_read_call(self._op)
            case TransferLeadership():
                pass
        self._ask(wish)

    def _ask(self, wish: RequestBody) -> None:
        target = self.leader_hint or self._rng.choice(list(self._world.machines))
        if self._world.trace.verbose:
            self._world.trace.add_detail(self.name, f"asks {target} for wish {self._op}: {wish}")
        self._world.network.send(self.name, target, Request(self._op, wish))
        self._wait(REQUEST_TIMEOUT_S)

    def _wait(self, seconds: float) -> None:
        """Ask again after some seconds, unless anything else happens before."""
        self._attempt += 1
        self._world.events.call_later(
            seconds, self._again, self._attempt, seconds == REQUEST_TIMEOUT_S
        )

    def _again(self, attempt: int, silent: bool) -> None:
        if attempt != self._attempt or self._wish is None:
            return
        if silent:
            self.leader_hint = None
        if not isinstance(self._wish, TransferLeadership):
            self._world.monitor.on_retry(self._op)
        self._ask(self._wish)
