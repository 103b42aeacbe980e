"""The shard index: which games exist, by (run id, n), and how many each configuration has.

A run id is minted for every start of a selfplay child, its games are numbered from 0, and no two
shards may hold the same (run id, n): however shards are cut, sent twice or handed in late, no game
counts twice.

Shards too old for any fit are retired: they leave the index, and their games count on. Which games
those were is remembered for a while (`MAX_REMEMBERED_BYTES`), because a node that was away may hand
them in again.

A shard that an operator dropped keeps its row and its file until the grace period ends, but is
excluded from the totals and from every listing by age.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from operator import add
from typing import Annotated

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import astuple, replace

from ringrift.node.state.results import Effect, Refused, ShardKept
from ringrift.node.state.table import Table
from ringrift.node.state.work import MAX_TRAINING_SHARDS, Count
from ringrift.wire.events import ShardRegistered
from ringrift.wire.job import ConfigName, Positive, RunId, Sha256, ShardQuality

MAX_SHARDS = 60_000
"""Most shards in the index."""
MAX_REMEMBERED_BYTES = 1 << 20
"""Of runs whose games were retired: a day of them at 100 games a second, months on a laptop."""


class ShardFacts(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    array_like=True,
    gc=False,
):
    """A shard as its maker describes it: games `first_game` … `first_game + games - 1` of a run.

    `source` is the sha256 of the weights that played, or "untrained". `full_rows` are the decisions
    with a policy target, `steps` counts all moves. `quality` is there from format 6 on, where the
    file has it.
    """

    sha256: Sha256
    bytes: Count
    config: ConfigName
    run_id: RunId
    first_game: Count
    games: Positive
    decisions: Count
    full_rows: Count
    steps: Count
    source: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{64}|untrained)$")]
    quality: ShardQuality | UnsetType = UNSET


class Shard(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """A shard in the index: its facts, the entry that put it there, what it was made for.

    `maker` is the node that registered it, and so had its file then; `copies` are all that have it,
    from format 3 on, once any of them said so. From format 10, `imported_from` is the source of an
    import, and `dropped_at_ms` is when an operator dropped the shard.
    """

    facts: ShardFacts
    index: int
    at_ms: int
    item: int
    late: bool
    maker: str
    copies: tuple[str, ...] | UnsetType = UNSET
    imported_from: str | UnsetType | None = UNSET
    dropped_at_ms: int | UnsetType = UNSET

    @property
    def dropped(self) -> bool:
        return self.dropped_at_ms is not UNSET

    @property
    def holders(self) -> tuple[str, ...]:
        """The nodes that have its file, as far as they said."""
        return (self.maker,) if self.copies is UNSET else self.copies


class Totals(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Sums over the shards of one configuration."""

    shards: int = 0
    games: int = 0
    decisions: int = 0
    full_rows: int = 0
    steps: int = 0
    bytes: int = 0

    def plus(self, shard: ShardFacts, times: int = 1) -> "Totals":
        """The sums with a shard more, or with `times` -1 without it."""
        return Totals(
            shards=self.shards + times,
            games=self.games + times * shard.games,
            decisions=self.decisions + times * shard.decisions,
            full_rows=self.full_rows + times * shard.full_rows,
            steps=self.steps + times * shard.steps,
            bytes=self.bytes + times * shard.bytes,
        )

    def merge(self, other: "Totals") -> "Totals":
        """The sums of both."""
        return Totals(*map(add, astuple(self), astuple(other)))


