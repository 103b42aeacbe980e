"""Evaluate candidates, and promote or reject them.

Each track evaluates one candidate at a time. The candidate plays the champion in chunks
until the sequential test ends, and then plays the baselines unless it lost. Without a champion it
plays only the baselines. A candidate that beats the heuristic baseline skips the random baseline.
Between chunks, a newer candidate can supersede an unpromising one so that evaluation keeps up with
training. Consecutive replacements are limited so that tests still finish.

This module trusts each node's results. Clusters with three or more evaluators use `panels` instead.

`ringrift.train.stats.promotion` provides the statistics. Its results are stored in the commands, so
the reasons for every verdict remain available.
"""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from itertools import takewhile
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.node.pipeline.costs import place_matches
from ringrift.node.pipeline.deadlines import compute_evaluation_deadline_s
from ringrift.node.pipeline.devices import has_gpu_node
from ringrift.node.pipeline.expiry import compute_work_timeout_s
from ringrift.node.pipeline.tracks import find_track, is_gpu_model
from ringrift.node.pipeline.training import count_required_slots
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state.commands import (
    AddWork,
    CancelWork,
    Command,
    Promote,
    Reject,
    truncate_reason,
)
from ringrift.node.state.formats import LEARNING_CONTROLS, PANELS, PARTIAL_MATCHES
from ringrift.node.state.models import Check, Model, Verdict
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import (
    EVALUATION_PRIORITY,
    MIN_MATCH_OPENINGS,
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Kind,
)
from ringrift.train.base.boards import is_large_board
from ringrift.train.stats import promotion as rules
from ringrift.train.stats.panel.evidence import collect_evidence
from ringrift.train.stats.promotion import (
    HEURISTIC,
    RANDOM,
    SequentialResult,
    SequentialTest,
    promotion_test,
)
from ringrift.train.stats.scores import Score
from ringrift.wire.work_kinds import WORK_KINDS

NAME = "evaluation"
DEADLINE_FRACTION = 0.5
"""Fraction of the evaluation deadline after which a match starts regardless of the budget."""
# Timeout of a full sequential test relative to a fixed-length match.
_SEQUENTIAL_TIMEOUT_FACTOR = 4.0
LARGE_BOARD_SIMULATION_DIVISOR, MIN_LARGE_BOARD_SIMULATIONS = 4, 8
"""Matches on large boards use fewer simulations, because their games cost over ten times more."""


def schedule_evaluations(
    state: ClusterState,
    settings: PipelineSettings,
    unreachable: AbstractSet[str] = frozenset(),
    skip: AbstractSet[str] = frozenset(),
) -> list[Command]:
    """Return commands that queue the next matches and mark superseded candidates undecided.

    The candidates in `skip` are left to panels.
    """
    commands = [
        command
        for config in filter(state.configs.is_active, settings.configs)
        for candidates in group_candidates(state, config)
        if candidates[0].sha256 not in skip
        for command in _schedule_candidates(state, candidates, settings)
    ]
    return place_matches(state, commands, unreachable)


def group_candidates(state: ClusterState, config: str) -> list[list[Model]]:
    """Return each track's models that have no verdict, oldest first."""
    tracks: dict[str, list[Model]] = {}
    for candidate in state.models.with_verdict(config, None):
        tracks.setdefault(find_track(state, candidate), []).append(candidate)
    return list(tracks.values())


def _schedule_candidates(
    state: ClusterState, candidates: list[Model], settings: PipelineSettings
) -> list[Command]:
    *older, newest = candidates
    commands: list[Command] = []
    current: Model | None = None
    for model in older:
        reason = _get_superseded_reason(state, model)
        if reason is None:
            current = current or model
        else:
            commands += abandon_candidate(
                state, model, f"superseded by generation {newest.generation} {reason}"
            )
    return commands + _schedule_matches(state, current or newest, settings)


def _get_superseded_reason(state: ClusterState, model: Model) -> str | None:
    """Return why a newer candidate supersedes `model`, or None if its evaluation continues."""
    states = {
        item.state
        for item, _ in _filter_matches(state.work.matching(model.config, "evaluation"), model)
    }
    if not model.matches and states <= {"pending"}:
        # Training keeps producing candidates, but an imported model gets only one chance.
        return "before evaluation" if model.imported is UNSET else None
    result = _run_champion_test(state, model)
    if result is None or "claimed" in states:
        return None
    if not rules.can_be_superseded(result, count_superseded(state, model)):
        return None
    return f"after {result.games} games (log-likelihood ratio {result.ratio:.2f})"


def count_superseded(state: ClusterState, model: Model) -> int:
    """Count the consecutive earlier candidates whose test against the champion was abandoned."""
    champion = state.configs.rows[model.config].champion
    tested = [
        other.verdict is not None and other.verdict.decision == "undecided"
        for other in state.models.for_config(model.config)
        if other.generation < model.generation
        and champion in other.matches
        and other.track == model.track
    ]
    return sum(takewhile(bool, reversed(tested)))


