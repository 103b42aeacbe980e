"""Keeps needed files on enough machines, and deletes those that nothing needs any more.

Every node looks at the replicated state for itself: what it is to have, it fetches, and it tells
the others what it has. Both are slow on purpose, so that work has the network and the disk.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

import trio

from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.data.placement import (
    ReplicaPlacement,
    ReplicaScan,
    RetentionPolicy,
    select_for_deletion,
)
from ringrift.node.data.transfer import locate_blob
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.node.state.commands import Command, ReportFiles
from ringrift.node.state.files import NeededFile
from ringrift.node.state.formats import REPLICA_TRACKING
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import MetricValue

MIN_SCAN_INTERVAL_S, MAX_SCAN_INTERVAL_S = 5.0, 30.0
"""Between two looks at what is needed."""
FILES_PER_CHECKPOINT = 250
"""Files that are looked at without letting others work."""
MAX_TRANSFERS_PER_ROUND = 32
"""Files of one round, after which the others hear of them."""
MAX_FILES_PER_REPORT = 512
"""Files of one command."""
REMOUNT_TIMEOUT_S = 600.0
"""How long it waits, when most of its files are gone, before it says so: a disk may come back."""
FETCH_OVERDUE_S = 20.0
"""A sole copy that no peer has fetched within this time is uploaded instead."""
CONTACT_TIMEOUT_S = 30.0
"""A node without any contact for this long after startup no longer counts as a replica."""


@dataclass(slots=True)
class Replication:
    """Copies what this node is to have from the others, and says what it has.

    `away()` are nodes that cannot be reached, `full()` those whose disks take no more, this one
    among them. `fetch` has a file come here, at `bytes_per_s` on average, and `publish` uploads a
    file and returns whether it succeeded. `unconfirmed()` returns the nodes whose liveness is
    unknown, with the seconds for which it has been.

    By the last look `needed` are all files that work may read, `worthless` the optimisers that no
    fit goes on with, `alone` says of how many a node has the only copy, and `drained` are nodes
    that nothing is left on which others could take, None while that is not known.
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
    unconfirmed: Callable[[], Mapping[str, float]] = dict[str, float]
    needed: frozenset[str] = frozenset()
    obsolete: frozenset[str] = frozenset()
    sole_copies: dict[str, int] = field(default_factory=dict[str, int])
    drained: frozenset[str] | None = None
    _copied: int = 0
    _looks: int = 0
    _error: str = ""
    _failed: dict[str, int] = field(default_factory=dict[str, int])
    _waiting_since: dict[str, float] = field(default_factory=dict[str, float])
    _gone_since: float | None = None

    def retention_policy(self, in_use: Iterable[str], spare_bytes: int) -> RetentionPolicy:
        """What is to stay on this disk, with what is worked on `here` and so much that may go."""
        return RetentionPolicy(self.needed.union(in_use), self.obsolete, spare_bytes)

    async def run(self, pulse: LoopReporter) -> None:
        """Look, tell and fetch, until cancelled."""
        while True:
            survey = await self._look()
            unconfirmed = self._unconfirmed_keepers(survey)
            if self.state().charter.current.format < REPLICA_TRACKING:
                pulse.report(reason="copies begin when every node of the cluster is upgraded")
            else:
                well = not survey.unavailable and self._gone_since is None
                pulse.report(self._figures(survey), self._in_words(survey), healthy=well)
                await self._tell(survey.has, await self._gone(survey))
                self._error = ""
                await self._push(survey)
                await self._tell(await self._fetch(survey.fetch), [])
            await self.clock.sleep(MIN_SCAN_INTERVAL_S)
            if not self._waiting_since and not unconfirmed:
                await self.wakeup.wait(MAX_SCAN_INTERVAL_S)

    async def _look(self) -> ReplicaScan:
        silent = {node for node, age_s in self.unconfirmed().items() if age_s >= CONTACT_TIMEOUT_S}
        state, away = self.state(), self.unreachable() | silent
        idle = [
            row.id
            for row in state.members.nodes()
            if row.mode == "draining" and not any(True for _ in state.work.claimed_by(row.id))
        ]
        # Of the same moment as what is needed: one that comes meanwhile may be the next fit's.
        optimisers = {model.provenance.state for model in state.models.rows.values()}
        # What a node handed in before it was idle is among the files that are looked at now.
        files: list[NeededFile] = []
        for file in state.needed_files():
            files.append(file)
            if len(files) % FILES_PER_CHECKPOINT == 0:
                await trio.lowlevel.checkpoint()
        here = await self.blocking(self.store.hashes)
        keepers = ReplicaPlacement.from_state(state, away, self.full())
        survey = ReplicaScan(state, self.me, here, away, keepers)
        for begin in range(0, len(files), FILES_PER_CHECKPOINT):
            survey.add_files(files[begin : begin + FILES_PER_CHECKPOINT])
            await trio.lowlevel.checkpoint()
        self.needed = frozenset(file.sha256 for file in files)
        self.obsolete = frozenset(each for each in optimisers if each) - self.needed
        if state.charter.current.format >= REPLICA_TRACKING:
            self.sole_copies = dict(survey.sole_copies)
            self.drained = frozenset(
                node
                for node in idle
                if not survey.sole_copies[node] or not keepers.eligible.keys() - {node}
            )
        await self._verify_one([file.sha256 for file in files if file.sha256 in here])
        return survey

    async def _verify_one(self, files: list[str]) -> None:
        """Read one file after the other, look by look: a damaged one goes, and is copied anew."""
        self._looks += 1
        if files:
            sha256 = files[self._looks % len(files)]
            try:
                await self.blocking(lambda: self.store.scrub([sha256]))
            except BlobError as error:
                self._error = str(error)

    async def _fetch(self, wanted: list[tuple[int, str]]) -> list[str]:
        """Copy some files, those that failed before after the others; returns which came."""
        came = list[str]()
        self._failed = {sha256: self._failed.get(sha256, 0) for _, sha256 in wanted}
        order = sorted(wanted, key=lambda each: (self._failed[each[1]], *each))
        for _, sha256 in order[:MAX_TRANSFERS_PER_ROUND]:
            if self.me in self.full():
                break
            try:
                await self.fetch(sha256)
            except BlobError as error:
                self._error = str(error)
                self._failed[sha256] += 1
                continue
            came.append(sha256)
            self._copied += 1
            size = locate_blob(self.state(), sha256).bytes or 0
            await self.clock.sleep(size / self.bytes_per_s)
        return came

    async def _push(self, survey: ReplicaScan) -> None:
        """Upload files that peers cannot fetch, or have not fetched in time."""
        now = self.clock.now()
        self._waiting_since = {
            sha256: self._waiting_since.get(sha256, now) for sha256 in survey.awaiting_fetch
        }
        overdue = [
            sha256 for sha256, at in self._waiting_since.items() if now - at >= FETCH_OVERDUE_S
        ]
        for sha256 in [*survey.push, *overdue][:MAX_TRANSFERS_PER_ROUND]:
            if await self.publish(sha256):
                size = locate_blob(self.state(), sha256).bytes or 0
                await self.clock.sleep(size / self.bytes_per_s)
            elif self.clock.now() - now >= MAX_SCAN_INTERVAL_S:
                break

    async def _tell(self, has: list[str], lacks: list[str]) -> None:
        """Say what this node has, and what it has no longer."""
        for begin in range(0, max(len(has), len(lacks)), MAX_FILES_PER_REPORT):
            part = slice(begin, begin + MAX_FILES_PER_REPORT)
            told = ReportFiles(node=self.me, has=tuple(has[part]), lacks=tuple(lacks[part]))
            await self.propose(told)

    async def _gone(self, survey: ReplicaScan) -> list[str]:
        """The files that are really gone, which is looked at once more; none while so many are that
        it looks like a disk that comes back."""
        gone = await self.blocking(
            lambda: [sha256 for sha256 in survey.lacks if not self.store.has(sha256)]
        )
        now = self.clock.now()
        self._gone_since = None if len(gone) <= len(survey.local) else self._gone_since or now
        waits = self._gone_since is not None and now - self._gone_since < REMOUNT_TIMEOUT_S
        return [] if waits else gone

    def _unconfirmed_keepers(self, survey: ReplicaScan) -> list[str]:
        return sorted(survey.placement.eligible.keys() & self.unconfirmed().keys())

    def _figures(self, survey: ReplicaScan) -> dict[str, MetricValue]:
        figures: dict[str, MetricValue] = {"copied": self._copied, "to_copy": len(survey.fetch)}
        for kind, count in sorted(survey.files.items()):
            figures[f"{kind}s"] = count
            figures[f"{kind}s_with_few_copies"] = survey.under_replicated[kind]
            figures[f"{kind}s_out_of_reach"] = survey.unavailable[kind]
        return figures

    def _in_words(self, survey: ReplicaScan) -> str:
        away, few, wanted = (
            survey.unavailable,
            survey.under_replicated.total(),
            survey.placement.replication_factor,
        )
        if self._gone_since is not None:
            return f"{len(survey.lacks)} files of this node are gone from {self.store.directory}"
        if away:
            files = " and ".join(f"{count} {kind}s" for kind, count in sorted(away.items()))
            return f"no node that can be reached has {files}; start the machines that are away"
        if unconfirmed := self._unconfirmed_keepers(survey):
            return f"replica counts are unknown: no contact yet with {', '.join(unconfirmed)}"
        if wanted < 2:
            return "no other node can take copies"
        if few:
            told = f"{few} of {survey.files.total()} files have fewer than {wanted} copies"
            full = ", ".join(sorted(survey.placement.full))
            why = self._error or (f"the disks of {full} are nearly full" if full else "")
            return f"{told}: {why}" if why else told
        return f"{survey.files.total()} files have {wanted} copies or more"


@dataclass(slots=True)
class Retention:
    """Deletes files that nothing needs, as far as `wanted()` says; None: nothing may go now."""

    store: BlobStore
    policy: Callable[[], RetentionPolicy | None]
    interval_s: float
    clock: Clock
    blocking: BlockingRunner

    async def run(self, pulse: LoopReporter) -> None:
        """Look and delete until cancelled."""
        removed = 0
        while True:
            wanted = self.policy()
            if wanted is None:
                pulse.report(reason="nothing goes while this node may not know what is needed")
            else:
                removed += await self.blocking(lambda wanted=wanted: self._let_go(wanted))
                pulse.report({"removed": removed})
            await self.clock.sleep(self.interval_s)

    def _let_go(self, wanted: RetentionPolicy) -> int:
        """Delete what may go, and return how many files that were; blocks."""
        now_s = self.clock.wall_ms() / 1000
        return self.store.remove(select_for_deletion(self.store.files(), wanted, now_s))
