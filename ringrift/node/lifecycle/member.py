"""Register this node's capabilities with the cluster and apply operator requests.

The worker checks the node's mode before every claim. This module tracks the drain deadline and
handles requests to restart the node or reset its circuit breakers.
"""

import os
import secrets
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec
from msgspec import UNSET

from ringrift.base.clock import Clock
from ringrift.base.limits import detect_usable_cores, detect_usable_memory
from ringrift.build import build_id
from ringrift.cluster.state import formats
from ringrift.cluster.state.commands import (
    Command,
    CommandError,
    JoinMember,
    LeaveCluster,
    SetTiming,
)
from ringrift.cluster.state.members import Abilities, Boot, Reach
from ringrift.cluster.state.results import Refused
from ringrift.node.health.host import torch_can_use_gpus
from ringrift.node.raft.replica import CommitResult, Replica, ReplicaError
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.node.runtime.speed import measure_core_gflops
from ringrift.node.worker.admission import Slots, plan_slots
from ringrift.node.worker.devices import VISIBLE_DEVICES_VARIABLE, GpuAllocator, select_visible_gpus
from ringrift.settings.profile import sanitize_name
from ringrift.settings.schema import GpuSettings, Settings, WorkerSettings
from ringrift.train.base.nvml import GpuReading, query_gpus
from ringrift.wire.join import Timing

LEAVE_TIMEOUT_S = 2.0
POLL_INTERVAL_S = 1.0


def detect_slots(settings: WorkerSettings) -> Slots:
    """Return the job slots that this machine's cores and memory allow."""
    memory = detect_usable_memory().total_bytes
    return plan_slots(detect_usable_cores(), settings.slots, settings.threads_per_slot, memory)


def find_gpu_model(
    gpus: Sequence[GpuReading],
    visible: str | None,
    cuda_works: Callable[[], bool] = torch_can_use_gpus,
) -> tuple[str | None, str]:
    """Return `(GPU model, "")`, or `(None, reason)` if jobs cannot use a GPU.

    Args:
        gpus: The GPUs reported by the driver.
        visible: The value of `CUDA_VISIBLE_DEVICES`.
        cuda_works: Returns whether PyTorch can use a GPU.
    """
    if not gpus:
        return None, "none was detected"
    names = select_visible_gpus(gpus, visible)
    if not names:
        return None, f"{VISIBLE_DEVICES_VARIABLE} selects none of them"
    if not cuda_works():
        return None, "PyTorch cannot use them (see `ringrift doctor`)"
    return next(device.name for device in gpus if device.matches(names[0])), ""


def detect_devices(boot: Boot, settings: GpuSettings | None = None) -> GpuAllocator:
    """Return an allocator for the visible GPUs, enabled only if `boot` advertises a GPU."""
    devices = select_visible_gpus(query_gpus(), os.environ.get(VISIBLE_DEVICES_VARIABLE))
    return GpuAllocator(devices, cuda_available=boot.abilities.gpu is not None, settings=settings)


def add_measurements(abilities: Abilities, devices: GpuAllocator) -> Abilities:
    """Return `abilities` with the speeds and GPU memory that have been measured so far."""
    return msgspec.structs.replace(
        abilities,
        core_gflops=measure_core_gflops(),
        gpu_gflops=devices.gflops or UNSET,
        gpu_memory_bytes=devices.memory_bytes or UNSET,
    )


def node_name(settings: Settings, node_id: str | None = None) -> str:
    """Return the display name from the profile, the node ID or the host name, in that order."""
    given = "" if node_id is None else node_id.rpartition("-")[0]
    return sanitize_name(settings.node.name or given or socket.gethostname().split(".")[0])


