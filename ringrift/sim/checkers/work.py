"""Check that each work item takes effect once, under its current claim, after its dependencies.

The checker keeps an independent model of the work queue, built from commands, results and events.
"""

from bisect import bisect_left, insort

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Claimed, Done, ShardKept
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork
from ringrift.sim.checkers.history import CommittedEntry, Now, Violation
from ringrift.sim.checkers.rules import Rule
from ringrift.wire import events
from ringrift.wire.events import AnyEvent

_NO_CLAIM = (0, "")


class WorkChecker:
    """A checker that tracks the work queue and the games, models and matches recorded so far."""

    def __init__(self, now: Now) -> None:
        self._now = now
        self._queued: set[int] = set()
        self._live: dict[int, tuple[int, str]] = {}
        self._ended: dict[int, int] = {}
        self._dependencies: dict[int, tuple[int, ...]] = {}
        self._shards: set[str] = set()
        self._games: dict[str, list[tuple[int, int]]] = {}
        self._game_counts: dict[str, int] = {}
        self._effects: set[tuple[str, str]] = set()
        self._split_matches: set[tuple[str, str]] = set()

    def on_commit(self, committed: CommittedEntry) -> None:
        applied = committed.applied
        if applied.first_index != applied.index:
            return
        for event in applied.events:
            self._on_event(committed, event)
        match committed.command, applied.result:
            case c.ClaimWork(), Claimed() as claimed:
                self._check_grant(committed, claimed)
            case c.CompleteWork(item=item, claim=claim), Done():
                if self._ended.get(item) != claim:
                    raise self._make_stale_claim_violation(
                        committed, item, f"was completed under claim {claim}"
                    )
            case (c.ReturnWork() | c.FailWork() | c.ExpireClaim() | c.ReapClaim()) as end, Done():
                if not applied.events:
                    raise self._make_stale_claim_violation(
                        committed, end.item, f"was ended under claim {end.claim}"
                    )
            case c.RegisterShard(shard=facts), ShardKept(sha256=sha256):
                if sha256 != facts.sha256 or sha256 not in self._shards:
                    text = f"shard {sha256[:12]} was reported as kept but is not registered"
                    raise self._make_violation("games count once", committed, text)
            case _:
                pass

    def check_final_state(self, node: str, state: ClusterState) -> None:
        """Check that a node's final claims and game counts match the expected values."""
        claims = {i.id: (i.claim.index, i.claim.node) for i in state.work.claimed() if i.claim}
        if claims != self._live:
            text = f"state has claims {claims}, expected {self._live}."
            raise Violation("at most one active claim per item", node, self._now(), text)
        games = {config: totals.games for config, totals in state.shards.totals.items()}
        if games != self._game_counts:
            text = f"state has game counts {games}, expected {self._game_counts}."
            raise Violation("games count once", node, self._now(), text)

    def _on_event(self, committed: CommittedEntry, event: AnyEvent) -> None:
        match event:
            case events.WorkQueued(item=item):
                self._queued.add(item)
                if isinstance(committed.command, c.AddWork):
                    self._dependencies[item] = committed.command.depends_on
                    match committed.command.payload:
                        case EvaluationWork(
                            candidate=candidate, opponent=other, first_opening=int()
                        ):
                            self._split_matches.add((candidate, other))
                        case _:
                            pass
            case events.WorkClaimed():
                self._on_claimed(committed, event)
            case events.WorkCompleted():
                self._on_completed(committed, event)
            case events.WorkReturned(item=item):
                self._on_released(committed, item)
            case events.WorkFailed(item=item):
                if not self._has_failed_dependency(item):
                    self._on_released(committed, item)
                self._ended[item] = 0
            case events.WorkCancelled(item=item):
                if item in self._ended:
                    raise self._make_stale_claim_violation(
                        committed, item, "was cancelled after it finished"
                    )
                self._live.pop(item, None)
                self._ended[item] = 0
            case events.ShardRegistered():
                self._on_shard_registered(committed, event)
            case events.ModelPublished(model=model):
                self._check_effect(committed, model, "")
            case events.EvaluationCompleted(model=model, opponent=opponent):
                if (model, opponent) not in self._split_matches:
                    self._check_effect(committed, model, opponent)
            case _:
                pass

    def _on_claimed(self, committed: CommittedEntry, event: events.WorkClaimed) -> None:
        item = event.item
        if item not in self._queued or item in self._ended:
            text = f"item {item} was claimed but is not pending"
        elif item in self._live:
            claim, node = self._live[item]
            text = f"item {item} was claimed while {node} holds claim {claim}"
        elif event.claim != committed.index:
            text = f"item {item} was claimed with the wrong claim ID {event.claim}"
        else:
            self._check_dependencies(committed, item)
            self._live[item] = (event.claim, event.node)
            return
        raise self._make_violation("at most one active claim per item", committed, text)

    def _check_dependencies(self, committed: CommittedEntry, item: int) -> None:
        unfinished = [
            other for other in self._dependencies.get(item, ()) if not self._ended.get(other)
        ]
        if unfinished:
            text = f"item {item} was claimed before its dependencies {unfinished} completed"
            raise self._make_violation("dependencies complete first", committed, text)

    def _has_failed_dependency(self, item: int) -> bool:
        """Return whether a pending item depends on a failed or cancelled item."""
        ends = [self._ended.get(other) for other in self._dependencies.get(item, ())]
        return item not in self._live and item not in self._ended and 0 in ends

    def _check_grant(self, committed: CommittedEntry, claimed: Claimed) -> None:
        items = tuple(e.item for e in committed.applied.events if isinstance(e, events.WorkClaimed))
        if claimed.items != items or claimed.claim != committed.index:
            text = f"the result was {claimed}, but the granted items were {items}"
            raise self._make_violation("at most one active claim per item", committed, text)

    def _on_completed(self, committed: CommittedEntry, event: events.WorkCompleted) -> None:
        match committed.command:
            case c.CompleteWork(item=event.item, claim=claim) if self._live.get(event.item) == (
                claim,
                event.node,
            ):
                del self._live[event.item]
                self._ended[event.item] = claim
            case command:
                raise self._make_stale_claim_violation(
                    committed, event.item, f"was completed by {event.node}: {command}"
                )

    def _on_released(self, committed: CommittedEntry, item: int) -> None:
        claim, node = self._live.get(item, _NO_CLAIM)
        match committed.command:
            case c.JoinMember(node=joined):
                authorized = joined == node
            case c.RevokeMember(member=revoked):
                authorized = revoked == node
            case (c.ReturnWork() | c.FailWork() | c.ExpireClaim() | c.ReapClaim()) as end:
                authorized = (end.item, end.claim) == (item, claim)
            case _:
                authorized = False
        if not authorized:
            raise self._make_stale_claim_violation(
                committed, item, f"lost its claim to {committed.command}"
            )
        del self._live[item]

    def _on_shard_registered(
        self, committed: CommittedEntry, event: events.ShardRegistered
    ) -> None:
        command = committed.command
        if not isinstance(command, c.RegisterShard) or command.shard.sha256 != event.shard:
            text = f"shard {event.shard[:12]} was registered by {command}"
            raise self._make_violation("games count once", committed, text)
        facts = command.shard
        first, end = facts.first_game, facts.first_game + facts.games
        ranges = self._games.setdefault(facts.run_id, [])
        position = bisect_left(ranges, (first, end))
        near = ranges[max(0, position - 1) : position + 1]
        if facts.sha256 in self._shards or any(a < end and first < b for a, b in near):
            text = f"games {first} to {end - 1} of run {facts.run_id[:12]} were counted again"
            raise self._make_violation("games count once", committed, text)
        insort(ranges, (first, end))
        self._shards.add(facts.sha256)
        counted = self._game_counts.get(facts.config, 0)
        self._game_counts[facts.config] = counted + facts.games
        late = self._live.get(command.item, _NO_CLAIM)[0] != command.claim
        if committed.applied.result != ShardKept(facts.sha256, late):
            text = f"got a shard under claim {command.claim}, not recorded as late={late}"
            raise self._make_stale_claim_violation(committed, command.item, text)

    def _check_effect(self, committed: CommittedEntry, model: str, opponent: str) -> None:
        """Check that a model or match is recorded once, by the entry that completes its item."""
        completed = any(isinstance(e, events.WorkCompleted) for e in committed.applied.events)
        if (model, opponent) in self._effects or not completed:
            text = f"{model[:12]} {opponent[:12]} took effect again or without a completion"
            raise self._make_violation("effects happen once", committed, text)
        self._effects.add((model, opponent))

    def _make_stale_claim_violation(
        self, committed: CommittedEntry, item: int, problem: str
    ) -> Violation:
        claim, node = self._live.get(item, _NO_CLAIM)
        holder = f"claim {claim} of {node} is current" if claim else "no claim is current"
        text = f"item {item} {problem}, but {holder}"
        return self._make_violation("stale claims are rejected", committed, text)

    def _make_violation(self, rule: Rule, committed: CommittedEntry, text: str) -> Violation:
        return Violation(rule, committed.node, self._now(), f"in entry {committed.index}, {text}.")
