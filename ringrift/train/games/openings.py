"""Generate the openings of evaluation matches.

Players use no noise, so diversity comes from the openings. These consist of seeded random turns,
and can be filtered for balance by a value function. The k-th opening of a seed does not depend on
which other openings are requested.
"""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count as numbers
from itertools import islice

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.kernels import canonical_hash, new_scratch
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.notation import get_board_name
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import Row, Tables, new_state
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, play_random_turns
from ringrift.train.search.search import SearchEvaluator, SparseEvaluator
from ringrift.train.search.tree import WIN_SHARE
from ringrift.train.tactics.wins import WinFinder

ValueFunction = Callable[[Sequence[Row]], NDArray[np.float32]]
"""Function from B states to utilities [B, players], relative to the player to move."""

MAX_OPENING_IMBALANCE = 0.3
"""Maximum difference between any seat's utility and `even_utility` in an accepted opening."""

MAX_SEARCHED_IMBALANCE = 0.2
"""The same limit for a search's utilities. Beyond it, the opening decides most pairs of games."""

SearchFunction = Callable[[Sequence[Row]], Sequence[NDArray[np.float64]]]
"""Function from states with at least two choices to each seat's utility after a search."""

_LOG = logging.getLogger(__name__)

_MAX_OPENING_TURNS = 3
_ATTEMPTS_PER_OPENING = 50
_MAX_ATTEMPTS_PER_INDEX = 1_000
_MAX_SEARCHES_PER_INDEX = 40
# Openings are evaluated in fixed batches. Model outputs vary slightly with the batch size, which
# could otherwise change which openings are kept.
_OPENING_BATCH_SIZE = 64


@dataclass(frozen=True, slots=True)
class Opening:
    """A starting position and its symmetry-invariant hash.

    Attributes:
        is_unbalanced: Whether it was kept only because the judge rejected every attempt.
    """

    start: Row
    key: int
    is_unbalanced: bool = False


def make_value_function(tables: Tables, evaluator: SearchEvaluator) -> ValueFunction:
    """Return a function that evaluates positions with a model, without search."""

    scratch = new_scratch(tables)
    sparse = evaluator if isinstance(evaluator, SparseEvaluator) else None

    def evaluate(states: Sequence[Row]) -> NDArray[np.float32]:
        shape = (len(states), tables.planes, tables.height, tables.width)
        planes = np.zeros(shape, dtype=np.float32)
        write_batch(tables, np.stack(states), planes, scratch)
        if sparse is not None:  # The logits would take longer than the rest of the network.
            return sparse.evaluate_wanted(planes, np.zeros(0, np.int64))[1]
        return evaluator.evaluate(planes)[1]

    return evaluate


def even_utility(players: int) -> float:
    """Return each seat's utility in a balanced position: 0.5, or 0.8 / n + 0.1 for n >= 3."""
    return 0.5 if players == 2 else WIN_SHARE / players + (1 - WIN_SHARE) / 2


def derive_openings(
    tables: Tables,
    seed: int,
    indices: Iterable[int],
    *,
    judge: ValueFunction | None = None,
    undecided: bool = True,
) -> dict[int, Opening]:
    """Generate the openings with these indices, at a cost that is the same for every index.

    Each has 1 to 3 random turns per seat. They are drawn independently, so a long match repeats
    about one opening in a thousand. If `judge` is given, unbalanced openings are drawn again. If
    `undecided`, so are those that the first player can win in one turn.

    If the judge rejects every attempt for an index, that opening is drawn without it. The judge is
    usually the champion, which could otherwise never be replaced if its values are wrong.

    Raises:
        ValueError: No suitable opening was found for an index.
    """
    sampler = _OpeningSampler(tables)
    finder = WinFinder(tables) if undecided else None

    def derive(index: int, judge: ValueFunction | None) -> Opening:
        for attempt in range(_MAX_ATTEMPTS_PER_INDEX):
            opening = sampler.draw(derive_seed(seed, "indexed opening", index, attempt))
            if opening is None:
                continue
            # A batch of one, because a model's outputs vary slightly with the batch size.
            if judge is not None and not _filter_balanced([opening], judge, tables.players):
                continue
            if finder is None or not finder.find(opening.start).line:
                return opening
        if judge is None:
            raise ValueError(f"Found no playable opening in {_MAX_ATTEMPTS_PER_INDEX} attempts.")
        # The least unbalanced attempt would depend on rounding, which differs between nodes.
        return replace(derive(index, None), is_unbalanced=True)

    openings = {index: derive(index, judge) for index in dict.fromkeys(indices)}
    _warn_of_unbalanced(openings)
    return openings


