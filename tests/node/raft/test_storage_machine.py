"""Model-based test of storage under random writes, truncations, snapshots, crashes and full disks.

After a crash, storage must hold every synced entry that was not truncated, and nothing that was
never written. An interrupted write may leave a prefix of either the old or the new log.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace

import hypothesis.strategies as st
import pytest
from hypothesis import settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from ringrift.base.disk import DiskFullError
from ringrift.cluster.state.commands import ChangeVoters, NoOp, encode_command
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.ready import HardState, Ready, SnapshotMetadata
from ringrift.node.raft.storage import RecoveredState, Storage, bootstrap_empty_storage
from ringrift.wire.raft import Entry, Voters
from tests.support.cluster.state.cluster import CLUSTER_ID
from tests.support.crashing_disk import CrashingDisk, PowerCut

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("newest_format")]

NODES = ("a", "b", "c")
SEGMENT_BYTES = (350, 2_500)
RUNS = 300
STEPS = 80
CRASH_POINTS = st.none() | st.integers(0, 14)
FREE_BYTES = st.none() | st.integers(0, 250)


@dataclass(frozen=True)
class Model:
    """The expected storage state. `entries` follow `base` and are durable up to `synced`."""

    hard: HardState = field(default_factory=HardState)
    base: SnapshotMetadata = field(default_factory=SnapshotMetadata)
    entries: tuple[Entry, ...] = ()
    synced: int = 0
    snapshot: SnapshotMetadata = field(default_factory=SnapshotMetadata)

    @property
    def last(self) -> int:
        return self.base.index + len(self.entries)

    def term_at(self, index: int) -> int:
        return self.entry(index).term if index > self.base.index else self.base.term

    def entry(self, index: int) -> Entry:
        return self.entries[index - self.base.index - 1]

    def upto(self, index: int) -> tuple[Entry, ...]:
        return self.entries[: max(0, index - self.base.index)]

    def voters_at(self, index: int) -> Voters:
        named = [e.voters for e in self.upto(index) if e.voters is not None]
        return named[-1] if named else self.base.voters

    def apply_write(self, ready: Ready) -> Model:
        after = replace(self, hard=ready.hard_state or self.hard)
        if ready.truncate_after is not None:
            synced = min(self.synced, ready.truncate_after)
            if ready.truncate_after < self.last:
                synced = ready.truncate_after
            after = replace(after, entries=self.upto(ready.truncate_after), synced=synced)
        if ready.reset_to is not None:
            restarted = ready.reset_to
            after = replace(after, base=restarted, entries=(), synced=restarted.index)
        return replace(after, entries=after.entries + ready.entries)

    def after_crash(self, snapshot: SnapshotMetadata, last: int) -> tuple[Entry, ...]:
        """Return the entries expected after `snapshot` if the log survived up to `last`."""
        if last < snapshot.index or self.term_at(snapshot.index) != snapshot.term:
            return ()
        return tuple(entry for entry in self.upto(last) if entry.index > snapshot.index)


def make_snapshot(origin: SnapshotMetadata) -> list[bytes]:
    state = ClusterState()
    state.index, state.term, state.voters = origin.index, origin.term, origin.voters
    return list(state.snapshot(CLUSTER_ID))


class StorageMachine(RuleBasedStateMachine):
    """One voter's storage. Entries up to `commit` are never truncated."""

    @initialize(seed=st.integers(0, 2**32), segment_bytes=st.sampled_from(SEGMENT_BYTES))
    def bootstrap(self, seed: int, segment_bytes: int) -> None:
        self.segment_bytes = segment_bytes
        self.seen: Counter[str] = Counter()
        self.disk = CrashingDisk(random.Random(seed))
        bootstrap_empty_storage(self.disk, CLUSTER_ID, "a")
        self.model = Model()
        self.commit = 0
        self.number = 0
        self.reopen()

    def reopen(self) -> RecoveredState:
        self.storage, recovered = Storage.recover(self.disk, CLUSTER_ID, "a", self.segment_bytes)
        terms = [recovered.origin.term, *(entry.term for entry in recovered.entries)]
        assert terms == sorted(terms) and terms[-1] <= recovered.hard_state.term
        indexes = [entry.index for entry in recovered.entries]
        assert indexes == [recovered.origin.index + 1 + i for i in range(len(indexes))]
        assert (recovered.state.index, recovered.state.term, recovered.state.voters) == (
            recovered.origin.index, recovered.origin.term, recovered.origin.voters,
        )  # fmt: skip
        return recovered

    def run_steps(self, steps: Callable[[], None], after: Model, crash_after: int | None) -> None:
        """Run `steps`, expecting the state `after` unless power is lost partway."""
        self.disk.crash_after = crash_after
        try:
            steps()
        except PowerCut:
            self.seen["power cut in a step"] += 1
            self.lose_power(after)
        else:
            self.disk.crash_after = None
            self.model = after

    def lose_power(self, after: Model) -> None:
        torn = self.disk.torn
        self.disk.crash()
        self.disk.capacity = None
        recovered = self.reopen()
        if self.disk.torn > torn:
            self.seen["torn"] += 1
        before = self.model
        assert recovered.hard_state in (before.hard, after.hard)
        assert recovered.origin in (before.snapshot, after.snapshot)
        possible_logs = set(self.possible_logs(before, after, recovered.origin))
        assert tuple(recovered.entries) in possible_logs
        assert before.snapshot.index <= recovered.origin.index
        self.adopt(recovered)

    @staticmethod
    def possible_logs(
        before: Model, after: Model, snapshot: SnapshotMetadata
    ) -> Iterator[tuple[Entry, ...]]:
        restarted = after.base != before.base and snapshot == after.base
        kept = 0 if restarted else min(before.synced, after.synced)
        for last in range(kept, before.last + 1):
            yield before.after_crash(snapshot, last)
        for last in range(after.synced, after.last + 1):
            if not restarted or snapshot == after.base:
                yield after.after_crash(snapshot, last)

    def adopt(self, recovered: RecoveredState) -> None:
        last = recovered.origin.index + len(recovered.entries)
        assert last >= self.commit
        for entry in recovered.entries:
            if self.model.base.index < entry.index <= self.commit:
                assert entry == self.model.entry(entry.index)
        self.model = Model(
            recovered.hard_state, recovered.origin, tuple(recovered.entries), last, recovered.origin
        )
        self.commit = max(self.commit, recovered.origin.index)

    @rule(
        higher=st.booleans(),
        vote=st.sampled_from([None, *NODES]),
        cut=st.none() | st.integers(0, 12),
        sizes=st.lists(st.integers(0, 120), max_size=5),
        old=st.booleans(),
        voters=st.none() | st.sampled_from([("a",), NODES]),
        crash_after=CRASH_POINTS,
        free_bytes=FREE_BYTES,
        retry=st.booleans(),
    )
    def write(
        self,
        higher: bool,
        vote: str | None,
        cut: int | None,
        sizes: list[int],
        old: bool,
        voters: Voters | None,
        crash_after: int | None,
        free_bytes: int | None,
        retry: bool,
    ) -> None:
        model = self.model
        hard = None
        if higher:
            hard = HardState(model.hard.term + 1, vote)
        elif model.hard.voted_for is None and model.hard.term > 0:
            hard = HardState(model.hard.term, vote)
        term = (hard or model.hard).term
        if term == 0:
            return
        after_index = None if cut is None else max(self.commit, model.last - cut)
        start = model.last if after_index is None else after_index
        term = max(1, model.term_at(start)) if old else term
        entries = [self.entry(start + 1 + i, term, size) for i, size in enumerate(sizes)]
        if entries and voters is not None:
            command = encode_command(ChangeVoters())
            entries[-1] = Entry(entries[-1].index, term, 0, 0, 0, command, voters)
        self.number += 1
        ready = Ready(self.number, hard, truncate_after=after_index, entries=tuple(entries))
        self.run_steps(
            lambda: self.write_with_retry(ready, free_bytes, retry),
            model.apply_write(ready),
            crash_after,
        )

    def entry(self, index: int, term: int, size: int) -> Entry:
        # The session distinguishes separate writes of the same index and term.
        return Entry(index, term, size, self.number + 1, 0, encode_command(NoOp()) + bytes(size))

    def write_with_retry(self, ready: Ready, free_bytes: int | None, retry: bool) -> None:
        """Write a batch to a nearly full disk, then free space and retry, or crash."""
        self.disk.capacity = None if free_bytes is None else self.disk.used + free_bytes
        while True:
            try:
                self.storage.write(ready)
            except DiskFullError:
                self.seen["full"] += 1
                if not retry:
                    raise PowerCut from None
                assert self.disk.capacity is not None
                self.disk.capacity += 60
            else:
                self.disk.capacity = None
                return

    @rule(crash_after=CRASH_POINTS, commit=st.integers(0, 12))
    def sync(self, crash_after: int | None, commit: int) -> None:
        self.run_steps(self.storage.sync, replace(self.model, synced=self.model.last), crash_after)
        self.commit = max(self.commit, self.model.synced - commit)

    @rule(crash_after=CRASH_POINTS, kept=st.integers(0, 6), free_bytes=FREE_BYTES)
    def snapshot(self, crash_after: int | None, kept: int, free_bytes: int | None) -> None:
        model, index = self.model, self.commit
        if index <= model.snapshot.index:
            return
        origin = SnapshotMetadata(index, model.term_at(index), model.voters_at(index))

        def steps() -> None:
            if self.store(origin, free_bytes):
                self.storage.compact(index - kept)

        after = replace(model, snapshot=origin)
        self.run_steps(steps, after, crash_after)
        if origin.index not in self.stored():
            self.model = replace(self.model, snapshot=model.snapshot)

    @rule(crash_after=CRASH_POINTS, ahead=st.integers(1, 9), old=st.booleans())
    def install(self, crash_after: int | None, ahead: int, old: bool) -> None:
        """Install a leader's snapshot, resetting the log if it conflicts."""
        model, index = self.model, self.commit + ahead
        floor = model.term_at(self.commit)
        if model.hard.term == 0:
            return
        term = model.hard.term
        if old:
            term = max(1, floor)
        same = index <= model.last and model.term_at(index) == term
        voters = model.voters_at(index) if same else NODES
        origin = SnapshotMetadata(index, term, voters)
        self.number += 1
        ready = Ready(self.number, reset_to=None if same else origin)

        def steps() -> None:
            assert self.store(origin, None)
            self.storage.write(ready)

        after = replace(model.apply_write(ready), snapshot=origin)
        self.run_steps(steps, after, crash_after)
        if self.model.snapshot == origin:
            self.commit = max(self.commit, index)

    def store(self, origin: SnapshotMetadata, free_bytes: int | None) -> bool:
        self.disk.capacity = None if free_bytes is None else self.disk.used + free_bytes
        chunks = make_snapshot(origin)
        stored = True
        for number, chunk in enumerate(chunks):
            final = number == len(chunks) - 1
            stored = self.storage.store_chunk(origin.index, number, chunk, final=final)
        self.disk.capacity = None
        assert stored or not any(name.endswith(".tmp") for name in self.disk.names())
        return stored

    def stored(self) -> list[int]:
        return [int(n.removesuffix(".snap")) for n in self.disk.names() if n.endswith(".snap")]

    @rule()
    def crash(self) -> None:
        self.lose_power(self.model)

    @rule(clean=st.booleans())
    def restart(self, clean: bool) -> None:
        """Restart after a clean exit or a kill, without losing power."""
        if clean:
            self.storage.seal()
        recovered = self.reopen()
        assert not recovered.torn
        assert (recovered.hard_state, recovered.origin) == (self.model.hard, self.model.snapshot)
        expected = self.model.after_crash(self.model.snapshot, self.model.last)
        assert tuple(recovered.entries) == expected
        self.adopt(recovered)


