"""Joins the cluster with what this machine can do, then obeys what is wanted of this node.

Draining is obeyed by the worker, which looks at the mode before every claim; its deadline is judged
here. So is a restart: the process ends with the code that its sentinel answers with a start.
"""

import os
import secrets
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec
from msgspec import UNSET

from ringrift.build import build_id
from ringrift.node.health.machine import GpuReading, query_gpus, torch_can_use_gpus
from ringrift.node.raft.replica import CommitResult, Replica, ReplicaError
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.limits import usable_cores, usable_memory
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.node.runtime.profile import sanitize_name
from ringrift.node.runtime.settings import Settings, WorkerSettings
from ringrift.node.state import formats
from ringrift.node.state.charter import Timing
from ringrift.node.state.commands import Command, CommandError, JoinMember, LeaveCluster, SetTiming
from ringrift.node.state.formats import EXIT_REASONS, REPLICA_TRACKING, SAFE_OPERATIONS
from ringrift.node.state.members import Abilities, Boot, Reach
from ringrift.node.state.results import Refused
from ringrift.node.worker.admission import Slots, plan_slots
from ringrift.node.worker.devices import VISIBLE_DEVICES_VARIABLE, GpuAllocator, select_visible_gpus

LEAVE_TIMEOUT_S = 2.0
POLL_INTERVAL_S = 1.0


def detect_slots(settings: WorkerSettings) -> Slots:
    """How much may compute here at once."""
    memory = usable_memory().total_bytes
    return plan_slots(usable_cores(), settings.slots, settings.threads_per_slot, memory)


def find_gpu_model(
    found: Sequence[GpuReading], chosen: str | None, finds: Callable[[], bool] = torch_can_use_gpus
) -> tuple[str | None, str]:
    """The model of the cards that children can compute on here, or None and why there is none.

    `chosen` is what an operator names by `VISIBLE_DEVICES_VARIABLE`, and `finds` asks PyTorch whether it finds any.
    """
    if not found:
        return None, "none answers"
    names = select_visible_gpus(found, chosen)
    if not names:
        return None, f"{VISIBLE_DEVICES_VARIABLE} names none of them"
    if not finds():
        return None, "PyTorch cannot use them: see `ringrift doctor`"
    return next(card.name for card in found if card.matches(names[0])), ""


def detect_devices(boot: Boot) -> GpuAllocator:
    """What a node that said this of itself has its children compute on."""
    there = select_visible_gpus(query_gpus(), os.environ.get(VISIBLE_DEVICES_VARIABLE))
    return GpuAllocator(there, cuda_available=boot.abilities.gpu is not None)


def node_name(settings: Settings, node_id: str | None = None) -> str:
    """The name for people: the profile's, the one this node was created or let in under, or the
    machine's own."""
    given = "" if node_id is None else node_id.rpartition("-")[0]
    return sanitize_name(settings.node.name or given or socket.gethostname().split(".")[0])


def build_boot(settings: Settings, boot: int, reach: Reach) -> Boot:
    """What the node says of itself when its boot of this number begins.

    To people it says so where its profile wants graphics cards and it has none.
    """
    gpu, why = find_gpu_model(query_gpus(), os.environ.get(VISIBLE_DEVICES_VARIABLE))
    if settings.node.gpu and gpu is None:
        told = f"Profile {settings.profile} is for machines with NVIDIA cards, and here {why}."
        with suppress(OSError):  # its terminal may be gone
            print(f"{told} This node works on its processor.", flush=True)
    abilities = Abilities(
        kinds=settings.worker.kinds,
        slots=detect_slots(settings.worker).total,
        cores=usable_cores(),
        memory_bytes=usable_memory().total_bytes,
        gpu=gpu,
    )
    return Boot(
        boot=boot,
        nonce=secrets.token_hex(16),
        version=build_id(),
        supports=formats.NEWEST,
        abilities=abilities,
        reach=reach,
        ephemeral=settings.node.ephemeral,
        instance=settings.node.instance_id or UNSET,
    )


class MembershipError(RuntimeError):
    """The cluster does not take this node, in one sentence."""


