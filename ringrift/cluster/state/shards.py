"""The shard index and the game totals of each configuration.

Every self-play process gets a new run ID and numbers its games from 0. No two shards may contain
the same (run ID, game number), so games count once even if they are repacked, resent or late.

Retired shards leave the index but stay in the totals. Their game ranges are remembered, up to
`MAX_REMEMBERED_BYTES`, because a node that was unreachable may submit them again.

A shard that an operator dropped keeps its row and its file until the grace period ends, but is
excluded from the totals and from every listing by age.
"""

import math
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import reduce
from itertools import pairwise
from operator import add, sub
from typing import Annotated

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import astuple, replace

from ringrift.cluster.state.results import Effect, Refused, ShardKept
from ringrift.cluster.state.table import Table
from ringrift.cluster.state.work import MAX_TRAINING_SHARDS, Count
from ringrift.wire.archive import is_archive_run
from ringrift.wire.events import ShardRegistered
from ringrift.wire.job import ConfigName, GameStats, Positive, RunId, Sha256, ShardQuality

MAX_SHARDS = 60_000
MAX_REMEMBERED_BYTES = 1 << 20
"""Size budget for retired game ranges: a day at 100 games per second, or months on a laptop."""
MAX_TOTAL = 2**53
"""Limit on each of a configuration's totals from format 15, so that commands can carry them."""

MAX_SHARD_COST_MS = 86_400_000
"""A job writes a shard every few minutes, so this also bounds the effect of a false report."""


class ShardFacts(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    array_like=True,
    gc=False,
):
    """Metadata of a shard that holds `games` consecutive games of a run, from `first_game`.

    Attributes:
        full_rows: Number of decisions with a policy target.
        steps: Total number of moves.
        source: Hash of the self-play model, or "untrained".
        quality: Data quality metrics, if the file has them (format 6).
        stats: How the games ended, if the file records it (format 12).
        cost_ms: The slot time that its games took on the node's scarcer device (format 16). One
            second on a GPU counts as one second of all the slots that share it.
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
    stats: GameStats | UnsetType = UNSET
    cost_ms: Annotated[int, msgspec.Meta(ge=0, le=MAX_SHARD_COST_MS)] | UnsetType = UNSET


class Shard(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """A shard registered at log index `index` for work item `item`.

    Attributes:
        maker: The node that registered it and held the first replica.
        copies: Nodes that hold the file. Unset until the first report (format 3).
        imported_from: The source of an import (format 10).
        dropped_at_ms: When an operator dropped it (format 10).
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
        """The nodes that have reported holding the file."""
        return (self.maker,) if self.copies is UNSET else self.copies


