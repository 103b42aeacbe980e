"""Has candidates measured, promotes or rejects them, and picks the network that plays selfplay.

One candidate of a configuration is measured at a time. It meets the champion piece by piece until
a sequential test ends, then, unless it lost, the baselines of the checklist; before the first
champion only these. Between two pieces a newer candidate takes its place if its games do not speak
for it, but not too often in a row: promotion keeps up with training, and verdicts are reached.

What is shown and what is not is for `ringrift.train.stats.promotion` to say; here its answers become
commands with every reason in them, so that anybody can read later why a network was promoted.
"""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from itertools import takewhile
from typing import get_args

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.node.pipeline.deadlines import evaluation_deadline_s
from ringrift.node.pipeline.expiry import work_timeout_s
from ringrift.node.pipeline.training import slots_required
from ringrift.node.runtime.settings import PipelineSettings, PromotionSettings
from ringrift.node.state.commands import (
    AddWork,
    CancelWork,
    Command,
    Promote,
    Reject,
    SetGenerator,
    truncate_reason,
)
from ringrift.node.state.formats import PARTIAL_MATCHES
from ringrift.node.state.models import Check, ConfigRow, Model, Verdict, eligible_models
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import (
    EVALUATION_PRIORITY,
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Kind,
)
from ringrift.train.stats import promotion as rules
from ringrift.train.stats.promotion import (
    HEURISTIC,
    RANDOM,
    SequentialResult,
    SequentialTest,
    promotion_test,
)
from ringrift.train.stats.rating import Score

NAME = "evaluation"
DEADLINE_FRACTION = 0.5
"""The part of the time after which a match is late, and then one begins."""
# How much longer than a match of fixed length one may take that a test ends.
_TEST_TIME = 4.0


def schedule_evaluations(state: ClusterState, settings: PipelineSettings) -> list[Command]:
    """Commands that queue the next matches and leave overtaken candidates undecided."""
    commands: list[Command] = []
    for config in settings.configs:
        waiting = state.models.with_verdict(config, None)
        if waiting and state.configs.is_active(config):
            commands += _evaluate(state, waiting, settings)
    return commands


def _evaluate(
    state: ClusterState, waiting: list[Model], settings: PipelineSettings
) -> list[Command]:
    *older, newest = waiting
    commands: list[Command] = []
    measured: Model | None = None
    for model in older:
        reason = _overtaken(state, model)
        if reason is None:
            measured = measured or model
        else:
            commands += _give_up(state, model, f"generation {newest.generation} came {reason}")
    return commands + _next_matches(state, measured or newest, settings)


def _overtaken(state: ClusterState, model: Model) -> str | None:
    """Why a newer candidate is to be measured in place of this one, None when this one goes on."""
    states = {
        item.state for item, _ in _matches(state.work.matching(model.config, "evaluation"), model)
    }
    if not model.matches and states <= {"pending"}:
        # Another fit brings another network; nobody imports one a second time.
        return "before it was measured" if model.imported is UNSET else None
    seen = _look(state, model)
    if seen is None or "claimed" in states:
        return None
    if not rules.can_be_superseded(seen, _overtaken_before(state, model)):
        return None
    return f"while its games did not speak for it: ratio {seen.ratio:.2f} after {seen.games}"


def _overtaken_before(state: ClusterState, model: Model) -> int:
    """How many in a row, up to this one, began the test against the champion and did not end it."""
    champion = state.configs.rows[model.config].champion
    tested = [
        other.verdict is not None and other.verdict.decision == "undecided"
        for other in state.models.for_config(model.config)
        if other.generation < model.generation and champion in other.matches
    ]
    return sum(takewhile(bool, reversed(tested)))


def _next_matches(state: ClusterState, model: Model, settings: PipelineSettings) -> list[Command]:
    """What a candidate is to play next, or its end when a match cannot be had."""
    due, matches = (
        remaining_opponents(state, model),
        _matches(state.work.matching(model.config, "evaluation"), model),
    )
    tried_again = {item.retry_of for item, _ in matches}
    for item, work in matches:
        failed = item.state in ("failed", "cancelled") and item.id not in tried_again
        if failed and work.opponent in due:
            return _give_up(state, model, _why(work.opponent, item))
    open_now = {work.opponent for item, work in matches if item.live}
    missing = [opponent for opponent in due if opponent not in open_now]
    affordable = _affordable(state, model.config, settings.evaluation_share)
    if not missing or not (affordable or _nearly_late(state, model.config)):
        return []
    return [match for opponent in missing for match in _match(state, model, opponent, settings)]


