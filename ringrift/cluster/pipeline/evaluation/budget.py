"""Space a configuration's tests and rating matches by their share of its compute time."""

from collections import defaultdict
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from ringrift.cluster.pipeline.evaluation.matches import Challenge
from ringrift.cluster.pipeline.training.trainers import count_training_slots
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.time_index import Purpose, WorkGroup
from ringrift.cluster.state.work import EvaluationWork, Item
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.actions import TitleName

TEST_DELAY_MS: Final = 30 * 60_000
"""The longest pause between a title's tests, with at least one slot per configuration."""
FIRST_TEST_CORE_S: Final = 30 * 60
"""The core time that ends the wait for a first test, so that a high priority shortens it."""
RATING_FRACTION: Final = 0.5
"""The budget of rating matches, relative to that of tests. Little is used once ratings are precise.

With one budget for both, ratings delay verdicts, and a young run has too few points for a curve.
"""


class CoreTime(NamedTuple):
    """Core-seconds charged to automatic rating matches, to promotion matches, and in total."""

    rating_s: float
    evaluation_s: float
    total_s: float


def compute_max_test_delay_ms(state: ClusterState, unreachable: AbstractSet[str]) -> float:
    """Return the longest pause between a title's tests.

    Configurations that share a slot wait longer. One test for each of the twelve takes about a CPU
    hour, so with a fixed delay, two cores would run almost nothing else.
    """
    configs = sum(map(state.configs.is_active, state.configs.rows))
    slots = max(1, state.members.count_active_slots(unreachable))
    return TEST_DELAY_MS * max(1, configs / slots)


def find_test_deadline_ms(
    state: ClusterState,
    challenge: Challenge,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
    now_ms: int,
) -> float | None:
    """Return the time until which the budget can delay a test, or None if it may start now.

    It may start if tests are within their share, or the title has had none for too long.
    """
    config = challenge.model.config
    delay_ms = compute_max_test_delay_ms(state, unreachable)
    spent = measure_core_time(state, config)
    first_ms = _find_first_test_ms(state, challenge, delay_ms)
    if first_ms > now_ms and spent.total_s < FIRST_TEST_CORE_S:
        return first_ms
    if spent.evaluation_s <= settings.evaluation_share * spent.total_s:
        return None
    for item in state.work.finished("evaluation", config):
        deadline_ms = (item.ended_at_ms or 0) + delay_ms
        if deadline_ms <= now_ms:
            break
        if _has_tested(state, item, challenge.title):
            return deadline_ms
    return None


def _find_first_test_ms(state: ClusterState, challenge: Challenge, delay_ms: float) -> float:
    """Return the deadline of a trained model's test against an imported one, or else 0.

    The share cannot delay a first test, because none has been charged. A small cluster would spend
    its first hours on twelve tests of models that have trained for a minute.
    """
    holder = state.models.rows.get(challenge.holder or "")
    if holder is None or not holder.is_seed or challenge.model.is_seed or delay_ms == TEST_DELAY_MS:
        return 0
    return holder.at_ms + delay_ms - TEST_DELAY_MS


def _has_tested(state: ClusterState, item: Item, title: TitleName) -> bool:
    """Return whether an item played a test for a title. Without a record, it counts for both."""
    work = item.payload
    if item.state != "completed" or not isinstance(work, EvaluationWork) or work.rating:
        return False
    holders = state.models.title_tests.get(work.candidate, {title: None})
    return title in holders and holders[title] in (None, work.opponent)


def can_afford_rating_match(
    state: ClusterState, config: str, cost_s: float, settings: PipelineSettings
) -> bool:
    """Return whether a rating match of `cost_s` core-seconds fits into the ratings' budget."""
    spent = measure_core_time(state, config)
    return spent.rating_s + cost_s <= RATING_FRACTION * settings.evaluation_share * spent.total_s


def measure_core_time(state: ClusterState, config: str) -> CoreTime:
    """Sum the core time of a configuration's completed items that are still in the state."""
    spent = defaultdict[Purpose | None, float](float)
    for group, time in state.work.times.get_groups(config).items():
        spent[group.purpose] += time.ms / 1000 * _count_cores(state, group)
    return CoreTime(spent["rating"], spent["test"], sum(spent.values()))


def _count_cores(state: ClusterState, group: WorkGroup) -> float:
    """Return the number of cores that a node uses for an item, or 1 for an unknown node."""
    member = state.members.rows.get(group.node)
    if member is None or member.boot_record is None:
        return 1
    abilities = member.boot_record.abilities
    slots = 1
    if group.kind == "training":
        slots = count_training_slots(abilities.slots, is_large=group.is_large)
    return slots * abilities.cores / abilities.slots
