"""Decide which games of an imported shard are new, and under which run ID to register them.

The shard index rejects overlapping game numbers within a run. That is not enough for runs that
share a seed: the same numbers can hold different games, and different numbers the same game.
"""

import dataclasses
import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, count

from msgspec.structs import replace

from ringrift.cluster.state.shards import ShardFacts
from ringrift.train.data.run_ids import derive_run_id, run_family
from ringrift.train.data.shards import GameRecord, ShardHeader

ShardContents = tuple[ShardHeader, Sequence[GameRecord]]


class UnverifiableError(Exception):
    """Duplicates cannot be ruled out, because registered games are unavailable for comparison."""


@dataclass(frozen=True, slots=True)
class _Summary:
    """The run ID derived from a shard's settings, and the fingerprints of the shard's games."""

    settings: str
    games: frozenset[bytes]


class Deduplicator:
    """Compares shards with the registered shards of the same seed.

    Args:
        registered: The shards in the cluster's index.
        was_retired: Returns whether a game, given by run ID and number, has left the index.
        read: Returns the contents of a shard by hash, or None if this node has no intact copy.
    """

    def __init__(
        self,
        registered: Iterable[ShardFacts],
        was_retired: Callable[[str, int], bool],
        read: Callable[[str], ShardContents | None],
    ) -> None:
        self._was_retired = was_retired
        self._read = read
        self._families: defaultdict[str, list[ShardFacts]] = defaultdict(list)
        self._summaries: dict[str, _Summary] = {}
        for facts in registered:
            self.add(facts)

    def add(self, facts: ShardFacts) -> None:
        """Record that a shard has been registered."""
        self._families[run_family(facts.run_id)].append(facts)

    def select(self, header: ShardHeader, games: Sequence[GameRecord]) -> ShardContents | None:
        """Return the shard to register, or None if the cluster already has all of its games.

        The header is unchanged unless games were left out or a different run uses their IDs.

        Raises:
            UnverifiableError: A shard that may hold the same games is retired or on another node.
        """
        relatives = self._families[run_family(header.run_id)]
        known: set[bytes] = set()
        for facts in relatives:
            if (summary := self._summarize(facts)) is not None:
                known |= summary.games
            elif _may_be_duplicate(facts, header, games):
                raise _build_missing_shard_error(facts)
        new = [game for game in games if _fingerprint(game) not in known]
        if not new:
            return None
        header = replace(header, first_game=new[0].number, games=len(new))
        run_ids = chain([header.run_id], (derive_run_id(header, variant) for variant in count()))
        candidates = (replace(header, run_id=run_id) for run_id in run_ids)
        free = next(
            candidate for candidate in candidates if self._can_add_to_run(candidate, relatives)
        )
        numbered = enumerate(new, free.first_game)
        return free, [dataclasses.replace(game, number=number) for number, game in numbered]

    def _can_add_to_run(self, header: ShardHeader, relatives: Sequence[ShardFacts]) -> bool:
        """Return whether the run has the same settings and does not use these game numbers."""
        if self._was_retired(header.run_id, header.first_game):
            raise UnverifiableError(
                f"Games with these numbers in run {header.run_id[:12]} were already counted and "
                "have since been removed, so they cannot be imported again."
            )
        free = True
        settings = derive_run_id(header)
        for facts in (facts for facts in relatives if facts.run_id == header.run_id):
            summary = self._summaries.get(facts.sha256)
            if summary is not None:
                free = free and summary.settings == settings and not _overlaps(facts, header)
            elif _overlaps(facts, header):
                raise _build_missing_shard_error(facts)
        return free

    def _summarize(self, facts: ShardFacts) -> _Summary | None:
        if facts.sha256 not in self._summaries and (contents := self._read(facts.sha256)):
            header, games = contents
            fingerprints = frozenset(map(_fingerprint, games))
            self._summaries[facts.sha256] = _Summary(derive_run_id(header), fingerprints)
        return self._summaries.get(facts.sha256)


def _fingerprint(game: GameRecord) -> bytes:
    # `opened` selects the game's random stream. `number` is only the order in which games finished.
    return hashlib.sha256(repr((game.opened, game.moves)).encode()).digest()


def _overlaps(facts: ShardFacts, header: ShardHeader) -> bool:
    return -facts.games < facts.first_game - header.first_game < header.games


def _may_be_duplicate(facts: ShardFacts, header: ShardHeader, games: Sequence[GameRecord]) -> bool:
    """Estimate from the index alone whether a shard holds these games under another run ID."""
    totals = sum(len(game.moves) for game in games), sum(len(game.rows) for game in games)
    similar = facts.run_id == derive_run_id(header) or totals == (facts.steps, facts.decisions)
    return similar and _overlaps(facts, header)


def _build_missing_shard_error(facts: ShardFacts) -> UnverifiableError:
    return UnverifiableError(
        f"These games may repeat those of shard {facts.sha256[:12]} (run {facts.run_id[:12]}), "
        "which this node does not store. Import the file on the node that imported that run."
    )