@dataclass(slots=True)
class Membership:
    """Joins, then watches this node's own row.

    `timing` is what this boot was started with, `reach()` how this node is reached now, `signs()`
    whether it can sign certificates. `on_reset(name)` closes a circuit of this
    node, and all for None. `has_gpu()` is whether one of its graphics cards still works.
    """

    join: JoinMember
    timing: Timing
    replica: Replica
    propose: Callable[[Command], Awaitable[CommitResult]]
    reach: Callable[[], Reach]
    can_sign: Callable[[], bool]
    wakeup: Wakeup
    on_restart: Callable[[], None]
    on_reset: Callable[[str | None], None]
    clock: Clock
    has_gpu: Callable[[], bool] = lambda: True
    _started_with: int | None = None
    _resets: int = 0
    _drains_since: float | None = None
    _leaving: bool = False

    @property
    def must_stop_jobs(self) -> bool:
        """Whether what runs is to be handed in: it drains, and its deadline, if any, has passed."""
        row = self.replica.state.members.rows.get(self.join.node)
        if row is None or row.mode != "draining":
            return False
        if row.deadline_s is None:
            return True
        since = self._drains_since
        return since is not None and self.clock.now() - since >= row.deadline_s

    @property
    def is_active(self) -> bool:
        """Whether this node is wanted to work (not before it has joined)."""
        row = self.replica.state.members.rows.get(self.join.node)
        return self._started_with is not None and row is not None and row.is_schedulable

    async def run(self, pulse: LoopReporter) -> None:
        """Be a member until cancelled."""
        await self._join(self._life())
        await self._settle_timing()
        members = self.replica.state.members
        if self._started_with is None:
            self._started_with = members.rows[self.join.node].restart_generation
            self._resets = members.rows[self.join.node].circuits_generation
        while True:
            await self._tell_changes()
            row = self.replica.state.members.rows[self.join.node]
            mode = self.replica.state.node_mode(self.join.node)
            if row.mode != "draining":
                self._drains_since = None
            elif self._drains_since is None:
                self._drains_since = self.clock.now()
            pulse.report({"mode": mode, "restart_generation": row.restart_generation}, mode)
            if row.restart_generation > self._started_with:
                self.on_restart()
            if row.circuits_generation > self._resets:
                one = row.circuit if row.circuits_generation == self._resets + 1 else UNSET
                self._resets = row.circuits_generation
                self.on_reset(None if one is UNSET else one)
            await self.wakeup.wait(POLL_INTERVAL_S)

    async def leave(self) -> None:
        """Leave the cluster if this node is ephemeral. If no leader responds, it expires later."""
        state, node = self.replica.state, self.join.node
        row = state.members.rows.get(node)
        if row is None or not row.expires or state.charter.current.format < SAFE_OPERATIONS:
            return
        self._leaving = True
        with self.clock.move_on_after(LEAVE_TIMEOUT_S), suppress(ReplicaError, CommandError):
            await self.propose(LeaveCluster(node=node, boot=self.join.life.boot, by=node))

    def _life(self) -> Boot:
        """What this node says of itself now, as far as the state takes it."""
        life = msgspec.structs.replace(self.join.life, reach=self.reach())
        row = self.replica.state.members.rows.get(self.join.node)
        if row is not None and row.ephemeral and row.role == "node":
            life = msgspec.structs.replace(life, ephemeral=True)
        if not self.has_gpu():
            able = msgspec.structs.replace(life.abilities, gpu=None)
            life = msgspec.structs.replace(life, abilities=able)
        if self.replica.state.charter.current.format < SAFE_OPERATIONS:
            life = msgspec.structs.replace(
                life, instance=UNSET, data=UNSET, port_offset=UNSET, root=UNSET
            )
        if self.replica.state.charter.current.format < EXIT_REASONS:
            life = msgspec.structs.replace(life, after=UNSET)
        if self.replica.state.charter.current.format >= REPLICA_TRACKING:
            return msgspec.structs.replace(life, signs=self.can_sign())
        return msgspec.structs.replace(life, ephemeral=UNSET)

    async def _join(self, life: Boot) -> None:
        result = (await self.propose(msgspec.structs.replace(self.join, life=life))).result
        if isinstance(result, Refused):
            raise MembershipError(result.reason)

    async def _tell_changes(self) -> None:
        """Update this node's record if it changed, or if it expired during a partition."""
        row, life = self.replica.state.members.rows[self.join.node], self._life()
        outdated = row.life != life or row.left is not None
        if outdated and row.boot == life.boot and not self._leaving:
            await self._join(life)

    async def _settle_timing(self) -> None:
        """Have what the cluster was created with agreed on, once: by its first member."""
        charter = self.replica.state.charter
        if not charter.rows and charter.current.timing != self.timing:
            await self.propose(SetTiming(timing=self.timing, by=self.join.node))
