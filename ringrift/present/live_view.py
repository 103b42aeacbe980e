"""Describe a node's progress as lines of text, for `ringrift up` without a terminal."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.present.models import format_losses, format_match_result
from ringrift.present.work import format_short_progress, list_stages
from ringrift.wire.events import event_level
from ringrift.wire.views import EventView, ModelQuery, ModelsView, ModelView, StatusView

STATUS_INTERVAL_S: Final = 10.0
# EVENT_LOOP_BLOCKED is omitted because it is not actionable on a busy laptop.
PRINTED_EVENTS: Final = {
    "WORK_FAILED",
    "WORK_RETURNED",
    "LOOP_FAILED",
    "NODE_STARTED",
    "NODE_MODE_CHANGED",
    "NODE_RESTART_REQUESTED",
    "CONFIG_MODE_CHANGED",
    "WORK_CANCELLED",
    "GENERATOR_CHANGED",
}
WATCHED_MODELS = ModelQuery(limit=50, current=True)
"""The models whose results are printed. Older ones rarely change."""


@dataclass(slots=True)
class LiveView:
    """Plain-text progress output that reports each change once."""

    _known_models: dict[str, ModelView] | None = None
    _last_status_at: float | None = None
    _unreachable: bool = False
    last_seq: int | None = None
    """Sequence number of the last event seen, or None if no event has been received."""

    def update(
        self, status: StatusView, models: ModelsView, events: Iterable[EventView], now: float
    ) -> list[str]:
        """Return the lines to print after a poll. `now` is a monotonic time in seconds."""
        first = self._known_models is None
        entries = [
            (text.clock(event.at, status.at), event.text)
            for event in self._filter_new_events(events)
        ]
        timestamp = text.time_of_day(status.at)
        if self._unreachable:
            self._unreachable = False
            entries.append((timestamp, "the node is responding again"))
        updates = _format_intro(status, models) if first else self._format_model_changes(models)
        stamped = [*([] if first else entries), *((timestamp, line) for line in updates)]
        self._known_models = {model.sha256: model for model in models.models}
        if self._last_status_at is None or now - self._last_status_at >= STATUS_INTERVAL_S:
            self._last_status_at = now
            stamped.append((timestamp, format_status_line(status)))
        return [f"{at}  {line}" for at, line in stamped]

    def report_unreachable(self, problem: str) -> list[str]:
        """Return the lines to print after a failed poll. Each outage is reported once."""
        if self._unreachable:
            return []
        self._unreachable = True
        return [f"          no response: {problem}"]

    def _filter_new_events(self, events: Iterable[EventView]) -> Iterator[EventView]:
        for event in events:
            if self.last_seq is not None and event.seq <= self.last_seq:
                continue
            self.last_seq = event.seq
            if event.name in PRINTED_EVENTS and event_level(event.name, event.fields) != "debug":
                yield event

    def _format_model_changes(self, models: ModelsView) -> Iterator[str]:
        assert self._known_models is not None
        newest = {model.config: model.generation for model in self._known_models.values()}
        for model in models.models:
            known = self._known_models.get(model.sha256)
            if known is None:
                if model.generation < newest.get(model.config, 0):
                    continue  # An old model has entered the list, for example after a rollback.
                yield format_new_model(model)
            old = () if known is None else (*known.matches, *known.rating_matches)
            changed = [
                match for match in (*model.matches, *model.rating_matches) if match not in old
            ]
            for match in changed:
                pairing = f"{_format_model_name(model)} against {text.player(match.opponent)}"
                result = format_match_result(
                    match.wins, match.games, match.openings, match.low, match.high
                )
                yield f"evaluated {pairing}: {result}"
            if model.verdict is not None and (known is None or known.verdict != model.verdict):
                yield from format_verdict(model)
                yield from format_ratings(models, model.config)


def format_status_line(status: StatusView) -> str:
    """Summarize the node's status on one line."""
    parts: list[str] = []
    for config in status.configs:
        if config.waits_for or (config.games == 0 and not config.is_scheduled):
            continue
        summary = f"{config.name}: {plural(config.games, 'game')}"
        if config.games_per_s is not None:
            summary += f" at {text.rate(config.games_per_s)}"
        summary += f", generation {config.generation}"
        summary += f", {text.count(config.games_since_training)} games since it was trained"
        if config.champion is not None:
            rating = text.elo(config.champion_rating)
            rating += "" if rating == text.UNKNOWN else " (95%)"
            summary += f", champion {text.player(config.champion)} Elo {rating}"
        parts.append(summary + (" (paused)" if config.mode == "paused" else ""))
    for source in dict.fromkeys(config.waits_for for config in status.configs if config.waits_for):
        names = [config.name for config in status.configs if config.waits_for == source]
        subject = names[0] if len(names) == 1 else f"{len(names)} configurations"
        parts.append(f"{subject}: waiting for a model from {source}")
    for work in status.work:
        if work.state == "claimed":
            parts.append(f"{work.kind} #{work.id} {format_short_progress(work)}")
    parts += [
        f"{name} is blocked: {stage.reason}"
        for name, stage in list_stages(status)
        if stage.state == "blocked"
    ]
    if status.healthy is False:
        parts.append(f"unhealthy: {status.reason}")
    elif status.healthy is None:
        parts.append(status.reason)
    problems = (each for each in status.problems or () if each.severity == "problem")
    parts += [f"{problem.what}: {problem.because}" for problem in problems]
    return " | ".join(parts) or "waiting for work"


