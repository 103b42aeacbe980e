"""The work queue: items by id, in the order in which they are claimed, and how each one ends.

    add ──> pending ──claim──> claimed ──complete──> completed
               ^                 │  │
               └──return/fail/───┘  └──fail or expire at the last attempt──> failed
                  expire            cancel (also from pending) ────────────> cancelled

An item that waits for others can be claimed when they are completed; when one of them fails or is
cancelled, it fails, too. An ended item never changes again; it leaves by `evict`.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple, TypeVar

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.node.state.messages import Message, Text
from ringrift.node.state.results import Done, Effect, Queued, Refused
from ringrift.node.state.table import Table
from ringrift.node.state.work import (
    MAX_EXCLUDED,
    MAX_ITEMS,
    MAX_LIVE_ITEMS_V3,
    MAX_PENDING,
    Claim,
    Item,
    Kind,
    SelfplayOutcome,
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

K = TypeVar("K", int, str, tuple[str, Kind])


class LiveIndex:
    """Ids of pending items by priority, of claimed ones by node, and who waits for whom."""

    def __init__(self) -> None:
        self.kinds: Counter[Kind] = Counter()
        self._pending: list[tuple[int, int]] = []
        self._claimed: dict[str, dict[int, None]] = {}
        self._claims = 0
        self._waiting: dict[int, dict[int, None]] = {}

    @property
    def count(self) -> int:
        return len(self._pending) + self._claims

    def pending(self) -> list[int]:
        """Pending items, the highest priority first, then the oldest."""
        return [item for _, item in self._pending]

    def claimed(self) -> list[int]:
        """Claimed items, the oldest first."""
        return sorted(item for items in self._claimed.values() for item in items)

    def claimed_by(self, node: str) -> list[int]:
        """Items claimed by a node, the oldest first."""
        return sorted(self._claimed.get(node, ()))

    def dependents(self, item: int) -> list[int]:
        """Items that wait for one, the oldest first."""
        return sorted(self._waiting.get(item, ()))

    def add(self, item: Item) -> None:
        """List an item where it belongs now; an ended one nowhere."""
        if item.state == "pending":
            insort(self._pending, (-item.priority, item.id))
            self.kinds[item.kind] += 1
            for other in item.waits_for:
                self._waiting.setdefault(other, {})[item.id] = None
        elif item.state == "claimed":
            assert item.claim is not None, item
            self._claimed.setdefault(item.claim.node, {})[item.id] = None
            self._claims += 1

    def remove(self, item: Item) -> None:
        """Take an item from where `enter` put it."""
        if item.state == "pending":
            key = (-item.priority, item.id)
            place = bisect_left(self._pending, key)
            assert self._pending[place] == key
            del self._pending[place]
            self.kinds[item.kind] -= 1
            for other in item.waits_for:
                _discard(self._waiting, other, item.id)
        elif item.state == "claimed":
            assert item.claim is not None, item
            _discard(self._claimed, item.claim.node, item.id)
            self._claims -= 1

    def check(self, rows: Mapping[int, Item]) -> None:
        """Assert that every listed item stands where a new listing would put it."""
        again = LiveIndex()
        for item in sorted([*self.pending(), *self.claimed()]):
            again.add(rows[item])
        assert again._pending == self._pending and again._claims == self._claims
        assert again.kinds == self.kinds
        assert {node: set(items) for node, items in again._claimed.items()} == {
            node: set(items) for node, items in self._claimed.items()
        }
        assert {other: set(items) for other, items in again._waiting.items()} == {
            other: set(items) for other, items in self._waiting.items()
        }


def _discard(index: dict[K, dict[int, None]], key: K, item: int) -> None:
    del index[key][item]
    if not index[key]:
        del index[key]


class Failure(NamedTuple):
    """Why a claim ended without an outcome, and whether the attempt counts against the item.

    `left` is the file from which the next one can go on.
    """

    reason: Text
    counts: bool
    checkpoint: str | UnsetType = UNSET


class WorkQueue:
    """Items by id, and in the orders in which they are asked for."""

    def __init__(self, store: Callable[[Text], Text]) -> None:
        self._store = store
        self.rows: Table[int, Item] = Table("work")
        self._live = LiveIndex()
        self._alike: dict[tuple[str, Kind], dict[int, None]] = {}

    def pending(self) -> Iterator[Item]:
        """Pending items in the order in which they will be claimed: priority, then age."""
        return (self.rows[item] for item in self._live.pending())

    def claimed(self) -> Iterator[Item]:
        """Claimed items, oldest id first."""
        return (self.rows[item] for item in self._live.claimed())

    def claimed_by(self, node: str) -> Iterator[Item]:
        """Items claimed by a node, oldest id first."""
        return (self.rows[item] for item in self._live.claimed_by(node))

    def matching(self, config: str, kind: Kind) -> Iterator[Item]:
        """Items of a configuration and kind, ended ones too, oldest id first."""
        return (self.rows[item] for item in self._alike.get((config, kind), ()))

    def live(self, config: str, kind: Kind) -> list[Item]:
        """Pending, then claimed items of a configuration and kind."""
        items = [item for item in self.matching(config, kind) if item.live]
        waiting = [item for item in items if item.state == "pending"]
        claimed = [item for item in items if item.state == "claimed"]
        return [*sorted(waiting, key=lambda item: -item.priority), *claimed]

    @property
    def live_count(self) -> int:
        return self._live.count

    @property
    def pending_counts(self) -> Counter[Kind]:
        """How many items of each kind are pending."""
        return self._live.kinds

    def add(self, item: Item, most: int) -> Effect:
        """Queue a new pending item, where `most` may be live."""
        refused = self._no_room(item.kind, most)
        if refused is not None:
            return Effect(refused)
        assert item.id not in self.rows and item.state == "pending"
        self._put(item)
        return Effect(
            Queued(item.id), (WorkQueued(item=item.id, kind=item.kind, config=item.config),)
        )

    def _no_room(self, kind: Kind, most: int) -> Refused | None:
        if self.live_count >= most:
            return Refused.of("queue_full", limit=most)
        if self._live.kinds[kind] >= MAX_PENDING[kind]:
            return Refused.of("too_many_pending", limit=MAX_PENDING[kind], kind=kind)
        if len(self.rows) >= MAX_ITEMS:
            return Refused.of("too_many_items", limit=MAX_ITEMS)
        return None

    def grant(self, item: Item, claim: Claim) -> Item:
        """Let a pending item be claimed; the attempt counts from here."""
        assert item.state == "pending" and item.claim is None and not item.waits_for, item
        granted = replace(item, state="claimed", claim=claim, attempts=item.attempts + 1)
        self._put(granted)
        return granted

    def validate_claim(self, item: int, claim: int) -> Refused | None:
        """Why (item, claim) may not act now, or None when it is the one live claim."""
        row = self.rows.get(item)
        if row is None:
            return _unknown(item)
        if row.state != "claimed" or row.claim is None:
            return Refused.of("item_not_claimed", item=item, state=row.state, claim=claim)
        if row.claim.index != claim:
            return Refused.of("claim_superseded", item=item, current=row.claim.index, claim=claim)
        return None

    def complete(self, item: Item, at_ms: int, outcome: SelfplayOutcome | None) -> Effect:
        """End a claimed item well. Outcomes that live in another table are not kept here."""
        assert item.state == "claimed" and item.claim is not None, item
        self._put(replace(item, state="completed", ended_at_ms=at_ms, outcome=outcome, error=None))
        for waiting in self._live.dependents(item.id):
            row = self.rows[waiting]
            left = tuple(other for other in row.waits_for if other != item.id)
            self._put(replace(row, waits_for=left))
        event = WorkCompleted(
            item=item.id, kind=item.kind, config=item.config, node=item.claim.node
        )
        return Effect(Done.of("item_completed", kind=item.kind, item=item.id), (event,))

    def release(self, item: Item, at_ms: int, failure: Failure) -> Effect:
        """Take a claim away: back to pending, or failed for good when no attempt is left."""
        assert item.state == "claimed" and item.claim is not None, item
        if not failure.counts:
            left = item.left if failure.checkpoint is UNSET else failure.checkpoint
            back = replace(item, state="pending", claim=None, attempts=item.attempts - 1, left=left)
        else:
            failed_it = (*(n for n in item.excluded if n != item.claim.node), item.claim.node)
            item = replace(
                item,
                error=self._store(failure.reason),
                excluded=failed_it[-MAX_EXCLUDED:],
                left=UNSET,
            )
            if item.attempts >= item.max_attempts:
                done = Done.of("item_failed", kind=item.kind, item=item.id)
                return Effect(done, self._fail(item, at_ms, failure.reason))
            back = replace(item, state="pending", claim=None)
        self._put(back)
        event = WorkReturned(
            item=item.id, kind=item.kind, config=item.config, reason=str(failure.reason)
        )
        return Effect(Done.of("item_requeued", kind=item.kind, item=item.id), (event,))

    def cancel(self, item: int, at_ms: int) -> Effect:
        row = self.rows.get(item)
        if row is None:
            return Effect(_unknown(item))
        if row.state == "cancelled":
            return Effect(Done.of("item_already_cancelled", kind=row.kind, item=item))
        if not row.live:
            return Effect(Refused.of("item_not_cancellable", item=item, state=row.state))
        self._put(replace(row, state="cancelled", claim=None, ended_at_ms=at_ms))
        event = WorkCancelled(item=item, kind=row.kind, config=row.config)
        failed = self._fail_waiting(item, at_ms)
        return Effect(Done.of("item_cancelled", kind=row.kind, item=item), (event, *failed))

    def cancel_all(self, items: Iterable[Item], at_ms: int) -> tuple[AnyEvent, ...]:
        """Cancel several items and return the resulting events."""
        ids = sorted(item.id for item in items)
        return tuple(event for item in ids for event in self.cancel(item, at_ms).events)

    def relax(self, item: int, *, allow_cpu: bool = False) -> Effect:
        """Let any node that can do a pending item have it, also `allow_cpu` if it needs one."""
        row = self.rows.get(item)
        if row is None:
            return Effect(_unknown(item))
        if row.state != "pending":
            return Effect(Refused.of("item_not_pending", item=item, state=row.state))
        wide = replace(row, target=None, excluded=())
        if allow_cpu and row.needs.gpu:
            wide = replace(wide, needs=replace(row.needs, gpu=False))
        if wide == row:
            return Effect(Done.of("item_already_unrestricted", kind=row.kind, item=item))
        self._put(wide)
        event = WorkReleased(item=item, kind=row.kind, config=row.config)
        return Effect(Done.of("item_unrestricted", kind=row.kind, item=item), (event,))

    def evict(self, items: Iterable[int]) -> Effect:
        gone = [item for item in items if item in self.rows and not self.rows[item].live]
        for item in gone:
            row = self.rows[item]
            _discard(self._alike, (row.config, row.kind), item)
            del self.rows[item]
        return Effect(Done.of("items_evicted", count=len(gone)))

    def _fail(self, item: Item, at_ms: int, reason: Text) -> tuple[AnyEvent, ...]:
        """End a live item for good, and with it what waits for it."""
        event = self._end_badly(item, at_ms, reason)
        return (event, *self._fail_waiting(item.id, at_ms))

    def _fail_waiting(self, ended: int, at_ms: int) -> tuple[AnyEvent, ...]:
        """End what waits for an item that ended badly, and what waits for that, and so on."""
        events: list[AnyEvent] = []
        causes = [ended]
        for cause in causes:
            if self.rows[cause].state == "cancelled":
                reason = Message.of("dependency_cancelled", item=cause)
            else:
                reason = Message.of("dependency_failed", item=cause)
            for waiting in self._live.dependents(cause):
                events.append(self._end_badly(self.rows[waiting], at_ms, reason))
                causes.append(waiting)
        return tuple(events)

    def _end_badly(self, item: Item, at_ms: int, reason: Text) -> WorkFailed:
        self._put(
            replace(item, state="failed", claim=None, ended_at_ms=at_ms, error=self._store(reason))
        )
        return WorkFailed(item=item.id, kind=item.kind, config=item.config, reason=str(reason))

    def index_row(self, item: Item) -> None:
        """Take note of a row that came in."""
        self._alike.setdefault((item.config, item.kind), {})[item.id] = None
        self._live.add(item)

    def check_row(self, item: Item) -> None:
        """Assert what must hold of an item, and of those with lower ids that it names."""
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
        """Assert that what is listed are the rows, and the live ones once more."""
        self._live.check(self.rows)
        listed = {item: alike for alike, items in self._alike.items() for item in items}
        assert listed == {item: (row.config, row.kind) for item, row in self.rows.items()}
        assert self.live_count == sum(item.live for item in self.rows.values())
        assert self.live_count <= MAX_LIVE_ITEMS_V3 and len(self.rows) <= MAX_ITEMS

    def _put(self, item: Item) -> None:
        before = self.rows.get(item.id)
        if before is not None:
            assert before.live, f"item {item.id} has ended and may not change"
            self._live.remove(before)
        self.rows[item.id] = item
        self.index_row(item)


def _unknown(item: int) -> Refused:
    return Refused.of("unknown_item", item=item)
