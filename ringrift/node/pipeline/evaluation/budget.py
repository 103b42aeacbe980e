"""Limit evaluation to its share of each configuration's compute time."""

from collections.abc import Set as AbstractSet
from typing import NamedTuple

from msgspec import UNSET

from ringrift.node.pipeline.cluster.costs import estimate_simulation_cost_s
from ringrift.node.pipeline.cluster.deadlines import compute_evaluation_deadline_s
from ringrift.node.pipeline.cluster.devices import has_gpu_node
from ringrift.node.pipeline.cluster.tracks import is_gpu_model
from ringrift.node.pipeline.evaluation.matches import count_evaluation_nodes, find_cpu_opponent
from ringrift.node.pipeline.training.trainers import count_required_slots
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.models import Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork, Item, SelfplayOutcome, SelfplayWork
from ringrift.train.stats import promotion as rules
from ringrift.train.stats.promotion import HEURISTIC
from ringrift.wire.work_kinds import WORK_KINDS

DEADLINE_FRACTION = 0.5
"""Fraction of the evaluation deadline after which a match starts regardless of the budget."""
FIRST_CHAMPION_FACTOR = 4
"""Multiple of the share that applies until the first promotion, which users are waiting for.

It also applies to an imported candidate, and while an imported champion generates the games,
because only a match lets its successors take over.
"""
CLEAR_LEAD_ELO = 50.0
"""The lead at which an overdue test bypasses the budget. A smaller lead takes too long to prove."""
RATING_FRACTION = 0.25
"""The part of the share that rating matches may use. A long test would otherwise leave nothing."""


def may_start_match(state: ClusterState, model: Model, settings: PipelineSettings) -> bool:
    """Return whether the evaluation budget allows a candidate's next match.

    The budget does not delay a first champion that was transferred or imported, because its
    configuration has spent hardly any time on self-play. It also does not separate the two baseline
    matches of a candidate.
    """
    has_champion = state.configs.rows[model.config].champion is not None
    is_imported = model.imported is not UNSET
    if state.features.resumable_matches:
        is_seed = is_imported and not has_champion
        if is_seed or HEURISTIC in model.matches:
            return True
    is_urgent = not has_champion or is_imported or _is_seed_playing(state, model.config)
    share = settings.evaluation_share * (FIRST_CHAMPION_FACTOR if is_urgent else 1)
    affordable = _is_within_budget(state, model, share) and not _is_rating(state, model.config)
    return affordable or _is_near_deadline(state, model.config) or _is_overdue_winner(state, model)


def can_afford_rating_match(
    state: ClusterState, config: str, cost_s: float, settings: PipelineSettings
) -> bool:
    """Return whether a rating match of `cost_s` core-seconds fits into the ratings' budget."""
    spent = measure_core_time(state, config)
    return spent.rating_s + cost_s <= RATING_FRACTION * settings.evaluation_share * spent.total_s


def _is_seed_playing(state: ClusterState, config: str) -> bool:
    """Return whether the self-play model is an imported or transferred champion."""
    row = state.configs.rows[config]
    champion = state.models.rows.get(row.champion or "")
    return champion is not None and champion.imported is not UNSET and row.generator == row.champion


def _is_rating(state: ClusterState, config: str) -> bool:
    """Return whether the only evaluator plays a rating match, which a queued match would cancel."""
    running = (item for item in state.work.live(config, "evaluation") if item.state == "claimed")
    return any(map(is_automatic_rating_match, running)) and count_evaluation_nodes(state) == 1


def _is_within_budget(state: ClusterState, model: Model, share: float) -> bool:
    """Return whether evaluation has used less than its share of a configuration's core time.

    For a GPU model, it is enough that this holds on the GPU nodes, so slow matches on CPU nodes do
    not delay it.
    """
    spent = measure_core_time(state, model.config)
    if rules.evaluation_is_due(spent.match_s, spent.total_s, share):
        return True
    if not is_gpu_model(state, model) or not has_gpu_node(state, "evaluation", frozenset()):
        return False
    gpu_nodes = {row.id for row in state.members.nodes() if row.has_gpu}
    spent = measure_core_time(state, model.config, gpu_nodes)
    return rules.evaluation_is_due(spent.match_s, spent.total_s, share)