def remaining_opponents(state: ClusterState, model: Model) -> tuple[str, ...]:
    """Whom a candidate must still meet before it is decided on.

    Pieces that are played side by side are looked at when the last of them has ended: how soon one
    ends may have to do with how it ends.
    """
    champion, seen = state.configs.rows[model.config].champion, _look(state, model)
    test = "accepted" if seen is None else seen.verdict
    live = _matches(state.work.live(model.config, "evaluation"), model)
    if any(work.opponent == champion for _, work in live):
        test = "continue"
    elif test == "continue" and champion in model.matches and not _in_pieces(state):
        return ()  # a whole match that ended by an easier test than is asked for now
    due = rules.required_opponents(champion, test)
    return tuple(name for name in due if name == champion or name not in model.matches)


def build_champion_test(state: ClusterState, model: Model) -> SequentialTest:
    """The test that a candidate takes against the champion: later ones are tested more strictly."""
    champion = state.configs.rows[model.config].champion
    earlier = (m for m in state.models.for_config(model.config) if m.generation < model.generation)
    return promotion_test(1 + sum(champion in m.matches for m in earlier))


def _look(state: ClusterState, model: Model) -> SequentialResult | None:
    """How a candidate's test stands, even before its first game; None without a champion."""
    champion = state.configs.rows[model.config].champion
    if champion is None:
        return None
    played = model.matches.get(champion)
    nothing = (0,) * (Config.parse(model.config).players + 1)
    return rules.run_sequential_test(
        nothing if played is None else played.histogram, build_champion_test(state, model)
    )


def _in_pieces(state: ClusterState) -> bool:
    return state.charter.current.format >= PARTIAL_MATCHES


def _matches(items: Iterable[Item], model: Model) -> list[tuple[Item, EvaluationWork]]:
    """The matches of a candidate, and pieces of them, among some items."""
    return [
        (item, item.payload)
        for item in items
        if isinstance(item.payload, EvaluationWork) and item.payload.candidate == model.sha256
    ]


def _affordable(state: ClusterState, config: str, share: float) -> bool:
    """Whether matches have had less than their share of the core seconds worked on a config.

    As far as the state remembers ended work; with none, they may begin.
    """
    spent: dict[Kind, float] = dict.fromkeys(get_args(Kind), 0.0)
    for kind in spent:
        for item in state.work.matching(config, kind):
            if item.claim is not None and item.ended_at_ms is not None:
                seconds = max(0, item.ended_at_ms - item.claim.at_ms) / 1000
                spent[kind] += seconds * _cores(state, item.claim.node, kind)
    return rules.evaluation_is_due(spent["evaluation"], sum(spent.values()), share)


def _nearly_late(state: ClusterState, config: str) -> bool:
    """Whether the last match had ended for long when the newest games came, or there was none since
    the first network: then the next begins although matches had their share."""
    items = state.work.matching(config, "evaluation")
    ended = [item.ended_at_ms or 0 for item in items if item.state == "completed"]
    last_ms = max(ended, default=state.models.for_config(config)[0].at_ms)
    newest = next(state.shards.newest_first(config), None)
    waited_ms = 0 if newest is None else newest.at_ms - last_ms
    return waited_ms >= 1000 * DEADLINE_FRACTION * evaluation_deadline_s(state, config)


def _cores(state: ClusterState, node: str, kind: Kind) -> float:
    """How many cores of a node work on an item; one of a node that is gone."""
    member = state.members.rows.get(node)
    if member is None or member.life is None:
        return 1
    able = member.life.abilities
    return slots_required(kind, able.slots) * able.cores / able.slots


def _give_up(state: ClusterState, model: Model, reason: str) -> list[Command]:
    """Cancel what is left of a candidate's matches and leave it undecided."""
    live = _matches(state.work.live(model.config, "evaluation"), model)
    commands: list[Command] = [CancelWork(item=item.id, by=NAME) for item, _ in live]
    verdict = Verdict(
        decision="undecided",
        against=state.configs.rows[model.config].champion,
        checks=(),
        reason=truncate_reason(reason),
    )
    return [*commands, Reject(config=model.config, model=model.sha256, verdict=verdict)]


def _why(opponent: str, item: Item) -> str:
    reason = f"its match against {opponent[:12]} was {item.state}"
    return f"{reason}: {item.error}" if item.error else reason


def _match(
    state: ClusterState, model: Model, opponent: str, settings: PipelineSettings
) -> list[AddWork]:
    """A match against a baseline, or what comes next of the test against the champion."""
    work = EvaluationWork(
        candidate=model.sha256,
        opponent=opponent,
        openings=settings.evaluation_openings,
        simulations=settings.evaluation_simulations,
    )
    factor = settings.timeout_factor
    if opponent != state.configs.rows[model.config].champion:
        works = [work]
    elif _in_pieces(state):
        works = [
            replace(work, openings=len(piece), first_opening=piece.start)
            for piece in _next_pieces(state, model, opponent, settings.evaluation_openings)
        ]
    else:
        test = build_champion_test(state, model)
        most = test.max_blocks(Config.parse(model.config).players)
        works, factor = [replace(work, openings=most, error=test.error)], factor * _TEST_TIME
    return [build_evaluation_item(model.config, work, settings, factor) for work in works]


