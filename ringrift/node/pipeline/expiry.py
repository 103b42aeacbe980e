"""Ends what has had its time: claims, sessions, join tokens, ended work in the state, and champions
whose files nobody has.

A node renews all its claims with one message, which costs no log entry. So a leader knows only
since when *it* has seen a claim in its term: a new one, or one that leads again, grants every claim
a full lease before it expires any. Expiry is a command, conditional on the claim it is for.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Literal, TypeVar, get_args

from ringrift.node.pipeline.devices import has_gpu_node, is_gpu_only
from ringrift.node.state.commands import (
    Command,
    EvictWork,
    ExpireClaim,
    ExpireSession,
    ExpireToken,
    ReapClaim,
    ReleaseWork,
    SetChampion,
)
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import Item, Kind, TrainingWork

Board = Literal["hex8", "square8", "square19", "hexagonal"]

WORK_TIMEOUTS_S: dict[Kind, dict[Board, int]] = {
    "selfplay": {"hex8": 7_200, "square8": 7_200, "square19": 7_200, "hexagonal": 7_200},
    "training": {"hex8": 7_200, "square8": 7_200, "square19": 14_400, "hexagonal": 18_000},
    "evaluation": {"hex8": 3_600, "square8": 7_200, "square19": 10_800, "hexagonal": 14_400},
}
"""Larger boards have longer games: those of square19 and hexagonal take hours."""


def work_timeout_s(kind: Kind, config: str, factor: float) -> int:
    """The longest run of an item of a configuration, on machines `factor` times as slow."""
    longest = next(
        s for board, s in WORK_TIMEOUTS_S[kind].items() if config.startswith(f"{board}_")
    )
    return max(1, min(int(longest * factor), 7 * 86_400))


LOST_CHAMPION_TIMEOUT_S = 600.0
"""How long the last machine with a champion's file may be away."""
BUSY_GPU_TIMEOUT_S = 3600.0
"""How long work waits for nodes with a graphics card that could have it, and do not take it."""

ClaimKey = tuple[int, int]
"""A claim: (item, index of the entry that granted it)."""
Key = TypeVar("Key")


class TimeoutTracker(dict[Key, float]):
    """Moments by key, in seconds of the leader's monotonic clock."""

    def overdue(self, timeouts_s: Mapping[Key, float], now: float) -> list[Key]:
        """Which of all the keys there are have been here for as long as is borne.

        Those seen first begin now, those that are gone are forgotten.
        """
        seen = {key: self.get(key, now) for key in timeouts_s}
        self.clear()
        self.update(seen)
        return [key for key, since in seen.items() if now - since >= timeouts_s[key]]


@dataclass(frozen=True, slots=True)
class LeaseTimeouts:
    """Seconds that a leader bears: a claim unrenewed, a session unused, a claim worked on beyond
    its item's timeout, and an item for certain nodes only waiting for them."""

    claim_s: float
    session_s: float
    overrun_s: float
    unclaimed_s: float


