"""Replicate needed files and delete unneeded ones.

Each node independently scans the replicated state, fetches the files assigned to it and reports the
files that it holds. This is rate-limited to leave network and disk bandwidth for jobs.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.format import plural
from ringrift.cluster.state.commands import Command, ReportFiles
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.backup.contents import select_essential_files
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.data.departure import DepartureRule, DepartureScan
from ringrift.node.data.disk_budget import DiskBudget
from ringrift.node.data.placement import (
    ReplicaPlacement,
    ReplicaScan,
    RetentionPolicy,
    select_for_deletion,
)
from ringrift.node.data.stranded import FILE_KIND_LABELS
from ringrift.node.data.thinning import order_for_thinning
from ringrift.node.data.transfer import locate_blob
from ringrift.node.membership.liveness import REPLICATION_TIMEOUT_S, find_down_nodes
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.wire.problems import kinds
from ringrift.wire.views import FilesAtRiskView, MetricValue, ReplicasView

MIN_SCAN_INTERVAL_S = 5.0
MAX_SCAN_INTERVAL_S = 30.0
SCAN_INTERVAL_S_PER_FILE = 0.0005
"""Time between scans that find nothing to transfer. It limits them to about 1% of a core."""
FILES_PER_CHECKPOINT = 250
"""The number of files to scan before yielding to the event loop."""
MAX_TRANSFERS_PER_ROUND = 32
"""The number of files to transfer before reporting the new replicas."""
MAX_FILES_PER_REPORT = 512
REMOUNT_TIMEOUT_S = 600.0
"""Delay before reporting that most local files are missing, in case a disk is remounted."""
FETCH_OVERDUE_S = 20.0
"""A sole copy that no peer has fetched within this time is uploaded instead."""
LOSS_EFFECT = f"after {REMOUNT_TIMEOUT_S / 60:.0f} min, files without another copy count as lost"


@dataclass(slots=True)
class Replication:
    """The background loop that fetches this node's replicas and reports them to the cluster.

    Attributes:
        unreachable: Returns the nodes that cannot be reached.
        full: Returns the nodes whose disks are full, which may include this node.
        fetch: Downloads a file.
        publish: Uploads a file and returns whether it succeeded.
        bytes_per_s: The limit on the average transfer rate.
        confirm: Returns those of the given keepers that confirm their copies of a node's files.
        statuses: Returns each peer's liveness according to gossip.
        backed_up: Returns the files in a backup that outlives this machine.
        needed: The files that work may read. Each scan updates this and the attributes below.
        obsolete: Optimizer states that no training job will resume from.
        files_at_risk: The files that would be lost with each node's disk.
        replicas: The replica counts, or None if unknown.
    """

    me: str
    state: Callable[[], ClusterState]
    store: BlobStore
    unreachable: Callable[[], AbstractSet[str]]
    full: Callable[[], AbstractSet[str]]
    fetch: Callable[[str], Awaitable[object]]
    publish: Callable[[str], Awaitable[bool]]
    propose: Callable[[Command], Awaitable[CommitResult]]
    clock: Clock
    blocking: BlockingRunner
    bytes_per_s: float
    wakeup: Wakeup
    confirm: Callable[[str, Iterable[str]], Awaitable[AbstractSet[str]]]
    statuses: Callable[[], Mapping[str, MemberStatus]] = dict[str, MemberStatus]
    backed_up: Callable[[], AbstractSet[str]] = frozenset[str]
    needed: AbstractSet[str] = frozenset()
    obsolete: frozenset[str] = frozenset()
    files_at_risk: dict[str, FilesAtRiskView] = field(default_factory=dict[str, FilesAtRiskView])
    replicas: ReplicasView | None = None
    _drained: dict[str, Member] = field(default_factory=dict[str, Member])
    _copied: int = 0
    _scans: int = 0
    _error: str = ""
    _failed: dict[str, int] = field(default_factory=dict[str, int])
    _waiting_since: dict[str, float] = field(default_factory=dict[str, float])
    _missing_since: float | None = None

    @property
    def drained(self) -> frozenset[str]:
        """The draining nodes that may go."""
        # Every change replaces the row, so this excludes a node that was active since its scan.
        rows = self.state().members.rows
        return frozenset(node for node, row in self._drained.items() if rows.get(node) is row)

    def count_files_at_risk(self) -> int:
        """Return the number of files that would be lost with this node's disk."""
        files = self.files_at_risk.get(self.me)
        return 0 if files is None else files.count

    def retention_policy(
        self, in_use: Iterable[str], spare_bytes: int, budget: DiskBudget | None = None
    ) -> RetentionPolicy:
        """Return a policy that keeps needed and `in_use` files, plus `spare_bytes` of extras."""
        in_use = set(in_use)
        is_short = budget is not None and budget.shortfall_bytes > 0
        former = order_for_thinning(self.state()) if is_short else []
        thinnable = [sha256 for sha256 in former if sha256 not in in_use]
        return RetentionPolicy(self.needed | in_use, self.obsolete, spare_bytes, budget, thinnable)

    async def run(self, reporter: LoopReporter) -> None:
        """Scan for missing replicas, transfer files and report local changes until cancelled."""
        while True:
            scan, departures = await self._scan()
            is_confirming = await self._update_drained(departures)
            unconfirmed = self._list_unconfirmed_nodes(scan)
            self.replicas = None if unconfirmed else _summarize_replicas(scan, departures)
            reason = self._describe_status(scan)
            problem = (
                None
                if self._missing_since is None
                else kinds.FILES_MISSING.build(reason, so=LOSS_EFFECT)
            )
            metrics = self._collect_metrics(scan)
            reporter.report(metrics, reason, healthy=not scan.unavailable, problem=problem)
            await self._report_files(scan.has, await self._confirm_missing(scan))
            self._error = ""
            await self._push(scan)
            await self._report_files(await self._fetch(scan.fetch), [])
            is_waiting = bool(self._waiting_since or unconfirmed) or is_confirming
            is_busy = is_waiting or bool(scan.fetch or scan.push)
            idle_s = 0.0 if is_busy else scan.files.total() * SCAN_INTERVAL_S_PER_FILE
            await self.clock.sleep(max(MIN_SCAN_INTERVAL_S, idle_s))
            if not is_waiting:
                await self.wakeup.wait(MAX_SCAN_INTERVAL_S)

    async def _scan(self) -> tuple[ReplicaScan, DepartureScan]:
        state = self.state()
        unreachable = self.unreachable() | find_down_nodes(self.statuses(), REPLICATION_TIMEOUT_S)
        rule = DepartureRule.from_state(state, unreachable, self.full(), self.backed_up())
        departures = DepartureScan(state, rule)
        # Read optimizer states before the scan, so that any added during it are not obsolete.
        optimizer_states = {model.provenance.state for model in state.models.rows.values()}
        local = await self.blocking(self.store.hashes)
        placement = ReplicaPlacement.from_state(state, unreachable, self.full())
        scan = ReplicaScan(state, self.me, local, unreachable, placement)
        # Unlike a set, a dict of strings is not visited by the garbage collector.
        needed: dict[str, None] = {}
        stored: list[str] = []
        # List files after finding the idle nodes, so that their last results are included.
        files = state.needed_files()
        while batch := list(islice(files, FILES_PER_CHECKPOINT)):
            scan.add_files(batch)
            departures.add_files(batch)
            needed |= dict.fromkeys(file.sha256 for file in batch)
            stored += [file.sha256 for file in batch if file.sha256 in local]
            await trio.lowlevel.checkpoint()
        self.needed = needed.keys()
        self.obsolete = frozenset(
            sha256 for sha256 in optimizer_states if sha256 and sha256 not in needed
        )
        self.files_at_risk = departures.summarize()
        await self._verify_next_file(stored)
        return scan, departures

    async def _update_drained(self, departures: DepartureScan) -> bool:
        """Decide which nodes may go. Return whether any of them waits only for its keepers."""
        ready = departures.list_ready()
        self._drained = {node: self._drained[node] for node in self.drained.intersection(ready)}
        for node in ready:
            if node not in self._drained:
                confirmed = await self.confirm(node, departures.list_keepers(node))
                if departures.may_go(node, confirmed):
                    self._drained[node] = departures.idle[node]
        return len(self._drained) < len(ready)

    async def _verify_next_file(self, files: list[str]) -> None:
        """Verify one file per scan, round-robin. A corrupt file is deleted and replicated again."""
        self._scans += 1
        if files:
            sha256 = files[self._scans % len(files)]
            try:
                await self.blocking(lambda: self.store.scrub([sha256]))
            except BlobError as error:
                self._error = str(error)

    async def _fetch(self, wanted: list[tuple[int, str]]) -> list[str]:
        """Fetch a batch of files, with previously failed ones last. Return the fetched hashes."""
        fetched = list[str]()
        self._failed = {sha256: self._failed.get(sha256, 0) for _, sha256 in wanted}
        order = sorted(wanted, key=lambda entry: (self._failed[entry[1]], *entry))
        for _, sha256 in order[:MAX_TRANSFERS_PER_ROUND]:
            if self.me in self.full():
                break
            try:
                await self.fetch(sha256)
            except BlobError as error:
                self._error = str(error)
                self._failed[sha256] += 1
                continue
            fetched.append(sha256)
            self._copied += 1
            size = locate_blob(self.state(), sha256).bytes or 0
            await self.clock.sleep(size / self.bytes_per_s)
        return fetched

    async def _push(self, scan: ReplicaScan) -> None:
        """Upload files that peers cannot fetch, or have not fetched in time."""
        now = self.clock.now()
        self._waiting_since = {
            sha256: self._waiting_since.get(sha256, now) for sha256 in scan.awaiting_fetch
        }
        overdue = [
            sha256 for sha256, at in self._waiting_since.items() if now - at >= FETCH_OVERDUE_S
        ]
        for sha256 in [*scan.push, *overdue][:MAX_TRANSFERS_PER_ROUND]:
            if await self.publish(sha256):
                size = locate_blob(self.state(), sha256).bytes or 0
                await self.clock.sleep(size / self.bytes_per_s)
            elif self.clock.now() - now >= MAX_SCAN_INTERVAL_S:
                break

    async def _report_files(self, has: list[str], lacks: list[str]) -> None:
        """Report the files that this node gained and lost."""
        for start in range(0, max(len(has), len(lacks)), MAX_FILES_PER_REPORT):
            part = slice(start, start + MAX_FILES_PER_REPORT)
            command = ReportFiles(node=self.me, has=tuple(has[part]), lacks=tuple(lacks[part]))
            await self.propose(command)

    async def _confirm_missing(self, scan: ReplicaScan) -> list[str]:
        """Recheck and return the missing files, or none while the disk appears to be unmounted."""
        missing = await self.blocking(
            lambda: [sha256 for sha256 in scan.lacks if not self.store.has(sha256)]
        )
        now = self.clock.now()
        self._missing_since = (
            None if len(missing) <= len(scan.local) else self._missing_since or now
        )
        awaiting_remount = (
            self._missing_since is not None and now - self._missing_since < REMOUNT_TIMEOUT_S
        )
        return [] if awaiting_remount else missing

    def _list_unconfirmed_nodes(self, scan: ReplicaScan) -> list[str]:
        unknown = {node for node, seen in self.statuses().items() if seen.status == "unknown"}
        return sorted(scan.placement.eligible.keys() & unknown)

    def _collect_metrics(self, scan: ReplicaScan) -> dict[str, MetricValue]:
        metrics: dict[str, MetricValue] = {"copied": self._copied, "to_copy": len(scan.fetch)}
        for kind, count in sorted(scan.files.items()):
            metrics[f"{kind}s"] = count
            metrics[f"{kind}s_with_few_copies"] = scan.under_replicated[kind]
            metrics[f"{kind}s_out_of_reach"] = scan.unavailable[kind]
        return metrics

    def _describe_status(self, scan: ReplicaScan) -> str:
        if self._missing_since is not None:
            return f"{len(scan.lacks)} files are missing from {self.store.directory}"
        if scan.unavailable:
            files = " and ".join(
                plural(count, FILE_KIND_LABELS[kind])
                for kind, count in sorted(scan.unavailable.items())
            )
            return f"no reachable replica of {files}; start the unreachable nodes"
        if unconfirmed := self._list_unconfirmed_nodes(scan):
            return f"replica counts are unknown: no contact yet with {', '.join(unconfirmed)}"
        factor, total = scan.placement.replication_factor, scan.files.total()
        if factor < 2:
            return "no other node can store replicas"
        if under_replicated := scan.under_replicated.total():
            summary = f"{under_replicated} of {total} files have fewer than {factor} replicas"
            full = ", ".join(sorted(scan.placement.full))
            cause = self._error or (f"low disk space on {full}" if full else "")
            return f"{summary}: {cause}" if cause else summary
        return f"{total} files have at least {factor} replicas"


