"""Sum the time of completed work items, so that the evaluation budget need not visit each of them.

Like `queue_index`, the sums are derived from the rows and are not replicated. They are integers, so
they do not depend on the order in which items were added and evicted.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from ringrift.cluster.state.work import EvaluationWork, Item, Kind

Purpose = Literal["test", "rating"]


class WorkGroup(NamedTuple):
    """The completed items of a configuration that are charged alike.

    Attributes:
        is_large: Whether their model is large, as defined by `Needs.is_large`.
        purpose: The budget that their time is charged to, or None for other work.
    """

    node: str
    kind: Kind
    is_large: bool
    purpose: Purpose | None


class WorkTime(NamedTuple):
    """A group's items and their milliseconds."""

    items: int = 0
    ms: int = 0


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
    return WorkGroup(item.claim.node, item.kind, item.needs.is_large, _find_purpose(item))


def _find_purpose(item: Item) -> Purpose | None:
    """Requested matches are other work, or they could use up a budget."""
    if not isinstance(item.payload, EvaluationWork) or item.payload.rating == "manual":
        return None
    return "rating" if item.payload.rating else "test"


def _measure(item: Item) -> WorkTime:
    # Only the last attempt is timed. Where hosts vanish every few minutes, the lost attempts play
    # over a third of the games.
    attempts = 1 if item.kind == "evaluation" else max(1, item.attempts)
    return WorkTime(1, attempts * item.duration_ms)