class CoreTime(NamedTuple):
    """Core-seconds spent on automatic rating matches, on promotion matches, and on all work."""

    rating_s: float
    evaluation_s: float
    total_s: float

    @property
    def match_s(self) -> float:
        return self.rating_s + self.evaluation_s


def measure_core_time(
    state: ClusterState, config: str, nodes: AbstractSet[str] | None = None
) -> CoreTime:
    """Sum the core time of a configuration's completed items that are still in the state.

    If `nodes` is given, only the items that ran on those nodes count. Self-play counts with the
    cost of its games if that is higher: a large board fills a GPU with few cores, and would
    otherwise get the smallest budget for the most expensive matches.
    """
    simulation_s = estimate_simulation_cost_s(state, config)
    rating_s = evaluation_s = other_s = 0.0
    for kind in WORK_KINDS:
        for item in state.work.select("completed", kind, config):
            if item.claim is None or item.ended_at_ms is None:
                continue
            if nodes is None or item.claim.node in nodes:
                seconds = max(0, item.ended_at_ms - item.claim.at_ms) / 1000
                seconds = max(seconds, simulation_s * _count_simulations(item))
                core_s = seconds * _count_cores(state, item.claim.node, item)
                if is_automatic_rating_match(item):
                    rating_s += core_s
                elif _is_promotion_match(item):
                    evaluation_s += core_s
                else:
                    other_s += core_s
    # A separate running total could round to less than its parts, which exceeds even a share of 1.
    return CoreTime(rating_s, evaluation_s, rating_s + evaluation_s + other_s)


def _count_simulations(item: Item) -> int:
    """Return a self-play item's games times its search budget, or 0 for other work."""
    if isinstance(item.payload, SelfplayWork) and isinstance(item.outcome, SelfplayOutcome):
        return item.outcome.games * item.payload.full_simulations
    return 0


def is_automatic_rating_match(item: Item) -> bool:
    """Return whether an item is a rating match that the leader has queued."""
    return isinstance(item.payload, EvaluationWork) and item.payload.rating == "automatic"


def _is_promotion_match(item: Item) -> bool:
    """Exclude the matches that members request, which could otherwise use up the budget forever."""
    return isinstance(item.payload, EvaluationWork) and not item.payload.rating


def _is_overdue_winner(state: ClusterState, model: Model) -> bool:
    """Return whether a candidate leads clearly, in a test that has lasted for too long.

    A small cluster that is always over its budget plays one chunk per deadline, so the test would
    take hours. A large gain needs few more games, which later tests make up for.
    """
    opponent = find_cpu_opponent(state, model) or state.configs.rows[model.config].champion
    played = model.matches.get(opponent or "")
    newest = next(state.shards.newest_first(model.config), None)
    if played is None or newest is None:
        return False
    is_leading = rules.leads_by(played.histogram, CLEAR_LEAD_ELO)
    deadline_s = compute_evaluation_deadline_s(state, model.config)
    return is_leading and newest.at_ms - model.at_ms >= 1000 * deadline_s


def _is_near_deadline(state: ClusterState, config: str) -> bool:
    """Return whether a match must start despite the budget to meet the evaluation deadline.

    The wait runs from the last completed match, or else the first model, to the newest shard.
    """
    ended = [
        item.ended_at_ms or 0
        for item in state.work.matching(config, "evaluation")
        if item.state == "completed" and _is_promotion_match(item)
    ]
    last_ms = max(ended, default=state.models.for_config(config)[0].at_ms)
    newest = next(state.shards.newest_first(config), None)
    waited_ms = 0 if newest is None else newest.at_ms - last_ms
    return waited_ms >= 1000 * DEADLINE_FRACTION * compute_evaluation_deadline_s(state, config)


def _count_cores(state: ClusterState, node: str, item: Item) -> float:
    """Return the number of cores that a node uses for an item, or 1 for an unknown node."""
    member = state.members.rows.get(node)
    if member is None or member.boot_record is None:
        return 1
    abilities = member.boot_record.abilities
    return count_required_slots(item, abilities.slots) * abilities.cores / abilities.slots