class Totals(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Sums over the shards of one configuration."""

    shards: int = 0
    games: int = 0
    decisions: int = 0
    full_rows: int = 0
    steps: int = 0
    bytes: int = 0

    def plus(self, shard: ShardFacts, times: int = 1) -> Totals:
        """Return the totals with a shard added, or subtracted if `times` is -1."""
        return Totals(
            shards=self.shards + times,
            games=self.games + times * shard.games,
            decisions=self.decisions + times * shard.decisions,
            full_rows=self.full_rows + times * shard.full_rows,
            steps=self.steps + times * shard.steps,
            bytes=self.bytes + times * shard.bytes,
        )

    def merge(self, other: Totals) -> Totals:
        """Return the field-wise sum of two totals."""
        return Totals(*map(add, astuple(self), astuple(other), strict=False))


class Retired(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A batch of retired shards, including the totals of older batches merged into it.

    Attributes:
        runs: 12 bytes per run: the first 8 bytes of its ID, then the number of its first unretired
            game.
        forgotten_ms: Retirement time of the newest merged batch, or 0 if there is none.
    """

    config: ConfigName
    at_ms: int
    totals: Totals
    runs: bytes
    forgotten_ms: int = 0


def _unpack_runs(runs: bytes) -> Iterator[tuple[bytes, int]]:
    for at in range(0, len(runs), 12):
        yield runs[at : at + 8], int.from_bytes(runs[at + 8 : at + 12], "big")


class Shards:
    """The shard index, keyed by SHA-256, and the totals for each game configuration."""

    def __init__(self) -> None:
        self.rows: Table[str, Shard] = Table("shards")
        self.totals: Table[str, Totals] = Table("totals")
        self.retired: Table[int, Retired] = Table("retired")
        self._by_age: dict[str, list[tuple[int, str]]] = {}
        self._selfplay_by_age: dict[str, list[tuple[int, str]]] = {}
        self._archive_totals: dict[str, Totals] = {}
        self._dropped: dict[str, list[tuple[int, str]]] = {}
        self._runs: dict[str, tuple[tuple[int, int, str], ...]] = {}
        self._counted: dict[str, Totals] = {}
        # Per run: the log index of its latest retirement and its first unretired game, packed
        # into one integer because there can be 87,000 runs.
        self._retired_runs: dict[bytes, int] = {}

    def totals_for(self, config: str) -> Totals:
        """Return a configuration's totals, which are zero if it has no shards."""
        return self.totals.get(config, Totals())

    def selfplay_totals_for(self, config: str) -> Totals:
        """Return a configuration's totals without its indexed archive shards."""
        archive = self._archive_totals.get(config, Totals())
        return Totals(*map(sub, astuple(self.totals_for(config)), astuple(archive), strict=False))

    def by_age(self, config: str) -> list[str]:
        """Return the hashes of a configuration's indexed shards, oldest first."""
        return [sha256 for _, sha256 in self._get_order(config, archive=True)]

    def count(self, config: str, *, archive: bool = True) -> int:
        """Return the number of a configuration's indexed shards."""
        return len(self._get_order(config, archive=archive))

    def oldest_first(self, config: str, *, archive: bool = True) -> Iterator[Shard]:
        """Iterate lazily over a configuration's indexed shards, oldest first."""
        return (self.rows[sha256] for _, sha256 in self._get_order(config, archive=archive))

    def newest_first(self, config: str, *, archive: bool = True) -> Iterator[Shard]:
        """Iterate lazily over a configuration's indexed shards, newest first."""
        order = self._get_order(config, archive=archive)
        return (self.rows[sha256] for _, sha256 in reversed(order))

    def sample_before(self, newest: Shard, span_ms: int, limit: int) -> tuple[list[Shard], int]:
        """Sample the self-play shards from `newest` back to the first that is `span_ms` older.

        Returns:
            At most `limit` evenly spaced shards, newest first, and the step between them.
        """
        order = self._get_order(newest.facts.config, archive=False)
        end = bisect_right(order, (newest.index, newest.facts.sha256))
        older = bisect_right(
            order, newest.at_ms - span_ms, hi=end, key=lambda entry: self.rows[entry[1]].at_ms
        )
        positions = range(end - 1, max(older - 2, -1), -1)
        step = math.ceil(len(positions) / limit)
        return [self.rows[order[position][1]] for position in positions[::step]], step

    def _get_order(self, config: str, *, archive: bool) -> list[tuple[int, str]]:
        """Return the index by age, with or without archive shards."""
        return (self._by_age if archive else self._selfplay_by_age).get(config, [])

    def dropped(self, config: str) -> list[Shard]:
        """Return the dropped shards of a configuration, oldest first."""
        return [self.rows[sha256] for _, sha256 in self._dropped.get(config, ())]

    def newest(
        self,
        config: str,
        full_rows: int,
        usable: Callable[[Shard], bool] = lambda _: True,
        *,
        archive: bool = True,
    ) -> list[Shard]:
        """Return the newest usable shards that together hold `full_rows` samples, oldest first.

        The result holds fewer samples if the shards run out or reach `MAX_TRAINING_SHARDS`.
        """
        chosen: list[Shard] = []
        rows = 0
        for _, sha256 in reversed(self._get_order(config, archive=archive)):
            if rows >= full_rows or len(chosen) >= MAX_TRAINING_SHARDS:
                break
            shard = self.rows[sha256]
            if usable(shard):
                chosen.append(shard)
                rows += shard.facts.full_rows
        return chosen[::-1]

    def dedup_horizon_ms(self, config: str) -> int:
        """Return the time before which duplicates can no longer be detected, or 0."""
        rows = [row for row in self.retired.values() if row.config == config]
        return max((row.forgotten_ms for row in rows), default=0)

    def validate_totals(self, added: Sequence[ShardFacts], max_total: int) -> Refused | None:
        """Return a refusal if shards of one configuration would push a total past `max_total`."""
        totals = reduce(Totals.plus, added, self.totals_for(added[0].config))
        if max(astuple(totals)) > max_total:
            return Refused.of("too_many_shards", limit=len(self.rows))
        return None

    def register(self, shard: Shard, max_total: int = MAX_TOTAL) -> Effect:
        """Add a shard to the index unless any of its games has already been counted."""
        facts = shard.facts
        known = self.rows.get(facts.sha256)
        if known is not None:
            # Metrics may be missing from either submission, so ignore them.
            if known.facts != replace(facts, quality=known.facts.quality, stats=known.facts.stats):
                return Effect(Refused.of("shard_conflict", shard=facts.sha256[:12]))
            return Effect(ShardKept(facts.sha256, known.late))
        if len(self.rows) >= MAX_SHARDS:
            return Effect(Refused.of("too_many_shards", limit=MAX_SHARDS))
        other = self._find_overlap(facts)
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
        if refused := self.validate_totals([facts], max_total):
            return Effect(refused)
        self.rows[facts.sha256] = shard
        self.index_row(shard)
        total = self.totals[facts.config] = self._counted[facts.config]
        event = ShardRegistered(
            config=facts.config, shard=facts.sha256, games=facts.games, total=total.games
        )
        return Effect(ShardKept(facts.sha256, shard.late), (event,))

    def forget(self, sha256: str) -> tuple[ShardFacts, Totals]:
        """Remove an indexed shard. Return its metadata and the totals of all older shards."""
        facts, config = self.rows[sha256].facts, self.rows[sha256].facts.config
        older = self._retired_totals(config)
        for other in self.by_age(config)[: self._find_position(self.rows[sha256])]:
            older = older.plus(self.rows[other].facts)
        self._remove(self.rows[sha256])
        self._subtract(facts)
        return facts, older

    def drop(self, shard: Shard, at_ms: int) -> None:
        """Exclude a shard from training and from the totals."""
        self._remove(shard)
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
        """Restore a dropped shard to its original position in the index."""
        self._remove(shard)
        restored = self.rows[shard.facts.sha256] = replace(shard, dropped_at_ms=UNSET)
        self.index_row(restored)
        self.totals[shard.facts.config] = self._counted[shard.facts.config]

    def purge(self, shard: Shard) -> None:
        """Permanently remove a dropped shard."""
        assert shard.dropped, shard
        self._remove(shard)

    def _subtract(self, facts: ShardFacts) -> None:
        config = facts.config
        self._counted[config] = self._counted[config].plus(facts, -1)
        if self._counted[config].shards:
            self.totals[config] = self._counted[config]
        else:
            del self._counted[config], self.totals[config]

    def retire(self, index: int, config: str, shards: Iterable[str], at_ms: int) -> Totals:
        """Remove shards from the index without changing the totals, and return their sums."""
        removed = Totals()
        ends: dict[bytes, int] = {}
        for sha256 in shards:
            row = self.rows.get(sha256)
            if row is not None and row.facts.config == config and not row.dropped:
                self._remove(row)
                removed = removed.plus(row.facts)
                run, end = _run_key(row.facts.run_id), row.facts.first_game + row.facts.games
                ends[run] = min(
                    max(end, ends.get(run, self._first_unretired_game(run))), _MAX_GAME_NUMBER
                )
        if removed.shards:
            runs = b"".join(run + end.to_bytes(4, "big") for run, end in ends.items())
            self.retired[index] = Retired(config, at_ms, removed, runs)
            self._index_runs(index, runs)
            while self.retired.bytes > MAX_REMEMBERED_BYTES and self._merge_oldest_batch():
                pass
        return removed

    def set_retired_totals(self, index: int, totals: Totals) -> None:
        """Correct the sums of a retired batch, and its configuration's totals."""
        row = self.retired[index]
        others = Totals(
            *map(sub, astuple(self._counted[row.config]), astuple(row.totals), strict=False)
        )
        self.retired[index] = replace(row, totals=totals)
        self.totals[row.config] = self._counted[row.config] = others.merge(totals)

    def was_retired(self, run_id: str, game: int) -> bool:
        """Return whether a game is known to belong to a retired shard."""
        return game < self._first_unretired_game(_run_key(run_id))

    def index_retired_row(self, index: int, row: Retired) -> None:
        """Index a restored batch of retired shards. Batches must arrive in log order."""
        self._counted[row.config] = self._counted.get(row.config, Totals()).merge(row.totals)
        self._index_runs(index, row.runs)

    def _index_runs(self, index: int, runs: bytes) -> None:
        for run, end in _unpack_runs(runs):
            self._retired_runs[run] = index << 32 | end

    def _first_unretired_game(self, run: bytes) -> int:
        """Return the number of a run's first unretired game, or 0 for an unknown run."""
        return self._retired_runs.get(run, 0) & _MAX_GAME_NUMBER

    def _merge_oldest_batch(self) -> bool:
        """Merge the oldest retired batch into its successor and discard its game ranges."""
        order = sorted(self.retired)
        for position, index in enumerate(order):
            oldest = self.retired[index]
            successors = (
                i for i in order[position + 1 :] if self.retired[i].config == oldest.config
            )
            successor = next(successors, None)
            if successor is not None:
                for run, _ in _unpack_runs(oldest.runs):
                    if self._retired_runs.get(run, 0) >> 32 == index:
                        del self._retired_runs[run]
                row = self.retired[successor]
                self.retired[successor] = replace(
                    row,
                    totals=oldest.totals.merge(row.totals),
                    forgotten_ms=max(oldest.at_ms, oldest.forgotten_ms, row.forgotten_ms),
                )
                del self.retired[index]
                return True
        return False

    def _retired_totals(self, config: str) -> Totals:
        total = Totals()
        for row in self.retired.values():
            if row.config == config:
                total = total.merge(row.totals)
        return total

    def index_row(self, shard: Shard) -> None:
        """Add a newly inserted row to the secondary indexes and running totals."""
        facts = shard.facts
        game_range = (facts.first_game, facts.first_game + facts.games, facts.sha256)
        self._runs[facts.run_id] = tuple(sorted((*self._runs.get(facts.run_id, ()), game_range)))
        if not shard.dropped:
            self._counted[facts.config] = self._counted.get(facts.config, Totals()).plus(facts)
            if is_archive_run(facts.run_id):
                self._count_archive(facts, 1)
            else:
                order = self._selfplay_by_age.setdefault(facts.config, [])
                insort(order, (shard.index, facts.sha256))
        insort(self._index_for(shard), (shard.index, facts.sha256))

    def _count_archive(self, facts: ShardFacts, times: int) -> None:
        totals = self._archive_totals.get(facts.config, Totals())
        self._archive_totals[facts.config] = totals.plus(facts, times)

    def _index_for(self, shard: Shard) -> list[tuple[int, str]]:
        orders = self._dropped if shard.dropped else self._by_age
        return orders.setdefault(shard.facts.config, [])

    def _find_position(self, shard: Shard) -> int:
        order = self._index_for(shard)
        position = bisect_left(order, (shard.index, shard.facts.sha256))
        assert order[position] == (shard.index, shard.facts.sha256)
        return position

    def _remove(self, shard: Shard) -> None:
        """Remove a row and its index entries. The caller updates the totals."""
        facts = shard.facts
        del self._index_for(shard)[self._find_position(shard)], self.rows[facts.sha256]
        if not shard.dropped:
            if is_archive_run(facts.run_id):
                self._count_archive(facts, -1)
            else:
                order = self._selfplay_by_age[facts.config]
                del order[bisect_left(order, (shard.index, facts.sha256))]
        runs = tuple(games for games in self._runs.pop(facts.run_id) if games[2] != facts.sha256)
        if runs:
            self._runs[facts.run_id] = runs

    def check_row(self, row: Shard) -> None:
        """Assert that a shard's games do not overlap another shard."""
        ranges = self._runs[row.facts.run_id]
        position = bisect_left(ranges, (row.facts.first_game,))
        near = ranges[max(0, position - 1) : position + 2]
        assert all(a[1] <= b[0] for a, b in pairwise(near)), near

    def check_totals(self) -> None:
        """Assert that the totals equal the sums over indexed and retired shards."""
        assert dict(self.totals) == self._counted
        assert len(self.rows) <= MAX_SHARDS

    def _find_overlap(self, facts: ShardFacts) -> str | None:
        ranges = self._runs.get(facts.run_id, ())
        position = bisect_right(ranges, (facts.first_game,))
        for first, end, sha256 in ranges[max(0, position - 1) : position + 1]:
            if facts.first_game < end and first < facts.first_game + facts.games:
                return sha256
        return None


_MAX_GAME_NUMBER = 2**32 - 1


def _run_key(run_id: str) -> bytes:
    """Return the first 8 bytes of a run ID, which make collisions negligible at this scale."""
    return bytes.fromhex(run_id[:16])