def _schedule_matches(
    state: ClusterState, model: Model, settings: PipelineSettings
) -> list[Command]:
    """Queue a candidate's next matches, or abandon it if a required match did not complete."""
    due, matches = (
        list_remaining_opponents(state, model),
        _filter_matches(state.work.matching(model.config, "evaluation"), model),
    )
    retried = {item.retry_of for item, _ in matches}
    for item, work in matches:
        failed = item.state in ("failed", "cancelled") and item.id not in retried
        if failed and work.opponent in due:
            return abandon_candidate(state, model, _describe_failure(work.opponent, item))
    in_progress = {work.opponent for item, work in matches if item.live}
    missing = [opponent for opponent in due if opponent not in in_progress]
    if not missing or not may_start_match(state, model, settings):
        return []
    return [
        match
        for opponent in missing
        for match in _build_match_items(state, model, opponent, settings)
    ]


def may_start_match(state: ClusterState, model: Model, settings: PipelineSettings) -> bool:
    """Return whether the evaluation budget allows a candidate's next match.

    The budget does not delay a first champion that was transferred or imported, because its
    configuration has spent hardly any time on self-play. It also does not separate the two baseline
    matches of a candidate.
    """
    if _has_learning_controls(state):
        is_seed = model.imported is not UNSET and state.configs.rows[model.config].champion is None
        if is_seed or HEURISTIC in model.matches:
            return True
    affordable = _is_within_budget(state, model, settings.evaluation_share)
    return affordable or _is_near_deadline(state, model.config)


def list_remaining_opponents(state: ClusterState, model: Model) -> tuple[str, ...]:
    """Return the opponents that a candidate must still play before it gets a verdict.

    Concurrent chunks are analyzed only after all have finished, because a chunk's duration can
    correlate with its result.
    """
    champion, result = state.configs.rows[model.config].champion, _run_champion_test(state, model)
    test = "accepted" if result is None else result.verdict
    live = _filter_matches(state.work.live(model.config, "evaluation"), model)
    if any(work.opponent == champion for _, work in live):
        test = "continue"
    elif test == "continue" and champion in model.matches and not _supports_chunks(state):
        return ()  # The full match ended under a weaker test than the current one.
    due = rules.required_opponents(champion, test)
    if HEURISTIC in due and _has_learning_controls(state):
        return _list_next_baseline(model, {work.opponent for _, work in live})
    return tuple(name for name in due if name == champion or name not in model.matches)


def _list_next_baseline(model: Model, in_progress: AbstractSet[str]) -> tuple[str, ...]:
    """Return the heuristic baseline, then the random baseline unless the heuristic was beaten."""
    for name in (HEURISTIC, RANDOM):
        score = _to_score(model.matches.get(name))
        if score is None or score.openings < MIN_MATCH_OPENINGS or name in in_progress:
            return (name,)
        if rules.is_significantly_better(score):
            break
    return ()


def build_champion_test(state: ClusterState, model: Model, restarts: int = 0) -> SequentialTest:
    """Build the sequential test, which gets stricter with each test against the same champion.

    Abandoned panels count as tests, and so do `restarts` of this candidate's match.
    """
    champion = state.configs.rows[model.config].champion
    earlier = (m for m in state.models.for_config(model.config) if m.generation < model.generation)
    abandoned = state.panels.rows.get(model.sha256)
    restarts += 0 if abandoned is None else abandoned.terms.attempt
    return promotion_test(1 + restarts + sum(_count_tests(m, champion) for m in earlier))


def _count_tests(model: Model, champion: str | None) -> int:
    evidence = UNSET if model.verdict is None else model.verdict.evidence
    if evidence is not UNSET and evidence.terms.champion == champion:
        return evidence.terms.attempt
    return int(champion in model.matches)


def _run_champion_test(state: ClusterState, model: Model) -> SequentialResult | None:
    """Run the sequential test on the games so far, if any. Return None without a champion."""
    champion = state.configs.rows[model.config].champion
    if champion is None:
        return None
    played = model.matches.get(champion)
    empty = (0,) * (Config.parse(model.config).players + 1)
    return rules.run_sequential_test(
        empty if played is None else played.histogram, build_champion_test(state, model)
    )


def _supports_chunks(state: ClusterState) -> bool:
    return state.charter.current.format >= PARTIAL_MATCHES


def _has_learning_controls(state: ClusterState) -> bool:
    return state.charter.current.format >= LEARNING_CONTROLS