def build_evaluation_item(
    config: str, work: EvaluationWork, settings: PipelineSettings, factor: float
) -> AddWork:
    """The item of a match that may take `factor` times as long as one usually does."""
    return AddWork(
        config=config,
        priority=EVALUATION_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=work_timeout_s("evaluation", config, factor),
        payload=work,
    )


def _next_pieces(state: ClusterState, model: Model, opponent: str, openings: int) -> list[range]:
    """The openings of the pieces that are played next, side by side: one for each node that plays
    matches, but no more than were played before, as a test may end with any of them."""
    test, seats = build_champion_test(state, model), Config.parse(model.config).players
    played = model.matches.get(opponent)
    begin = 0 if played is None else sum(played.histogram)
    nodes = sum(
        row.is_schedulable and row.life is not None and "evaluation" in row.life.abilities.kinds
        for row in state.members.nodes()
    )
    pieces = [range(begin, test.chunk_end(begin, openings, seats))]
    while len(pieces) < min(nodes, begin // openings):
        end = pieces[-1].stop
        if end >= test.max_blocks(seats):
            break
        pieces.append(range(end, test.chunk_end(end, openings, seats)))
    return pieces


def decide_promotions(state: ClusterState, settings: PromotionSettings) -> list[Command]:
    """Promote or reject every undecided candidate that has met all whom it must meet."""
    return [
        _decision(state, model, settings)
        for config in sorted(state.configs.rows)
        for model in state.models.with_verdict(config, None)
        if not remaining_opponents(state, model)
    ]


def _decision(state: ClusterState, model: Model, settings: PromotionSettings) -> Command:
    champion = state.configs.rows[model.config].champion
    of_champion = state.models.rows[champion].matches if champion is not None else {}
    judged = rules.promotion_verdict(
        Config.parse(model.config).players,
        _score(model.matches.get(RANDOM)),
        _score(model.matches.get(HEURISTIC)),
        _score(model.matches.get(champion)) if champion is not None else None,
        rules.PromotionSettings(
            minimum_games=settings.minimum_games,
            minimum_openings=settings.minimum_openings,
            distinct_share=settings.distinct_share,
        ),
        has_champion=champion is not None,
        champion_against_heuristic=_score(of_champion.get(HEURISTIC)),
        test=build_champion_test(state, model),
    )
    verdict = Verdict(
        decision=judged.decision,
        against=champion,
        checks=tuple(
            Check(check.name[:200], check.required[:200], check.actual[:200], check.passed)
            for check in judged.checks
        ),
        reason=truncate_reason(_reason(judged)),
    )
    if verdict.decision == "promoted":
        return Promote(config=model.config, model=model.sha256, verdict=verdict)
    return Reject(config=model.config, model=model.sha256, verdict=verdict)


def _score(match: EvaluationOutcome | None) -> Score | None:
    if match is None:
        return None
    return Score(match.histogram, match.distinct_openings, match.distinct_games)


def _reason(judged: rules.Verdict) -> str:
    """The checks that carried the decision, as one line."""
    carried = judged.decision == "promoted"
    checks = [check for check in judged.checks if check.passed is carried]
    if carried:
        checks = [check for check in checks if check.name.startswith("better")]
    return "; ".join(f"{check.name}: {check.actual}, {check.required} asked" for check in checks)


def choose_selfplay_models(
    state: ClusterState, unreachable: AbstractSet[str] = frozenset()
) -> list[Command]:
    """Point selfplay of every config at its newest candidate that is not shown worse.

    Not shown worse than the champion; before the first champion, than the random player. A
    candidate without that match is not shown worse. When every one is, the champion plays, or
    without one whoever played before. One whose file only nodes have that are `away` plays nothing.
    """
    commands: list[Command] = []
    at_hand = state.available_models(unreachable)
    for config in sorted(state.configs.rows):
        row = state.configs.rows[config]
        models = [model for model in state.models.for_config(config) if model.sha256 in at_hand]
        chosen = _generator(row, eligible_models(models, row))
        if chosen is not None and chosen.sha256 != row.generator:
            reason = f"generation {chosen.generation} is the newest not shown worse"
            commands.append(SetGenerator(config=config, model=chosen.sha256, reason=reason))
    return commands


def _generator(row: ConfigRow, models: list[Model]) -> Model | None:
    # The champion never met itself, so the search ends with it at the latest.
    reference = row.champion or RANDOM
    for model in reversed(models):
        if rules.is_eligible_for_selfplay(_score(model.matches.get(reference))):
            return model
    return None
