"""The work queue: item storage, claim order and state transitions.

    add ──> pending ──claim──> claimed ──complete──> completed
               ^                 │  │
               └──return/fail/───┘  └──fail or expire at the last attempt──> failed
                  expire            cancel (also from pending) ────────────> cancelled

An item becomes claimable when its dependencies complete, and fails if any of them fails or is
cancelled. Finished items are immutable until `evict` removes them.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import takewhile
from typing import NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.cluster.state.messages import Message, Text
from ringrift.cluster.state.queue_index import StateIndex
from ringrift.cluster.state.results import Done, Effect, Queued, Refused
from ringrift.cluster.state.table import Table
from ringrift.cluster.state.time_index import TimeIndex
from ringrift.cluster.state.work import (
    MAX_EXCLUDED,
    MAX_ITEMS_V15,
    MAX_LIVE_ITEMS_V15,
    MAX_PENDING,
    Claim,
    EvaluationWork,
    Item,
    Kind,
    SelfplayOutcome,
    WorkState,
    live_item_limit,
    total_item_limit,
)
from ringrift.wire.events import (
    AnyEvent,
    WorkCancelled,
    WorkCompleted,
    WorkFailed,
    WorkQueued,
    WorkReleased,
    WorkReturned,
)


class LiveIndex:
    """Indexes of unfinished items: by priority, by claiming node and by dependency."""

    def __init__(self) -> None:
        self.kinds: Counter[Kind] = Counter()
        self._pending: list[tuple[int, int]] = []
        self._claimed: dict[str, dict[int, None]] = {}
        self._claims = 0
        self._dependents: dict[int, dict[int, None]] = {}

    @property
    def count(self) -> int:
        return len(self._pending) + self._claims

    def pending(self) -> list[int]:
        """Return the IDs of pending items, ordered by descending priority and then by age."""
        return [item for _, item in self._pending]

    def claimed(self) -> list[int]:
        """Return the IDs of claimed items, oldest first."""
        return sorted(item for items in self._claimed.values() for item in items)

    def claimed_by(self, node: str) -> list[int]:
        """Return the IDs of the items claimed by a node, oldest first."""
        return sorted(self._claimed.get(node, ()))

    def claimants(self) -> set[str]:
        """Return the nodes that hold claims."""
        return set(self._claimed)

    def dependents(self, item: int) -> list[int]:
        """Return the IDs of the items that depend on `item`, oldest first."""
        return sorted(self._dependents.get(item, ()))

    def add(self, item: Item) -> None:
        """Index an item according to its state. Finished items are ignored."""
        if item.state == "pending":
            insort(self._pending, (-item.priority, item.id))
            self.kinds[item.kind] += 1
            for other in item.waits_for:
                self._dependents.setdefault(other, {})[item.id] = None
        elif item.state == "claimed":
            assert item.claim is not None, item
            self._claimed.setdefault(item.claim.node, {})[item.id] = None
            self._claims += 1

    def remove(self, item: Item) -> None:
        """Remove an item from the indexes."""
        if item.state == "pending":
            key = (-item.priority, item.id)
            position = bisect_left(self._pending, key)
            assert self._pending[position] == key
            del self._pending[position]
            self.kinds[item.kind] -= 1
            for other in item.waits_for:
                _discard(self._dependents, other, item.id)
        elif item.state == "claimed":
            assert item.claim is not None, item
            _discard(self._claimed, item.claim.node, item.id)
            self._claims -= 1

    def check(self, rows: Mapping[int, Item]) -> None:
        """Assert that rebuilding the indexes gives the same result."""
        rebuilt = LiveIndex()
        for item in sorted([*self.pending(), *self.claimed()]):
            rebuilt.add(rows[item])
        assert rebuilt._pending == self._pending and rebuilt._claims == self._claims
        assert rebuilt.kinds == self.kinds
        assert {node: set(items) for node, items in rebuilt._claimed.items()} == {
            node: set(items) for node, items in self._claimed.items()
        }
        assert {other: set(items) for other, items in rebuilt._dependents.items()} == {
            other: set(items) for other, items in self._dependents.items()
        }


def _discard[K: (int, str, tuple[str, Kind])](
    index: dict[K, dict[int, None]], key: K, item: int
) -> None:
    del index[key][item]
    if not index[key]:
        del index[key]


class Failure(NamedTuple):
    """Why a claim ended without a result, and whether it counts as an attempt.

    The next attempt can resume from `checkpoint`.
    """

    reason: Text
    counts: bool
    checkpoint: str | UnsetType = UNSET


class WorkQueue:
    """Work items by ID, with secondary indexes.

    A large cluster has over 10,000 self-play items. Code that runs for every entry or view should
    use `count`, `finished` or `claimed_without_selfplay` instead of visiting them.

    Attributes:
        finished_bytes: The encoded size of the finished items.
        times: The time that the completed items took.
    """

    def __init__(self, store: Callable[[Text], Text]) -> None:
        self._store = store
        self.rows: Table[int, Item] = Table("work")
        self.finished_bytes = 0
        self.times = TimeIndex()
        self._live = LiveIndex()
        self._states = StateIndex()
        self._by_config_and_kind: dict[tuple[str, Kind], dict[int, None]] = {}
        self._by_candidate: dict[str, dict[int, None]] = {}

    def pending(self) -> Iterator[Item]:
        """Iterate over pending items in claim order: by priority, then age."""
        return (self.rows[item] for item in self._live.pending())

    def claimed(self) -> Iterator[Item]:
        """Iterate over claimed items, oldest first."""
        return (self.rows[item] for item in self._live.claimed())

    def claimed_without_selfplay(self) -> list[Item]:
        """Return the claimed training and evaluation items, oldest first."""
        items = [*self.select("claimed", "training"), *self.select("claimed", "evaluation")]
        return sorted(items, key=lambda item: item.id)

    def select(
        self, state: WorkState, kind: Kind | None = None, config: str | None = None
    ) -> Iterator[Item]:
        """Iterate over the items in a state, oldest first. None matches any kind or config."""
        return map(self.rows.__getitem__, self._states.select(state, kind, config))

    def count(self, state: WorkState, kind: Kind | None = None, config: str | None = None) -> int:
        """Return the number of items that `select` would yield."""
        return self._states.count(state, kind, config)

    def finished(
        self, kind: Kind | None = None, config: str | None = None, *, newest_first: bool = True
    ) -> Iterator[Item]:
        """Iterate lazily over finished items by end time. The queue must not change meanwhile."""
        items = self._states.iter_finished(kind, config, newest_first=newest_first)
        return map(self.rows.__getitem__, items)

    @property
    def selfplay_claims(self) -> Mapping[tuple[str, str], int]:
        """The number of claimed self-play items, by node and configuration."""
        return self._states.selfplay_claims

    def claimed_by(self, node: str) -> Iterator[Item]:
        """Iterate over the items claimed by a node, oldest first."""
        return (self.rows[item] for item in self._live.claimed_by(node))

    def claimants(self) -> set[str]:
        """Return the nodes that hold claims."""
        return self._live.claimants()

    def matching(self, config: str, kind: Kind) -> Iterator[Item]:
        """Iterate over a configuration's items of one kind, in any state, oldest first."""
        return (self.rows[item] for item in self._by_config_and_kind.get((config, kind), ()))

    def list_matches(self, candidate: str) -> list[tuple[Item, EvaluationWork]]:
        """Return a model's own matches in any state, oldest first, with their payloads."""
        items = map(self.rows.__getitem__, self._by_candidate.get(candidate, ()))
        return [(it, it.payload) for it in items if isinstance(it.payload, EvaluationWork)]

    def live(self, config: str, kind: Kind) -> list[Item]:
        """Return a configuration's unfinished items of one kind, pending before claimed."""
        waiting = sorted(self.select("pending", kind, config), key=lambda item: -item.priority)
        return [*waiting, *self.select("claimed", kind, config)]

    def find_panel_tasks(self, config: str, stage: int) -> dict[int, Item]:
        """Return the items of a panel's stage, by task number."""
        newest = map(
            self.rows.__getitem__,
            reversed(self._by_config_and_kind.get((config, "evaluation"), {})),
        )
        return {
            task.number: item
            for item in takewhile(lambda item: item.id > stage, newest)
            if (task := item.panel_task) is not None and task.stage == stage
        }

    @property
    def live_count(self) -> int:
        return self._live.count

    @property
    def pending_counts(self) -> Counter[Kind]:
        """The number of pending items per kind."""
        return self._live.kinds

    def add(self, item: Item, state_format: int) -> Effect:
        """Queue a pending item, unless a limit of the state format has been reached."""
        refused = self._validate_capacity(item.kind, state_format)
        if refused is not None:
            return Effect(refused)
        assert item.id not in self.rows and item.state == "pending"
        self._put(item)
        return Effect(
            Queued(item.id), (WorkQueued(item=item.id, kind=item.kind, config=item.config),)
        )

    def _validate_capacity(self, kind: Kind, state_format: int) -> Refused | None:
        max_live = live_item_limit(state_format)
        max_items = total_item_limit(state_format)
        if self.live_count >= max_live:
            return Refused.of("queue_full", limit=max_live)
        if self._live.kinds[kind] >= MAX_PENDING[kind]:
            return Refused.of("too_many_pending", limit=MAX_PENDING[kind], kind=kind)
        if len(self.rows) >= max_items:
            return Refused.of("too_many_items", limit=max_items)
        return None

    def grant(self, item: Item, claim: Claim) -> Item:
        """Assign a claim to a pending item and count the attempt."""
        assert item.state == "pending" and item.claim is None and not item.waits_for, item
        granted = replace(item, state="claimed", claim=claim, attempts=item.attempts + 1)
        self._put(granted)
        return granted

    def validate_claim(self, item: int, claim: int) -> Refused | None:
        """Return a refusal unless `claim` is the item's current claim."""
        row = self.rows.get(item)
        if row is None:
            return _build_unknown_item_refusal(item)
        if row.state != "claimed" or row.claim is None:
            return Refused.of("item_not_claimed", item=item, state=row.state, claim=claim)
        if row.claim.index != claim:
            return Refused.of("claim_superseded", item=item, current=row.claim.index, claim=claim)
        return None

    def complete(self, item: Item, at_ms: int, outcome: SelfplayOutcome | None) -> Effect:
        """Complete a claimed item. Only self-play outcomes are stored in this table."""
        assert item.state == "claimed" and item.claim is not None, item
        self._put(replace(item, state="completed", ended_at_ms=at_ms, outcome=outcome, error=None))
        for waiting in self._live.dependents(item.id):
            row = self.rows[waiting]
            remaining = tuple(other for other in row.waits_for if other != item.id)
            self._put(replace(row, waits_for=remaining))
        event = WorkCompleted(
            item=item.id, kind=item.kind, config=item.config, node=item.claim.node
        )
        return Effect(Done.of("item_completed", kind=item.kind, item=item.id), (event,))

    def release(self, item: Item, at_ms: int, failure: Failure) -> Effect:
        """Release a claim, and requeue the item or fail it if no attempts remain."""
        assert item.state == "claimed" and item.claim is not None, item
        if not failure.counts:
            left = item.left if failure.checkpoint is UNSET else failure.checkpoint
            requeued = replace(
                item, state="pending", claim=None, attempts=item.attempts - 1, left=left
            )
        else:
            excluded = (*(n for n in item.excluded if n != item.claim.node), item.claim.node)
            item = replace(
                item,
                error=self._store(failure.reason),
                excluded=excluded[-MAX_EXCLUDED:],
                left=UNSET,
                checkpoint_authors=UNSET,
            )
            if item.attempts >= item.max_attempts:
                done = Done.of("item_failed", kind=item.kind, item=item.id)
                return Effect(done, self._fail(item, at_ms, failure.reason))
            requeued = replace(item, state="pending", claim=None)
        self._put(requeued)
        event = WorkReturned(
            item=item.id,
            kind=item.kind,
            config=item.config,
            reason=str(failure.reason),
            outcome="failed" if failure.counts else "released",
        )
        return Effect(Done.of("item_requeued", kind=item.kind, item=item.id), (event,))

    def cancel(self, item: int, at_ms: int) -> Effect:
        row = self.rows.get(item)
        if row is None:
            return Effect(_build_unknown_item_refusal(item))
        if row.state == "cancelled":
            return Effect(Done.of("item_already_cancelled", kind=row.kind, item=item))
        if not row.live:
            return Effect(Refused.of("item_not_cancellable", item=item, state=row.state))
        self._put(replace(row, state="cancelled", claim=None, ended_at_ms=at_ms))
        event = WorkCancelled(item=item, kind=row.kind, config=row.config)
        failed = self._fail_dependents(item, at_ms)
        return Effect(Done.of("item_cancelled", kind=row.kind, item=item), (event, *failed))

    def cancel_all(self, items: Iterable[Item], at_ms: int) -> tuple[AnyEvent, ...]:
        """Cancel several items and return the resulting events."""
        ids = sorted(item.id for item in items)
        return tuple(event for item in ids for event in self.cancel(item, at_ms).events)

    def relax(self, item: int, *, allow_cpu: bool = False) -> Effect:
        """Drop a pending item's target and exclusions, and optionally its GPU requirement."""
        row = self.rows.get(item)
        if row is None:
            return Effect(_build_unknown_item_refusal(item))
        if row.state != "pending":
            return Effect(Refused.of("item_not_pending", item=item, state=row.state))
        relaxed = replace(row, target=row.target if row.panel_task else None, excluded=())
        if allow_cpu and row.needs.gpu:
            relaxed = replace(relaxed, needs=replace(row.needs, gpu=False))
        if relaxed == row:
            return Effect(Done.of("item_already_unrestricted", kind=row.kind, item=item))
        self._put(relaxed)
        event = WorkReleased(item=item, kind=row.kind, config=row.config)
        return Effect(Done.of("item_unrestricted", kind=row.kind, item=item), (event,))

    def evict(self, items: Iterable[int]) -> Effect:
        evicted = [item for item in items if item in self.rows and not self.rows[item].live]
        for item in evicted:
            row = self.rows[item]
            _discard(self._by_config_and_kind, (row.config, row.kind), item)
            if isinstance(row.payload, EvaluationWork):
                _discard(self._by_candidate, row.payload.candidate, item)
            self._states.remove(row)
            self.times.remove(row)
            self.finished_bytes -= self.rows.row_size(item)
            del self.rows[item]
        return Effect(Done.of("items_evicted", count=len(evicted)))

    def _fail(self, item: Item, at_ms: int, reason: Text) -> tuple[AnyEvent, ...]:
        """Permanently fail an item and its dependents."""
        event = self._mark_failed(item, at_ms, reason)
        return (event, *self._fail_dependents(item.id, at_ms))

    def _fail_dependents(self, ended: int, at_ms: int) -> tuple[AnyEvent, ...]:
        """Fail all transitive dependents of a failed or cancelled item."""
        events: list[AnyEvent] = []
        causes = [ended]
        for cause in causes:
            if self.rows[cause].state == "cancelled":
                reason = Message.of("dependency_cancelled", item=cause)
            else:
                reason = Message.of("dependency_failed", item=cause)
            for waiting in self._live.dependents(cause):
                events.append(self._mark_failed(self.rows[waiting], at_ms, reason))
                causes.append(waiting)
        return tuple(events)

    def _mark_failed(self, item: Item, at_ms: int, reason: Text) -> WorkFailed:
        self._put(
            replace(item, state="failed", claim=None, ended_at_ms=at_ms, error=self._store(reason))
        )
        return WorkFailed(item=item.id, kind=item.kind, config=item.config, reason=str(reason))

    def index_row(self, item: Item) -> None:
        """Add a newly inserted row to the secondary indexes."""
        self._by_config_and_kind.setdefault((item.config, item.kind), {})[item.id] = None
        if isinstance(item.payload, EvaluationWork):
            self._by_candidate.setdefault(item.payload.candidate, {})[item.id] = None
        self._live.add(item)
        self._states.add(item)
        self.times.add(item)
        if not item.live:
            self.finished_bytes += self.rows.row_size(item.id)

    def check_row(self, item: Item) -> None:
        """Assert the invariants of an item and its dependencies."""
        assert (item.state in ("claimed", "completed")) == (item.claim is not None), item
        assert 0 <= item.attempts <= item.max_attempts, item
        assert item.live == (item.ended_at_ms is None), item
        assert len(item.excluded) <= MAX_EXCLUDED, item
        if item.state == "pending":
            for other in item.waits_for:
                row = self.rows.get(other)
                assert other < item.id and row is not None and row.live, item
        elif item.live:
            assert not item.waits_for, item

    def check(self) -> None:
        """Assert that the indexes match the rows and that the size limits hold."""
        self._live.check(self.rows)
        listed = {
            item: group for group, items in self._by_config_and_kind.items() for item in items
        }
        assert listed == {item: (row.config, row.kind) for item, row in self.rows.items()}
        times = TimeIndex()
        for item in self.rows.values():
            times.add(item)
        assert times == self.times
        assert {item for items in self._by_candidate.values() for item in items} == {
            item.id for item in self.rows.values() if item.kind == "evaluation"
        }
        assert self.live_count == sum(item.live for item in self.rows.values())
        assert self.live_count == self.count("pending") + self.count("claimed")
        assert self.live_count <= MAX_LIVE_ITEMS_V15 and len(self.rows) <= MAX_ITEMS_V15

    def _put(self, item: Item) -> None:
        before = self.rows.get(item.id)
        if before is not None:
            assert before.live, f"item {item.id} has ended and may not change"
            self._live.remove(before)
            self._states.remove(before)
        self.rows[item.id] = item
        self.index_row(item)


def _build_unknown_item_refusal(item: int) -> Refused:
    return Refused.of("unknown_item", item=item)