def _filter_matches(items: Iterable[Item], model: Model) -> list[tuple[Item, EvaluationWork]]:
    """Return the items that evaluate `model` for promotion, with their payloads."""
    return [
        (item, item.payload)
        for item in items
        if isinstance(item.payload, EvaluationWork)
        and item.payload.candidate == model.sha256
        and not item.payload.rating
        and item.payload.task is UNSET
    ]


def _is_within_budget(state: ClusterState, model: Model, share: float) -> bool:
    """Return whether evaluation has used less than its share of a configuration's core time.

    For a GPU model, it is enough that this holds on the GPU nodes, so slow matches on CPU nodes do
    not delay it. Automatic rating matches do not count, so that they never make a candidate wait.
    """
    spent = measure_core_time(state, model.config)
    if rules.evaluation_is_due(spent.evaluation_s, spent.total_s, share):
        return True
    if not is_gpu_model(state, model) or not has_gpu_node(state, "evaluation", frozenset()):
        return False
    gpu_nodes = {row.id for row in state.members.nodes() if row.has_gpu}
    spent = measure_core_time(state, model.config, gpu_nodes)
    return rules.evaluation_is_due(spent.evaluation_s, spent.total_s, share)


class CoreTime(NamedTuple):
    """Core-seconds spent on automatic rating matches, on other matches, and on all work."""

    rating_s: float
    evaluation_s: float
    total_s: float


def measure_core_time(
    state: ClusterState, config: str, nodes: AbstractSet[str] | None = None
) -> CoreTime:
    """Sum the core time of a configuration's completed items that are still in the state.

    If `nodes` is given, only the items that ran on those nodes count.
    """
    rating_s = evaluation_s = total_s = 0.0
    for kind in WORK_KINDS:
        for item in state.work.matching(config, kind):
            if item.claim is None or item.ended_at_ms is None:
                continue
            if nodes is None or item.claim.node in nodes:
                seconds = max(0, item.ended_at_ms - item.claim.at_ms) / 1000
                core_s = seconds * _cores_per_item(state, item.claim.node, kind)
                total_s += core_s
                if is_automatic_rating_match(item):
                    rating_s += core_s
                elif kind == "evaluation":
                    evaluation_s += core_s
    return CoreTime(rating_s, evaluation_s, total_s)


def is_automatic_rating_match(item: Item) -> bool:
    """Return whether an item is a match that only uses spare evaluation time."""
    return isinstance(item.payload, EvaluationWork) and item.payload.rating == "automatic"


def _is_near_deadline(state: ClusterState, config: str) -> bool:
    """Return whether a match must start despite the budget to meet the evaluation deadline.

    The wait runs from the last completed match, or else the first model, to the newest shard.
    """
    ended = [
        item.ended_at_ms or 0
        for item in state.work.matching(config, "evaluation")
        if item.state == "completed" and not is_automatic_rating_match(item)
    ]
    last_ms = max(ended, default=state.models.for_config(config)[0].at_ms)
    newest = next(state.shards.newest_first(config), None)
    waited_ms = 0 if newest is None else newest.at_ms - last_ms
    return waited_ms >= 1000 * DEADLINE_FRACTION * compute_evaluation_deadline_s(state, config)


def _cores_per_item(state: ClusterState, node: str, kind: Kind) -> float:
    """Return the number of cores that a node uses per item, or 1 for an unknown node."""
    member = state.members.rows.get(node)
    if member is None or member.life is None:
        return 1
    abilities = member.life.abilities
    return count_required_slots(kind, abilities.slots) * abilities.cores / abilities.slots


def abandon_candidate(state: ClusterState, model: Model, reason: str) -> list[Command]:
    """Cancel a candidate's remaining matches and mark it undecided."""
    live = _filter_matches(state.work.live(model.config, "evaluation"), model)
    commands: list[Command] = [CancelWork(item=item.id, by=NAME) for item, _ in live]
    verdict = Verdict(
        decision="undecided",
        against=state.configs.rows[model.config].champion,
        checks=(),
        reason=truncate_reason(reason),
    )
    if (panel := state.panels.rows.get(model.sha256)) is not None:
        verdict = verdict.with_evidence(collect_evidence(panel.terms, panel.stages, panel.excluded))
    return [*commands, Reject(config=model.config, model=model.sha256, verdict=verdict)]


def _describe_failure(opponent: str, item: Item) -> str:
    reason = f"match against {opponent[:12]} {item.state}"
    return f"{reason}: {item.error}" if item.error else reason


