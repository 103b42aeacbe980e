"""Limit evaluation to its share of each configuration's compute time."""

import math
from collections.abc import Mapping
from itertools import takewhile
from typing import NamedTuple

from msgspec import UNSET

from ringrift.node.pipeline.cluster.costs import estimate_simulation_cost_s
from ringrift.node.pipeline.cluster.tracks import find_track, iter_track
from ringrift.node.pipeline.evaluation.matches import Challenge, choose_equal_time
from ringrift.node.pipeline.models.growth import is_from_trial
from ringrift.node.pipeline.models.ratings import UNRATED
from ringrift.node.pipeline.training.trainers import count_training_slots
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.state import ClusterState
from ringrift.node.state.time_index import WorkGroup
from ringrift.train.stats import promotion as rules
from ringrift.train.stats.panel.evidence import collect_evidence, list_counted
from ringrift.train.stats.panel.verdict import find_median_report
from ringrift.train.stats.promotion import HEURISTIC, RANDOM
from ringrift.train.stats.scores import Score
from ringrift.wire.views import RatingView

DISCOUNT_FACTOR = 4
"""Matches against baselines and imported models are this much cheaper.

Users wait for the first promotion, and a winner's baseline matches can cost more than its test. A
larger share instead would have to be repaid afterwards, and stop all tests for three times as long.
"""
CLEAR_LEAD_ELO = 50.0
"""A lead that a few hundred games prove. An equal candidate rarely keeps it for a hundred."""
CLOSE_TEST_GAMES = 300
PROMISING_LEAD_ELO = 30.0
"""After that many games this lead is enough, and a candidate without it yields to a newer model.

A fixed length would stop promotions, because a holder's later tests need more games.
"""
RATING_FRACTION = 0.75
"""The budget of rating matches, relative to that of tests. Little is used once ratings are precise.

With one budget for both, ratings delay verdicts, and a young run has too few points for a curve.
"""

Ratings = Mapping[str, RatingView]


def may_start_match(
    state: ClusterState, challenge: Challenge, settings: PipelineSettings, ratings: Ratings
) -> bool:
    """Return whether the evaluation budget allows a candidate's next match.

    A likely winner and a growth trial do not wait, and some matches cost less. A
    deadline that overrides the budget would let a small fleet spend most of its time on large
    boards' matches.
    """
    if challenge.decides_trial or is_likely_winner(state, challenge, ratings):
        return True
    spent = measure_core_time(state, challenge.model.config)
    return rules.evaluation_is_due(spent.evaluation_s, spent.total_s, settings.evaluation_share)


def is_likely_winner(state: ClusterState, challenge: Challenge, ratings: Ratings) -> bool:
    """Return whether a candidate leads clearly, or is playing for the first promotion.

    Until it has played, its track's rating counts. An imported model is assumed to lead, because
    an operator chose it.
    """
    model, _, opponent = challenge
    if opponent is None and HEURISTIC in model.matches:
        return True
    if (played := model.matches.get(opponent or "")) is None:
        return model.imported is not UNSET or _leads_in_ratings(state, challenge, ratings)
    histogram = played.histogram
    elo = PROMISING_LEAD_ELO if Score(histogram).games >= CLOSE_TEST_GAMES else CLEAR_LEAD_ELO
    if (panel := state.panels.find_open(model.sha256)) is not None:
        evidence = collect_evidence(panel.terms, panel.stages, panel.excluded)
        # One liar could otherwise keep an equal candidate ahead, and spend hours of the budget.
        if evidence.disputed and (reports := list_counted(evidence, opponent)):
            histogram = find_median_report(reports).histogram
    return rules.leads_by(histogram, elo)


def _leads_in_ratings(state: ClusterState, challenge: Challenge, ratings: Ratings) -> bool:
    """Return whether a track's latest rating leads clearly, by a margin of one standard error."""
    model = challenge.model
    holder = state.models.rows.get(challenge.holder or "")
    if holder is None or choose_equal_time(state, challenge):
        return False  # Ratings are for equal simulations.
    track = iter_track(state, model.config, find_track(state, model))
    since = takewhile(lambda it: it.generation > holder.generation, track)
    latest = next((it for it in since if it.has_rated_match), None)
    # A model that has played the holder and has not replaced it is no reason for another test.
    if latest is None or latest.rolled_back or holder.sha256 in latest.matches:
        return False
    own, other = (ratings.get(it.sha256, UNRATED) for it in (latest, holder))
    if own.elo is None or other.elo is None:
        return False
    margin = math.hypot(own.standard_error or 0.0, other.standard_error or 0.0)
    return own.elo - other.elo >= CLEAR_LEAD_ELO + margin


def can_afford_rating_match(
    state: ClusterState, config: str, cost_s: float, settings: PipelineSettings
) -> bool:
    """Return whether a rating match of `cost_s` core-seconds fits into the ratings' budget."""
    spent = measure_core_time(state, config)
    return spent.rating_s + cost_s <= RATING_FRACTION * settings.evaluation_share * spent.total_s


class CoreTime(NamedTuple):
    """Core-seconds charged to automatic rating matches, to promotion matches, and in total."""

    rating_s: float
    evaluation_s: float
    total_s: float


def measure_core_time(state: ClusterState, config: str) -> CoreTime:
    """Sum the core time of a configuration's completed items that are still in the state.

    Self-play counts with the cost of its games if that is higher: a large board fills a GPU with
    few cores, and would otherwise get the smallest budget for the most expensive matches.
    """
    simulation_s = estimate_simulation_cost_s(state, config)
    rating_s = evaluation_s = other_s = 0.0
    for group, time in state.work.times.get_groups(config).items():
        core_s = max(time.ms / 1000, simulation_s * time.simulations) * _count_cores(state, group)
        if group.is_automatic_rating:
            rating_s += core_s
        elif group.opponent is None or is_from_trial(state, group.timed_candidate):
            other_s += core_s  # Requested matches count here, or they could use up the budget.
        else:
            charged_s = core_s / (DISCOUNT_FACTOR if _is_discounted(state, group.opponent) else 1)
            evaluation_s += charged_s
            other_s += core_s - charged_s
    # A separate running total could round to less than its parts, which exceeds even a share of 1.
    return CoreTime(rating_s, evaluation_s, rating_s + evaluation_s + other_s)


def _is_discounted(state: ClusterState, opponent: str) -> bool:
    """Return whether a promotion match's opponent was not trained by this cluster."""
    model = state.models.rows.get(opponent)
    return opponent in (HEURISTIC, RANDOM) if model is None else model.imported is not UNSET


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