def derive_even_openings(
    tables: Tables, seed: int, indices: Iterable[int], search: SearchFunction
) -> dict[int, Opening]:
    """Generate the openings with these indices that a search finds close to even.

    As in `derive_openings`, the first player cannot win them in one turn, and an index whose
    attempts are all rejected keeps its first one.

    Raises:
        ValueError: No playable opening was found for an index.
    """
    referee = Referee(tables)
    even = even_utility(tables.players)
    openings: dict[int, Opening] = {}
    waiting = list(indices)
    for attempt in range(_MAX_SEARCHES_PER_INDEX):
        if not waiting:
            break
        drawn = derive_openings(tables, derive_seed(seed, "even opening", attempt), waiting)
        states = [opening.start.copy() for opening in drawn.values()]
        for state in states:
            referee.apply_forced_moves(state)
        for (index, opening), utilities in zip(drawn.items(), search(states), strict=True):
            if np.abs(utilities - even).max() <= MAX_SEARCHED_IMBALANCE:
                openings[index] = opening
            elif index not in openings:
                openings[index] = replace(opening, is_unbalanced=True)
        waiting = [index for index in waiting if openings[index].is_unbalanced]
    _warn_of_unbalanced(openings)
    return openings


def _warn_of_unbalanced(openings: Mapping[int, Opening]) -> None:
    if unbalanced := sum(opening.is_unbalanced for opening in openings.values()):
        _LOG.warning(
            "%d of %d openings are not filtered for balance: the judge rejected every attempt.",
            unbalanced,
            len(openings),
        )


def random_openings(
    tables: Tables, seed: int, count: int, *, first: int = 0, judge: ValueFunction | None = None
) -> list[Opening]:
    """Generate `count` openings of 1 to 3 random turns per seat, starting at index `first`.

    The openings are distinct under board symmetry, so all earlier ones are generated too. If
    `judge` is given, unbalanced openings are skipped.

    Raises:
        ValueError: Too few suitable openings were found.
    """
    limit = (first + count) * _ATTEMPTS_PER_OPENING
    found = list(islice(_generate_openings(tables, seed, judge, limit), first + count))
    if len(found) < first + count:
        kept = "distinct" if judge is None else "distinct, balanced"
        raise ValueError(
            f"Found only {len(found)} of {first + count} {kept} openings in {limit} attempts."
        )
    return found[first:]


class _OpeningSampler:
    """Plays random turns from the initial position."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._referee = Referee(tables)
        self._symmetries = symmetries_for(Config(get_board_name(tables), tables.players))
        self._spare = new_state(tables)

    def draw(self, seed: int) -> Opening | None:
        """Return a seed's opening, or None if the game ends during it."""
        tables = self._tables
        rng = seed_rng(seed)
        start = new_state(tables)
        turns = (1 + randbelow(rng, _MAX_OPENING_TURNS)) * tables.players
        if len(play_random_turns(self._referee, start, turns, rng)[0]) == 0:
            return None
        return Opening(start, int(canonical_hash(tables, self._symmetries, start, self._spare)))


def _generate_openings(
    tables: Tables, seed: int, value_function: ValueFunction | None, limit: int
) -> Iterator[Opening]:
    sampler = _OpeningSampler(tables)
    seen: set[int] = set()
    for begin in numbers(0, _OPENING_BATCH_SIZE):
        if begin >= limit:
            return
        unique: list[Opening] = []
        for attempt in range(begin, begin + _OPENING_BATCH_SIZE):
            opening = sampler.draw(derive_seed(seed, "opening", attempt))
            if opening is not None and opening.key not in seen:
                seen.add(opening.key)
                unique.append(opening)
        yield from (
            unique
            if value_function is None or not unique
            else _filter_balanced(unique, value_function, tables.players)
        )


def _filter_balanced(
    openings: list[Opening], value_function: ValueFunction, players: int
) -> list[Opening]:
    imbalance = np.abs(
        value_function([opening.start for opening in openings]) - even_utility(players)
    )
    kept = imbalance.max(axis=1) <= MAX_OPENING_IMBALANCE
    return [opening for opening, even in zip(openings, kept.tolist(), strict=True) if even]