def _count_lost_files(scan: ReplicaScan) -> int:
    """Count the essential files that have no replica, excluding dropped shards."""
    shards = scan.state.shards.rows
    essential = select_essential_files(scan.state, scan.lost)
    return sum(it.sha256 not in shards or not shards[it.sha256].dropped for it in essential)


def _summarize_replicas(scan: ReplicaScan, departures: DepartureScan) -> ReplicasView:
    return ReplicasView(
        files=scan.files.total(),
        wanted=scan.placement.replication_factor,
        fewest=scan.fewest_replicas,
        under_replicated=scan.under_replicated.total(),
        unavailable=scan.unavailable.total(),
        lost=_count_lost_files(scan),
        not_backed_up=departures.not_backed_up,
    )


@dataclass(slots=True)
class Retention:
    """The background loop that deletes unneeded files. It pauses while `policy()` returns None."""

    store: BlobStore
    policy: Callable[[], RetentionPolicy | None]
    interval_s: float
    clock: Clock
    blocking: BlockingRunner
    evict_caches: Callable[[], Awaitable[int]] | None = None
    """Trims the caches, even during a pause, and returns the number of deleted files."""
    stored_bytes: int | None = None
    """The size of all stored files after the latest pass."""
    unneeded_bytes: int = 0

    async def run(self, reporter: LoopReporter) -> None:
        """Apply the retention policy periodically until cancelled."""
        removed = 0
        while True:
            if self.evict_caches is not None:
                removed += await self.evict_caches()
            policy = self.policy()
            if policy is None:
                reporter.report(reason="paused until the needed files are known")
            else:
                removed += await self.blocking(partial(self._delete_unneeded, policy))
                reporter.report({"removed": removed})
            await self.clock.sleep(self.interval_s)

    def _delete_unneeded(self, policy: RetentionPolicy) -> int:
        """Delete unneeded files and return how many were deleted. Performs blocking I/O."""
        now_s = self.clock.wall_ms() / 1000
        files = self.store.files()
        selected = set(select_for_deletion(files, policy, now_s))
        kept = [file for file in files if file.sha256 not in selected]
        self.stored_bytes = sum(file.bytes for file in kept)
        self.unneeded_bytes = sum(file.bytes for file in policy.list_unneeded(kept))
        return self.store.remove(sorted(selected))