def _build_match_items(
    state: ClusterState, model: Model, opponent: str, settings: PipelineSettings
) -> list[AddWork]:
    """Build the items for a baseline match or for the next stage of the champion test."""
    work = EvaluationWork(
        candidate=model.sha256,
        opponent=opponent,
        openings=settings.evaluation_openings,
        simulations=choose_match_simulations(state, model.config, settings),
    )
    factor = settings.timeout_factor
    if opponent != state.configs.rows[model.config].champion:
        payloads = [work]
    elif _supports_chunks(state):
        payloads = [
            replace(work, openings=len(chunk), first_opening=chunk.start)
            for chunk in _plan_chunks(state, model, opponent, settings.evaluation_openings)
        ]
    else:
        test = build_champion_test(state, model)
        max_openings = test.max_blocks(Config.parse(model.config).players)
        payloads, factor = (
            [replace(work, openings=max_openings, error=test.error)],
            factor * _SEQUENTIAL_TIMEOUT_FACTOR,
        )
    return [build_evaluation_item(model.config, work, settings, factor) for work in payloads]


def choose_match_simulations(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the simulations per move for all of a configuration's matches."""
    simulations = settings.evaluation_simulations
    if not is_large_board(config) or not _has_learning_controls(state):
        return simulations
    reduced = max(MIN_LARGE_BOARD_SIMULATIONS, simulations // LARGE_BOARD_SIMULATION_DIVISOR)
    return min(simulations, reduced)


def build_evaluation_item(
    config: str,
    work: EvaluationWork,
    settings: PipelineSettings,
    factor: float,
    target: str | None = None,
) -> AddWork:
    """Build an evaluation item whose timeout is scaled by `factor`."""
    return AddWork(
        config=config,
        priority=EVALUATION_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=compute_work_timeout_s("evaluation", config, factor),
        payload=work,
        target=target,
    )


def _plan_chunks(state: ClusterState, model: Model, opponent: str, openings: int) -> list[range]:
    """Return the opening ranges of the chunks to play concurrently.

    There is one chunk per evaluation node, capped at the number of chunks already played, because
    the test may end after any of them.
    """
    test, seats = build_champion_test(state, model), Config.parse(model.config).players
    played = model.matches.get(opponent)
    start = 0 if played is None else sum(played.histogram)
    nodes = count_evaluation_nodes(state)
    chunks = [range(start, test.chunk_end(start, openings, seats))]
    while len(chunks) < min(nodes, start // openings):
        end = chunks[-1].stop
        if end >= test.max_blocks(seats):
            break
        chunks.append(range(end, test.chunk_end(end, openings, seats)))
    return chunks


def count_evaluation_nodes(state: ClusterState) -> int:
    """Count the schedulable nodes that accept evaluation work."""
    return sum(
        row.is_schedulable and row.life is not None and "evaluation" in row.life.abilities.kinds
        for row in state.members.nodes()
    )


def decide_promotions(
    state: ClusterState, settings: PromotionSettings, skip: AbstractSet[str] = frozenset()
) -> list[Command]:
    """Promote or reject every candidate not in `skip` that has played all its required matches."""
    return [
        _decide_promotion(state, model, settings)
        for config in sorted(state.configs.rows)
        for model in state.models.with_verdict(config, None)
        if model.sha256 not in skip and not list_remaining_opponents(state, model)
    ]


def _decide_promotion(state: ClusterState, model: Model, settings: PromotionSettings) -> Command:
    champion = state.configs.rows[model.config].champion
    champion_matches = state.models.rows[champion].matches if champion is not None else {}
    assessment = rules.promotion_verdict(
        Config.parse(model.config).players,
        _to_score(model.matches.get(RANDOM)),
        _to_score(model.matches.get(HEURISTIC)),
        _to_score(model.matches.get(champion)) if champion is not None else None,
        rules.PromotionSettings(
            minimum_games=settings.minimum_games,
            minimum_openings=settings.minimum_openings,
            distinct_share=settings.distinct_share,
        ),
        has_champion=champion is not None,
        champion_against_heuristic=_to_score(champion_matches.get(HEURISTIC)),
        test=build_champion_test(state, model),
    )
    verdict = convert_assessment(assessment, champion)
    if state.charter.current.format >= PANELS:
        items = _filter_matches(state.work.matching(model.config, "evaluation"), model)
        nodes = {item.claim.node for item, _ in items if item.claim is not None}
        verdict = replace(verdict, rolled_back=False, nodes=len(nodes))
    if verdict.decision == "promoted":
        return Promote(config=model.config, model=model.sha256, verdict=verdict)
    return Reject(config=model.config, model=model.sha256, verdict=verdict)


def _to_score(match: EvaluationOutcome | None) -> Score | None:
    if match is None:
        return None
    return Score(match.histogram, match.distinct_openings, match.distinct_games)


def convert_assessment(assessment: rules.Verdict, champion: str | None) -> Verdict:
    """Convert the result of the promotion rules to the verdict that the state stores."""
    return Verdict(
        decision=assessment.decision,
        against=champion,
        checks=tuple(
            Check(check.name[:200], check.required[:200], check.actual[:200], check.passed)
            for check in assessment.checks
        ),
        reason=truncate_reason(assessment.summarize()),
    )