class Retired(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Shards that one entry retired, and the games of older ones whose runs are forgotten.

    `runs` has 12 bytes for each run: the first 8 of its id, and the number of the first game that
    was not retired. `forgotten_ms` is when the newest of the forgotten were retired, 0 without.
    """

    config: ConfigName
    at_ms: int
    totals: Totals
    runs: bytes
    forgotten_ms: int = 0


def _run_ends(runs: bytes) -> Iterator[tuple[bytes, int]]:
    for at in range(0, len(runs), 12):
        yield runs[at : at + 8], int.from_bytes(runs[at + 8 : at + 12], "big")


class Shards:
    """Shards by sha256, and their totals by configuration."""

    def __init__(self) -> None:
        self.rows: Table[str, Shard] = Table("shards")
        self.totals: Table[str, Totals] = Table("totals")
        self.retired: Table[int, Retired] = Table("retired")
        self._by_age: dict[str, list[tuple[int, str]]] = {}
        self._dropped: dict[str, list[tuple[int, str]]] = {}
        self._runs: dict[str, tuple[tuple[int, int, str], ...]] = {}
        self._counted: dict[str, Totals] = {}
        # By run: the entry that retired its newest shard, and the first game after that, in one
        # number, because there are 87,000 of them.
        self._ended: dict[bytes, int] = {}

    def totals_for(self, config: str) -> Totals:
        """Totals of a configuration, zeros when it has no shard."""
        return self.totals.get(config, Totals())

    def by_age(self, config: str) -> list[str]:
        """The shards of a config that are in the index, oldest first."""
        return [sha256 for _, sha256 in self._by_age.get(config, ())]

    def newest_first(self, config: str) -> Iterator[Shard]:
        """The shards of a config that are in the index, for who needs few of them."""
        return (self.rows[sha256] for _, sha256 in reversed(self._by_age.get(config, [])))

    def dropped(self, config: str) -> list[Shard]:
        """Return the dropped shards of a configuration, oldest first."""
        return [self.rows[sha256] for _, sha256 in self._dropped.get(config, ())]

    def newest(
        self, config: str, full_rows: int, usable: Callable[[Shard], bool] = lambda _: True
    ) -> list[Shard]:
        """The newest `usable` shards of a config that hold at least `full_rows`, oldest first.

        All of them when they hold fewer; at most MAX_TRAINING_SHARDS.
        """
        chosen: list[Shard] = []
        rows = 0
        for _, sha256 in reversed(self._by_age.get(config, ())):
            if rows >= full_rows or len(chosen) >= MAX_TRAINING_SHARDS:
                break
            shard = self.rows[sha256]
            if usable(shard):
                chosen.append(shard)
                rows += shard.facts.full_rows
        return chosen[::-1]

    def dedup_horizon_ms(self, config: str) -> int:
        """Shards of a config that were written before may have been counted and forgotten; 0: none
        was."""
        rows = [row for row in self.retired.values() if row.config == config]
        return max((row.forgotten_ms for row in rows), default=0)

    def register(self, shard: Shard) -> Effect:
        """Put a shard into the index unless any game of it is there already."""
        facts = shard.facts
        known = self.rows.get(facts.sha256)
        if known is not None:
            # Whoever hands it in again may not say how good its games are, or say it only now.
            if known.facts != replace(facts, quality=known.facts.quality):
                return Effect(Refused.of("shard_conflict", shard=facts.sha256[:12]))
            return Effect(ShardKept(facts.sha256, known.late))
        if len(self.rows) >= MAX_SHARDS:
            return Effect(Refused.of("too_many_shards", limit=MAX_SHARDS))
        other = self._overlap(facts)
        if other is not None:
            return Effect(
                Refused.of(
                    "games_overlap",
                    first=facts.first_game,
                    last=facts.first_game + facts.games - 1,
                    run=facts.run_id[:12],
                    shard=other[:12],
                )
            )
        if self.was_retired(facts.run_id, facts.first_game):
            first, last = facts.first_game, facts.first_game + facts.games - 1
            return Effect(
                Refused.of("games_already_counted", first=first, last=last, run=facts.run_id[:12])
            )
        self.rows[facts.sha256] = shard
        self.index_row(shard)
        total = self.totals[facts.config] = self._counted[facts.config]
        event = ShardRegistered(
            config=facts.config, shard=facts.sha256, games=facts.games, total=total.games
        )
        return Effect(ShardKept(facts.sha256, shard.late), (event,))

    def forget(self, sha256: str) -> tuple[ShardFacts, Totals]:
        """Take out a shard that is there; returns its facts, and the sums over the older ones."""
        facts, config = self.rows[sha256].facts, self.rows[sha256].facts.config
        older = self._of_retired(config)
        for other in self.by_age(config)[: self._place(self.rows[sha256])]:
            older = older.plus(self.rows[other].facts)
        self._leave(self.rows[sha256])
        self._subtract(facts)
        return facts, older

    def drop(self, shard: Shard, at_ms: int) -> None:
        """Exclude a shard from training and from the totals."""
        self._leave(shard)
        self._subtract(shard.facts)
        # Rows are encoded as arrays, so the preceding optional fields must be set too.
        dropped = self.rows[shard.facts.sha256] = replace(
            shard,
            copies=shard.holders,
            imported_from=shard.imported_from or None,
            dropped_at_ms=at_ms,
        )
        self.index_row(dropped)

    def undrop(self, shard: Shard) -> None:
        """Return a dropped shard to its original position."""
        self._leave(shard)
        restored = self.rows[shard.facts.sha256] = replace(shard, dropped_at_ms=UNSET)
        self.index_row(restored)
        self.totals[shard.facts.config] = self._counted[shard.facts.config]

    def purge(self, shard: Shard) -> None:
        """Permanently remove a dropped shard."""
        assert shard.dropped, shard
        self._leave(shard)

    def _subtract(self, facts: ShardFacts) -> None:
        config = facts.config
        self._counted[config] = self._counted[config].plus(facts, -1)
        if self._counted[config].shards:
            self.totals[config] = self._counted[config]
        else:
            del self._counted[config], self.totals[config]

    def retire(self, index: int, config: str, shards: Iterable[str], at_ms: int) -> Totals:
        """Take old shards of a config out of the index while their games count on; returns the sums
        over them."""
        gone = Totals()
        ends: dict[bytes, int] = {}
        for sha256 in shards:
            row = self.rows.get(sha256)
            if row is not None and row.facts.config == config and not row.dropped:
                self._leave(row)
                gone = gone.plus(row.facts)
                run, end = _key(row.facts.run_id), row.facts.first_game + row.facts.games
                ends[run] = min(max(end, ends.get(run, self._end_of(run))), _MOST_GAMES)
        if gone.shards:
            runs = b"".join(run + end.to_bytes(4, "big") for run, end in ends.items())
            self.retired[index] = Retired(config, at_ms, gone, runs)
            self._remember(index, runs)
            while self.retired.bytes > MAX_REMEMBERED_BYTES and self._forget_runs():
                pass
        return gone

    def was_retired(self, run_id: str, game: int) -> bool:
        """Whether a game of a run is among those retired, as far as remembered."""
        return game < self._end_of(_key(run_id))

    def index_retired_row(self, index: int, row: Retired) -> None:
        """Take note of a row of retired shards that came in, in the order of the entries."""
        self._counted[row.config] = self._counted.get(row.config, Totals()).merge(row.totals)
        self._remember(index, row.runs)

    def _remember(self, index: int, runs: bytes) -> None:
        for run, end in _run_ends(runs):
            self._ended[run] = index << 32 | end

    def _end_of(self, run: bytes) -> int:
        """The number of the first game of a run that was not retired, as far as remembered."""
        return self._ended.get(run, 0) & _MOST_GAMES

    def _forget_runs(self) -> bool:
        """Add the oldest retired games to the next ones of their config, and forget their runs."""
        order = sorted(self.retired)
        for place, index in enumerate(order):
            oldest = self.retired[index]
            heirs = (i for i in order[place + 1 :] if self.retired[i].config == oldest.config)
            heir = next(heirs, None)
            if heir is not None:
                for run, _ in _run_ends(oldest.runs):
                    if self._ended.get(run, 0) >> 32 == index:
                        del self._ended[run]
                row = self.retired[heir]
                self.retired[heir] = replace(
                    row,
                    totals=oldest.totals.merge(row.totals),
                    forgotten_ms=max(oldest.at_ms, oldest.forgotten_ms, row.forgotten_ms),
                )
                del self.retired[index]
                return True
        return False

    def _of_retired(self, config: str) -> Totals:
        total = Totals()
        for row in self.retired.values():
            if row.config == config:
                total = total.merge(row.totals)
        return total

    def index_row(self, shard: Shard) -> None:
        """Take note of a row that came in: its games, and what it adds to the sums."""
        facts = shard.facts
        own = (facts.first_game, facts.first_game + facts.games, facts.sha256)
        self._runs[facts.run_id] = tuple(sorted((*self._runs.get(facts.run_id, ()), own)))
        if not shard.dropped:
            self._counted[facts.config] = self._counted.get(facts.config, Totals()).plus(facts)
        insort(self._order(shard), (shard.index, facts.sha256))

    def _order(self, shard: Shard) -> list[tuple[int, str]]:
        orders = self._dropped if shard.dropped else self._by_age
        return orders.setdefault(shard.facts.config, [])

    def _place(self, shard: Shard) -> int:
        order = self._order(shard)
        place = bisect_left(order, (shard.index, shard.facts.sha256))
        assert order[place] == (shard.index, shard.facts.sha256)
        return place

    def _leave(self, shard: Shard) -> None:
        """Take a row out of the index and its order; the sums are the caller's."""
        facts = shard.facts
        del self._order(shard)[self._place(shard)], self.rows[facts.sha256]
        runs = tuple(games for games in self._runs.pop(facts.run_id) if games[2] != facts.sha256)
        if runs:
            self._runs[facts.run_id] = runs

    def check_row(self, row: Shard) -> None:
        """Assert that no game of a shard is in another one, too."""
        ranges = self._runs[row.facts.run_id]
        place = bisect_left(ranges, (row.facts.first_game,))
        near = ranges[max(0, place - 1) : place + 2]
        assert all(a[1] <= b[0] for a, b in pairwise(near)), near

    def check_totals(self) -> None:
        """Assert that the totals are the sums over the shards, retired ones among them."""
        assert dict(self.totals) == self._counted
        assert len(self.rows) <= MAX_SHARDS

    def _overlap(self, facts: ShardFacts) -> str | None:
        ranges = self._runs.get(facts.run_id, ())
        place = bisect_right(ranges, (facts.first_game,))
        for first, end, sha256 in ranges[max(0, place - 1) : place + 1]:
            if facts.first_game < end and first < facts.first_game + facts.games:
                return sha256
        return None


_MOST_GAMES = 2**32 - 1


def _key(run_id: str) -> bytes:
    """By what a run is remembered: as good as unique among as many as there are."""
    return bytes.fromhex(run_id[:16])