def format_new_model(model: ModelView) -> str:
    """Describe a new model and its training metrics on one line."""
    name = _format_model_name(model)
    if (job := model.training) is None:
        return f"new model {name}" + (f", {model.origin}" if model.origin else "")
    return (
        f"trained {name} on {job.rows:,} samples in {job.steps:,} steps, {text.age(job.seconds)}: "
        f"{format_losses(job)}, sample reuse {job.reuse:.1f}"
    )


def format_verdict(model: ModelView) -> Iterator[str]:
    """Yield a promotion decision and the result of each check."""
    verdict = model.verdict
    assert verdict is not None
    against = "" if verdict.against is None else f" against {text.player(verdict.against)}"
    reason = "" if verdict.checks else f": {verdict.reason}"
    yield f"{verdict.decision.upper()} {_format_model_name(model)}{against}{reason}"
    marks = {True: "passed", False: "FAILED", None: "noted"}
    for check in verdict.checks:
        yield f"    {marks[check.passed]:<7} {check.name}: {check.actual}, needed {check.required}"


def format_ratings(models: ModelsView, config: str) -> Iterator[str]:
    """Yield a line with a configuration's highest-rated models and baselines."""
    rated = [(text.player(m.sha256), m.rating) for m in models.models if m.config == config]
    rated += list(models.baselines.get(config, {}).items())
    known = [(name, rating) for name, rating in rated if rating.elo is not None]
    known.sort(key=lambda pair: -(pair[1].elo or 0.0))
    if known:
        ladder = ", ".join(f"{name} {text.elo(rating)}" for name, rating in known[:8])
        yield f"    Elo ± 95% interval ({models.anchor} = {models.anchor_elo:.0f}): {ladder}"


def _format_intro(status: StatusView, models: ModelsView) -> Iterator[str]:
    games = sum(config.games for config in status.configs)
    names = ", ".join(config.name for config in status.configs if config.is_scheduled)
    trains = f", training {names}" if names else ""
    yield f"node {status.name} ({status.profile}), process {status.pid}{trains}"
    if games or models.models:
        count = sum(models.counts.values()) or len(models.models)
        yield f"resuming: {plural(games, 'game')} and {plural(count, 'model')} so far"
        for config in sorted({model.config for model in models.models}):
            yield from format_ratings(models, config)


def _format_model_name(model: ModelView) -> str:
    return f"{model.config} generation {model.generation} ({text.player(model.sha256)})"