class LeaseTable:
    """What is remembered in the term that is named with every call."""

    def __init__(self, timeouts: LeaseTimeouts) -> None:
        self.timeouts = timeouts
        self._begin(0)

    def renew(
        self, term: int, state: ClusterState, node: str, claims: Iterable[ClaimKey], now: float
    ) -> tuple[ClaimKey, ...]:
        """Renew a node's claims; returns those that are not its own (any more), for it to stop."""
        self._in(term)
        own = {(item.id, item.claim.index) for item in state.work.claimed_by(node) if item.claim}
        claims = tuple(claims)
        self._heard.update((key, now) for key in claims if key in own)
        return tuple(key for key in claims if key not in own)

    def expire_claims(self, term: int, state: ClusterState, now: float) -> list[Command]:
        """Commands that end the claims unheard of for a term; claims seen first start theirs."""
        self._in(term)
        live = dict.fromkeys(_claims(state), self.timeouts.claim_s)
        return [ExpireClaim(item=i, claim=claim) for i, claim in self._heard.overdue(live, now)]

    def reap_claims(self, term: int, state: ClusterState, now: float) -> list[Command]:
        """Commands that end the claims worked on for longer than their items allow.

        A worker ends a child that overruns by itself, but one that runs on for ever renews, too.
        """
        self._in(term)
        live = {key: t + self.timeouts.overrun_s for key, t in _claims(state).items()}
        return [ReapClaim(item=i, claim=claim) for i, claim in self._worked.overdue(live, now)]

    def relax_constraints(
        self,
        term: int,
        state: ClusterState,
        now: float,
        unreachable: AbstractSet[str] = frozenset(),
    ) -> list[Command]:
        """Commands that let any node have what was meant for one, kept from some, or needs a card
        that only nodes have which are `away`, too long.

        A node with a card that does not come for it, for whatever reason, is waited for, too, but
        not for ever; only a fit that a processor would not end in time is.
        """
        self._in(term)
        free = [item for item in state.work.pending() if not item.waits_for]
        unwanted_s = self.timeouts.unclaimed_s
        narrow = {item.id: unwanted_s for item in free if item.target or item.excluded}
        carded = {
            kind: unwanted_s
            for kind in get_args(Kind)
            if not has_gpu_node(state, kind, unreachable)
        }
        cards = {
            i.id: carded.get(i.kind, BUSY_GPU_TIMEOUT_S) for i in free if _can_do_without(state, i)
        }
        return [
            *(ReleaseWork(item=item) for item in self._waited.overdue(narrow, now)),
            *(ReleaseWork(item=item, card=True) for item in self._cardless.overdue(cards, now)),
        ]

    def expire_sessions(self, term: int, state: ClusterState, now: float) -> list[Command]:
        """Commands that end the sessions unused for a term, unless they are used meanwhile."""
        self._in(term)
        used = {
            (number, session.last_index): self.timeouts.session_s
            for number, session in sorted(state.sessions.rows.items())
        }
        return [
            ExpireSession(session=number, last_index=last)
            for number, last in self._unused.overdue(used, now)
        ]

    def replace_lost_champions(
        self, term: int, state: ClusterState, away: AbstractSet[str], now: float
    ) -> list[Command]:
        """Commands that put the newest earlier champion in the place of one that cannot be had, or
        nobody: without it no candidate can be measured."""
        self._in(term)
        at_hand = state.available_models(away)
        lost = {
            name: LOST_CHAMPION_TIMEOUT_S
            for name, row in state.configs.rows.items()
            if row.champion is not None and row.champion not in at_hand
        }
        return [_successor(state, name, at_hand) for name in self._lost.overdue(lost, now)]

    def _in(self, term: int) -> None:
        if term != self._term:
            self._begin(term)

    def _begin(self, term: int) -> None:
        self._term = term
        self._heard, self._worked = TimeoutTracker[ClaimKey](), TimeoutTracker[ClaimKey]()
        self._waited, self._cardless = TimeoutTracker[int](), TimeoutTracker[int]()
        self._unused = TimeoutTracker[tuple[int, int]]()
        self._lost = TimeoutTracker[str]()


def _can_do_without(state: ClusterState, item: Item) -> bool:
    """Whether an item waits for a graphics card, and could be done without one."""
    work = item.payload
    return item.needs.gpu and not (
        isinstance(work, TrainingWork) and is_gpu_only(state, item.config, work, item.timeout_s)
    )


def _successor(state: ClusterState, config: str, at_hand: AbstractSet[str]) -> SetChampion:
    former = [
        model.sha256
        for model in state.models.with_verdict(config, "promoted")
        if model.sha256 in at_hand
    ]
    return SetChampion(
        config=config,
        model=former[-1] if former else None,
        reason="no node that can be reached has had the last champion's file for "
        f"{LOST_CHAMPION_TIMEOUT_S / 60:.0f} minutes",
        by="lost-files",
    )


def _claims(state: ClusterState) -> dict[ClaimKey, int]:
    """Every live claim, and how long it may be worked on."""
    return {
        (item.id, item.claim.index): item.timeout_s for item in state.work.claimed() if item.claim
    }


MAX_FINISHED_ITEMS = 5_000
"""Ended items kept at most, however young."""
MAX_WORK_BYTES = 8 * 1024 * 1024
"""Bytes of items kept at most; a fit names up to 100 KB of shards."""
EVICTION_BATCH_SIZE = 512
"""Items of one command."""


def evict_finished_work(state: ClusterState, retention_s: float, now_ms: int) -> list[Command]:
    """Forget ended items older than `retention_s` by the wall clock, and all beyond a number.

    And the oldest, while items take up too much of the state.
    """
    ended = sorted(
        (item.ended_at_ms, item.id)
        for item in state.work.rows.values()
        if item.ended_at_ms is not None
    )
    beyond = max(len(ended) - MAX_FINISHED_ITEMS, 0)
    heavy = state.work.rows.bytes - MAX_WORK_BYTES
    gone: list[int] = []
    for place, (at_ms, item) in enumerate(ended):
        if place < beyond or heavy > 0 or now_ms - at_ms >= retention_s * 1000:
            gone.append(item)
            heavy -= state.work.rows.row_size(item)
    return [
        EvictWork(items=tuple(gone[start : start + EVICTION_BATCH_SIZE]))
        for start in range(0, len(gone), EVICTION_BATCH_SIZE)
    ]


NAME = "token-expiry"


def expire_tokens(state: ClusterState, now_ms: int) -> list[Command]:
    """Forget the tokens that were made longer ago, by wall clocks, than they are good for."""
    return [
        ExpireToken(token=token, by=NAME)
        for token, row in sorted(state.tokens.rows.items())
        if now_ms - row.created_at_ms >= row.lifetime_s * 1000
    ]
