"""Build the views of work items, without I/O."""

import heapq
from collections.abc import Mapping, Sequence
from itertools import chain, islice

from msgspec import UNSET
from msgspec.structs import asdict

from ringrift.base.format import format_size, plural
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import (
    WORK_STATES,
    EqualTime,
    EvaluationWork,
    Item,
    PanelTask,
    SelfplayOptions,
    SelfplayWork,
    TrainingWork,
    TransferWork,
    WorkState,
)
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.node.health.queue.waiting import QueueExplainer
from ringrift.wire.details import AttemptView, WorkDetailView
from ringrift.wire.views import WaitReasonView, WorkView

MAX_WORK_SHOWN = 100
MAX_FAILED_SHOWN = 10
MIN_PENDING_SHOWN = 20
"""The places in `StatusView.work` that running self-play jobs leave for pending items."""

_PARAMETER_NAMES = {
    "full_considered": "full_root_moves",
    "cheap_considered": "cheap_root_moves",
    "weights": "model",
    "teacher": "warm_start",
    "new_rows": "new_samples",
    "rows_seen": "samples_seen",
    "window_rows": "window_samples",
    "parent_state": "optimizer_state",
    "error": "error_rate",
}
"""Display names for the payload fields whose stored names are unclear."""
_HASH_CHARS, _SHORT_HASH_CHARS = 64, 12


def select_work_items(state: ClusterState, running: RunningWork) -> list[Item]:
    """Return the items for `StatusView.work`, most important first.

    The order is running training and evaluation, recent failures that have not been retried,
    running self-play, pending items, and other recently finished items.
    """
    failed = list(state.work.select("failed"))
    if failed:
        retried = {item.retry_of for item in state.work.rows.values()}
        failed = [item for item in failed if item.id not in retried]
    first = running.others + heapq.nlargest(MAX_FAILED_SHOWN, failed, key=_get_end_order)
    pending = list(islice(state.work.pending(), MAX_WORK_SHOWN))
    room = max(0, MAX_WORK_SHOWN - len(first) - min(len(pending), MIN_PENDING_SHOWN))
    selfplay = islice(state.work.select("claimed", "selfplay"), room)
    selected = [*first, *selfplay, *pending][:MAX_WORK_SHOWN]
    if len(selected) == MAX_WORK_SHOWN:
        return selected
    shown = {item.id for item in first}
    finished = (item for item in state.work.finished() if item.id not in shown)
    return list(islice(chain(selected, finished), MAX_WORK_SHOWN))


def list_work_items(
    state: ClusterState,
    states: Sequence[WorkState] = WORK_STATES,
    offset: int = 0,
    limit: int | None = None,
) -> list[Item]:
    """Return the items in `states`: claimed, pending in claim order, then finished, newest first.

    `offset` and `limit` apply to each state, so that thousands of running items hide no others.
    """
    page = slice(offset, None if limit is None else offset + limit)
    live: list[Item] = []
    if "claimed" in states:
        live += islice(state.work.claimed(), page.start, page.stop)
    if "pending" in states:
        live += islice(state.work.pending(), page.start, page.stop)
    finished = [
        item
        for name in states
        if name not in ("claimed", "pending")
        for item in sorted(state.work.select(name), key=_get_end_order, reverse=True)[page]
    ]
    return live + sorted(finished, key=_get_end_order, reverse=True)


def _get_end_order(item: Item) -> tuple[int, int]:
    return item.ended_at_ms or 0, item.id


def build_work_view(
    item: Item, observed: Observation, waiting: Mapping[int, WaitReasonView]
) -> WorkView:
    """Build a work item's view. Its age is the time since it ended, was claimed or was queued."""
    claim = item.claim
    claimed_ms = claim.at_ms if claim is not None else None
    return WorkView(
        id=item.id,
        kind=item.kind,
        config=item.config,
        state=item.state,
        priority=item.priority,
        attempts=item.attempts,
        max_attempts=item.max_attempts,
        node=claim.node if claim is not None else None,
        claim=claim.index if claim is not None else None,
        summary=summarize_work(item),
        error=None if item.error is None else str(item.error),
        target=item.target,
        age_s=observed.age_s(item.ended_at_ms or claimed_ms or item.queued_at_ms),
        progress=observed.get_progress(item),
        waiting=waiting.get(item.id),
        last_node=_find_last_node(item, observed),
    )


