"""Decide which candidates a panel evaluates, and draw the panel's members."""

import hashlib
from collections.abc import Sequence
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from ringrift.node.pipeline.costs import size_match
from ringrift.node.pipeline.evaluation import (
    build_evaluation_item,
    choose_match_simulations,
    group_candidates,
)
from ringrift.node.runtime.settings import Settings
from ringrift.node.state.capacity import find_missing_capability
from ringrift.node.state.models import Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork, Needs
from ringrift.train.stats.promotion import HEURISTIC
from ringrift.wire.panels import MIN_PANEL_SIZE, PanelMember


def list_evaluators(
    state: ClusterState, model: Model, settings: Settings, unreachable: AbstractSet[str]
) -> list[PanelMember]:
    """Return the reachable nodes that can sign results and finish a candidate's matches in time.

    CPU nodes join the panel of a GPU model only if consensus is required and cannot be reached
    without them, because every stage waits for its slowest member.
    """
    pipeline, config = settings.pipeline, model.config
    nodes = [
        (PanelMember(node=row.id, key=row.panel_key), row.life.abilities)
        for row in state.members.nodes()
        if row.panel_key and row.life and row.is_schedulable and row.id not in unreachable
    ]
    opponent = state.configs.rows[config].champion or HEURISTIC
    simulations = choose_match_simulations(state, config, pipeline)
    work = EvaluationWork(model.sha256, opponent, pipeline.evaluation_openings, simulations)
    item = build_evaluation_item(config, work, pipeline, pipeline.timeout_factor)

    def select(needs: Needs) -> list[PanelMember]:
        return [
            member
            for member, abilities in nodes
            if find_missing_capability(abilities, "evaluation", needs, item.timeout_s) is None
        ]

    needs = size_match(state, item, unreachable).needs
    preferred = select(needs)
    if len(preferred) < MIN_PANEL_SIZE and settings.promotion.consensus == "required":
        return select(replace(needs, gpu=False))
    return preferred


def find_panel_candidates(
    state: ClusterState, settings: Settings, unreachable: AbstractSet[str]
) -> set[str]:
    """Return the hashes of the candidates that only a panel may evaluate and promote.

    All candidates of a training track are treated alike, because they supersede each other.
    """
    mode, found = settings.promotion.consensus, set[str]()
    is_possible = mode == "auto" and len(state.members.rows) >= MIN_PANEL_SIZE
    if not (is_possible or mode == "required" or state.panels.rows):
        return found
    for config in state.configs.rows:
        for candidates in group_candidates(state, config):
            evaluators = list_evaluators(state, candidates[-1], settings, unreachable)
            if (
                mode == "required"
                or (is_possible and len(evaluators) >= MIN_PANEL_SIZE)
                or any(state.panels.find_open(model.sha256) for model in candidates)
            ):
                found.update(model.sha256 for model in candidates)
    return found


def draw_members(
    evaluators: Sequence[PanelMember], blocked: AbstractSet[str], seed: str, size: int
) -> tuple[PanelMember, ...]:
    """Draw up to `size` members. `blocked` nodes are used only to reach the minimum size."""

    def rank(member: PanelMember) -> tuple[bool, bytes]:
        return member.node in blocked, hashlib.sha256(f"{seed} {member.node}".encode()).digest()

    ready = sum(member.node not in blocked for member in evaluators)
    return tuple(sorted(evaluators, key=rank)[: max(MIN_PANEL_SIZE, min(size, ready))])