def build_boot(settings: Settings, boot: int, reach: Reach) -> Boot:
    """Build the record that advertises this boot to the cluster.

    Print a warning if the profile expects a GPU but none is usable.
    """
    gpu, reason = find_gpu_model(query_gpus(), os.environ.get(VISIBLE_DEVICES_VARIABLE))
    if settings.node.gpu and gpu is None:
        warning = f"Profile {settings.profile} expects NVIDIA GPUs, but {reason}."
        with suppress(OSError):  # the terminal may be closed
            print(f"{warning} Falling back to the CPU.", flush=True)
    abilities = Abilities(
        kinds=settings.worker.kinds,
        slots=detect_slots(settings.worker).total,
        cores=detect_usable_cores(),
        memory_bytes=detect_usable_memory().total_bytes,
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
    """The cluster rejected this node's registration."""


@dataclass(slots=True)
class Membership:
    """The background loop that registers this node and watches its member record.

    Attributes:
        timing: The timing preset that this boot uses.
        reach: Returns the node's current addresses and reachability.
        can_sign: Returns whether the node can sign certificates.
        on_reset: Resets the named circuit breaker, or all breakers for None.
        has_gpu: Returns whether at least one GPU still works.
        measure: Returns the node's abilities with its measured speeds added.
        limit_format: Returns the newest state format to announce, given the active format.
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
    measure: Callable[[Abilities], Abilities] = lambda abilities: abilities
    limit_format: Callable[[int], int] = lambda active: formats.NEWEST
    _initial_generation: int | None = None
    _resets: int = 0
    _draining_since: float | None = None
    _leaving: bool = False

    @property
    def must_stop_jobs(self) -> bool:
        """Whether the node is draining and its deadline, if any, has passed."""
        row = self.replica.state.members.rows.get(self.join.node)
        if row is None or row.mode != "draining":
            return False
        if row.deadline_s is None:
            return True
        since = self._draining_since
        return since is not None and self.clock.now() - since >= row.deadline_s

    @property
    def is_active(self) -> bool:
        """Whether the node has registered and may claim work."""
        row = self.replica.state.members.rows.get(self.join.node)
        return self._initial_generation is not None and row is not None and row.is_schedulable

    async def run(self, reporter: LoopReporter) -> None:
        """Register the node, then apply changes to its member record until cancelled."""
        await self._join(self._build_boot_record())
        await self._commit_initial_timing()
        members = self.replica.state.members
        if self._initial_generation is None:
            self._initial_generation = members.rows[self.join.node].restart_generation
            self._resets = members.rows[self.join.node].circuits_generation
        while True:
            await self._publish_changes()
            row = self.replica.state.members.rows[self.join.node]
            mode = self.replica.state.node_mode(self.join.node)
            if row.mode != "draining":
                self._draining_since = None
            elif self._draining_since is None:
                self._draining_since = self.clock.now()
            reporter.report({"mode": mode, "restart_generation": row.restart_generation}, mode)
            if row.restart_generation > self._initial_generation:
                self.on_restart()
            if row.circuits_generation > self._resets:
                circuit = row.circuit if row.circuits_generation == self._resets + 1 else UNSET
                self._resets = row.circuits_generation
                self.on_reset(None if circuit is UNSET else circuit)
            await self.wakeup.wait(POLL_INTERVAL_S)

    async def leave(self) -> None:
        """Leave the cluster if this node is ephemeral.

        If no leader responds, the membership expires later instead.
        """
        state, node = self.replica.state, self.join.node
        row = state.members.rows.get(node)
        if row is None or not row.expires:
            return
        self._leaving = True
        with self.clock.move_on_after(LEAVE_TIMEOUT_S), suppress(ReplicaError, CommandError):
            await self.propose(LeaveCluster(node=node, boot=self.join.boot_record.boot, by=node))

    def _build_boot_record(self) -> Boot:
        """Return the current boot record, omitting fields that the state format lacks."""
        state, boot = self.replica.state, self.join.boot_record
        abilities = self.measure(boot.abilities)
        if not self.has_gpu():
            abilities = msgspec.structs.replace(abilities, gpu=None)
        record = msgspec.structs.replace(
            boot,
            abilities=abilities,
            reach=self.reach(),
            signs=self.can_sign(),
            supports=self.limit_format(state.parameters.current.format),
        )
        row = state.members.rows.get(self.join.node)
        if row is not None and row.ephemeral and row.role == "node":
            record = msgspec.structs.replace(record, ephemeral=True)
        return state.parameters.omit_newer_fields(record)

    async def _join(self, record: Boot) -> None:
        while True:
            result = (
                await self.propose(msgspec.structs.replace(self.join, boot_record=record))
            ).result
            if not isinstance(result, Refused):
                return
            # While the command was in flight, a chosen relay may have become unreachable, or this
            # node may have learned the active format.
            refused, record = record, self._build_boot_record()
            if record == refused:
                raise MembershipError(result.reason)

    async def _publish_changes(self) -> None:
        """Update this node's record if it changed, or if it expired during a partition."""
        row, record = self.replica.state.members.rows[self.join.node], self._build_boot_record()
        outdated = row.boot_record != record or row.left is not None
        if outdated and row.boot == record.boot and not self._leaving:
            await self._join(record)

    async def _commit_initial_timing(self) -> None:
        """Commit the timing preset of a cluster that 0.6.0 or earlier created and never started."""
        parameters = self.replica.state.parameters
        if not parameters.rows and parameters.current.timing != self.timing:
            await self.propose(SetTiming(timing=self.timing, by=self.join.node))