StorageMachine.TestCase.settings = settings(max_examples=60, stateful_step_count=40)
TestStorageMachine = StorageMachine.TestCase


def test_storage_matches_reference_model_in_long_random_runs() -> None:
    """Choose rules uniformly, to reach deeper states than Hypothesis's small examples."""
    seen: Counter[str] = Counter()
    for seed in range(RUNS):
        rng = random.Random(seed)
        machine = StorageMachine()
        machine.bootstrap(seed, rng.choice(SEGMENT_BYTES))
        for _ in range(STEPS):
            crash_after = rng.choice([None, None, rng.randint(0, 14)])
            free_bytes = rng.choice([None, None, rng.randint(0, 250)])
            match rng.choice(["write", "write", "write", "sync", "sync", "rest"]):
                case "write":
                    sizes = [rng.randint(0, 120) for _ in range(rng.randint(0, 5))]
                    cut = rng.choice([None, rng.randint(0, 12)])
                    voters = rng.choice([None, ("a",), NODES])
                    vote = rng.choice([None, *NODES])
                    higher, old, retry = (rng.random() < 0.4 for _ in range(3))
                    machine.write(
                        higher, vote, cut, sizes, old, voters, crash_after, free_bytes, retry
                    )
                case "sync":
                    machine.sync(crash_after, rng.randint(0, 12))
                case _:
                    rest = [
                        machine.crash,
                        lambda: machine.restart(rng.random() < 0.5),  # noqa: B023
                        lambda: machine.snapshot(crash_after, rng.randint(0, 6), free_bytes),  # noqa: B023
                        lambda: machine.install(crash_after, rng.randint(1, 9), rng.random() < 0.5),  # noqa: B023
                    ]
                    rng.choice(rest)()
        seen += machine.seen
    assert min(seen[what] for what in ("power cut in a step", "torn", "full")) > RUNS