def _find_last_node(item: Item, observed: Observation) -> str | None:
    if item.claim is not None:
        return item.claim.node
    # The state lists the nodes on which the item failed, but not those that released it.
    return observed.last_nodes.get(item.id) or (item.excluded[-1] if item.excluded else None)


def summarize_work(item: Item) -> str:
    """Return a one-line description of a work item."""
    match item.payload:
        case SelfplayWork(games=games) if item.state == "pending":
            return (
                f"{plural(games, 'game')} with the current self-play model"  # Chosen at claim time.
            )
        case SelfplayWork(games=games, weights=weights):
            player = "an untrained model" if weights is None else weights[:8]
            played = games if item.outcome is None else item.outcome.games
            part = "" if played == games else f"{played:,} of "
            return f"{part}{plural(games, 'game')}, starting with {player}"
        case TrainingWork(shards=shards, parent=parent, new_rows=new_rows, preset=preset):
            kind = f"{preset} model" if preset else "model"
            origin = f"a new {kind}" if parent is None else parent[:8]
            if parent is not None and preset:
                origin = f"a new {kind} from {origin}"
            samples = plural(new_rows, "new sample")
            return f"train {origin} on {plural(len(shards), 'shard')} ({samples})"
        case TransferWork(source=source, source_config=source_config):
            return f"transfer {source[:8]} from {source_config}"
        case EvaluationWork(candidate=candidate, opponent=opponent, task=PanelTask(games=games)):
            return f"{_name_match(candidate, opponent)}, {plural(len(games), 'game')} for its panel"
        case EvaluationWork(
            candidate=candidate, opponent=opponent, openings=openings, rating=str()
        ):
            return f"rate {_name_match(candidate, opponent)} from {plural(openings, 'opening')}"
        case EvaluationWork(candidate=candidate, opponent=opponent, openings=openings):
            return f"{_name_match(candidate, opponent)} from {plural(openings, 'opening')}"


def _name_match(candidate: str, opponent: str) -> str:
    """Name both players. A model's hash is abbreviated, and a baseline keeps its whole name."""
    is_model = len(opponent) == len(candidate)
    return f"{candidate[:8]} against {opponent[:8] if is_model else opponent}"


def build_work_detail(
    state: ClusterState, observed: Observation, item: Item, attempts: Sequence[AttemptView]
) -> WorkDetailView:
    """Build the response for `GET /work/{id}`, given the item's recorded attempts."""
    placement, waiting = (), {}
    if item.state in ("pending", "failed"):
        explainer = QueueExplainer(state, observed, RunningWork.from_state(state))
        placement = explainer.list_placements(item)  # Before pending items take the free slots.
        waiting = explainer.explain_pending()
    return WorkDetailView(
        at=observed.now_ms / 1000,
        item=build_work_view(item, observed, waiting),
        placement=placement,
        attempts=tuple(attempts),
        parameters=_format_parameters(item),
    )


def _format_parameters(item: Item) -> dict[str, str]:
    values: dict[str, object] = asdict(item.payload)
    if isinstance(item.payload, TrainingWork):
        values["shards"] = len(item.payload.shards)
        if item.payload.source_elos is not UNSET:
            values["source_elos"] = plural(len(item.payload.source_elos), "rating")
    if isinstance(item.payload, SelfplayWork):
        options = item.payload.options or SelfplayOptions()
        values |= {"teacher": item.payload.active_teacher, "options": None, **asdict(options)}
        values["rule"] = item.payload.rule
    values |= {
        "timeout": f"{item.timeout_s} s",
        "requires_gpu": "yes" if item.needs.gpu else None,
        "requires_memory": format_size(memory, precise=True)
        if (memory := item.needs.memory_bytes)
        else None,
        "depends_on": ", ".join(f"#{other}" for other in item.waits_for) or None,
        "retry_of": None if item.retry_of is None else f"#{item.retry_of}",
        "checkpoint": item.left,
    }
    return {
        _PARAMETER_NAMES.get(name, name).replace("_", " "): _format_value(value)
        for name, value in values.items()
        if value is not None and value is not UNSET
    }


def _format_value(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.4g}"
    if isinstance(value, EqualTime):
        return f"{value.candidate} against {value.opponent}, for equal time"
    if isinstance(value, PanelTask):
        games = plural(len(value.games), "game")
        return f"number {value.number} of stage {value.stage}: {games} with seed {value.seed}"
    text = str(value)
    return text[:_SHORT_HASH_CHARS] if len(text) == _HASH_CHARS and text.isalnum() else text
