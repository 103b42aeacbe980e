"""Sum the time of completed work items, so that the evaluation budget need not visit each of them.

Like `queue_index`, the sums are derived from the rows and are not replicated. They are integers, so
they do not depend on the order in which items were added and evicted.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from ringrift.node.state.work import EqualTime, EvaluationWork, Item, Kind, SelfplayWork


class WorkGroup(NamedTuple):
    """The completed items of a configuration that are charged alike.

    Attributes:
        is_large: Whether their model is large, as defined by `Needs.is_large`.
        opponent: The opponent of a promotion match, or None for other work.
        is_automatic_rating: Whether they are rating matches that the leader has queued.
        timed_candidate: The candidate of a match at equal time, or None for other work.
    """

    node: str
    kind: Kind
    is_large: bool
    opponent: str | None
    is_automatic_rating: bool
    timed_candidate: str | None


class WorkTime(NamedTuple):
    """A group's items, their milliseconds, and their self-play games times the search budget."""

    items: int = 0
    ms: int = 0
    simulations: int = 0


Groups = dict[WorkGroup, WorkTime]


@dataclass
class TimeIndex:
    """The time of completed items, by configuration and group."""

    _configs: dict[str, Groups] = field(default_factory=dict[str, Groups])

    def get_groups(self, config: str) -> Mapping[WorkGroup, WorkTime]:
        return self._configs.get(config, {})

    def add(self, item: Item) -> None:
        self._update(item, 1)

    def remove(self, item: Item) -> None:
        self._update(item, -1)

    def _update(self, item: Item, sign: int) -> None:
        if item.state != "completed":
            return
        groups = self._configs.pop(item.config, {})
        group = _find_group(item)
        before = groups.pop(group, WorkTime())
        after = WorkTime(*(a + sign * b for a, b in zip(before, _measure(item), strict=True)))
        if after.items:
            groups[group] = after
        if groups:
            self._configs[item.config] = groups


def _find_group(item: Item) -> WorkGroup:
    assert item.claim is not None, item
    match = item.payload if isinstance(item.payload, EvaluationWork) else None
    return WorkGroup(
        node=item.claim.node,
        kind=item.kind,
        is_large=item.needs.is_large,
        opponent=None if match is None or match.rating else match.opponent,
        is_automatic_rating=match is not None and match.rating == "automatic",
        timed_candidate=match.candidate
        if match and isinstance(match.simulations, EqualTime)
        else None,
    )


def _measure(item: Item) -> WorkTime:
    # Only the last attempt is timed. Where hosts vanish every few minutes, the lost attempts play
    # over a third of the games.
    attempts = 1 if item.kind == "evaluation" else max(1, item.attempts)
    simulations = 0
    if isinstance(item.payload, SelfplayWork) and item.outcome is not None:
        simulations = item.outcome.games * item.payload.full_simulations
    return WorkTime(1, attempts * item.duration_ms, attempts * simulations)
