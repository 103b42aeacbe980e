"""Describe what training has achieved, what happens next and what the operator should do."""

from collections.abc import Sequence
from math import hypot, inf
from typing import Final

from ringrift.base.format import inflect, plural
from ringrift.present import text
from ringrift.present.learning import format_gain, format_learning
from ringrift.present.problems import is_paused, list_trained_configs, summarize_health
from ringrift.present.work import format_progress
from ringrift.wire.job import COMPILING
from ringrift.wire.views import ConfigView, GainView, MeasuredGainView, StatusView

BUILTIN: Final = "built-in"
NO_GAIN_SHOWN: Final = "no gain shown yet"
STALE_FRACTION: Final = 0.25
"""A gain shows its age once the games have grown by this much. A rating is due at a tenth."""
NOTHING_TO_DO: Final = "nothing"
_STAGE_ORDER: Final = ("test", "training", "queued", "selfplay")
"""From the nearest to a verdict to the furthest."""


def get_latest_gain(config: ConfigView) -> MeasuredGainView | None:
    return None if config.trend is None else config.trend.latest


def average_gain(configs: Sequence[ConfigView]) -> GainView | None:
    """Return the mean of the configurations' measured gains, or None if there are none."""
    gains = [latest.gain for latest in map(get_latest_gain, configs) if latest is not None]
    if not gains:
        return None
    error = hypot(*(gain.standard_error for gain in gains))
    return GainView(sum(gain.elo for gain in gains) / len(gains), error / len(gains))


def _is_builtin(config: ConfigView, model: str | None) -> bool:
    return model is not None and config.trend is not None and model == config.trend.builtin_model


def has_report(configs: Sequence[ConfigView]) -> bool:
    """Return False until a node has fitted its ratings."""
    return any(config.trend is not None and config.trend.builtin_model for config in configs)


def describe_gain(configs: Sequence[ConfigView]) -> str:
    """State the newest measured gain and its basis, or else what the first one is waiting for."""
    gain = average_gain(configs)
    if not has_report(configs):
        return text.UNKNOWN
    if gain is None:
        is_trained = any(config.generation > 1 for config in configs)
        awaited = "a new model's matches" if is_trained else "generation 2"
        return f"no gain measured yet: waiting for {awaited}"
    measured = [(it, latest) for it in configs if (latest := get_latest_gain(it)) is not None]
    starts = {
        BUILTIN if _is_builtin(config, latest.start) else f"generation {latest.start_generation}"
        for config, latest in measured
    }
    start = starts.pop() if len(starts) == 1 else "the start"
    games = sum(latest.games for _, latest in measured)
    summary = f"{format_gain(gain)} Elo over {start} after {_format_games(games)}"
    if (since := sum(config.games for config, _ in measured) - games) > STALE_FRACTION * games:
        summary += f", {_format_games(since)} ago"
    if not gain.is_significant:
        summary = f"{NO_GAIN_SHOWN}: {summary}"
    if len(configs) == 1:
        return summary
    part = "" if len(measured) == len(configs) else f" of {len(configs)}"
    return f"{summary} (mean of {len(measured)}{part})"


def _format_games(games: int) -> str:
    return plural(games, "game") if games < 1_000_000 else f"{text.abbreviate(games)} games"


def format_learning_cell(config: ConfigView) -> str:
    """Format a configuration's newest gain and its trend, each if it is conclusive."""
    latest = get_latest_gain(config)
    parts = [format_gain(latest.gain)] if latest and latest.gain.is_significant else []
    if config.is_scheduled and config.learning not in (None, "too_little_data"):
        parts.append(format_learning(config))
    if latest is not None and not parts:
        return NO_GAIN_SHOWN
    return " ".join(parts) or ("not measured yet" if has_report([config]) else text.UNKNOWN)


def format_served(config: ConfigView) -> str:
    """Name the model that is served."""
    if _is_builtin(config, config.cpu_champion):
        return BUILTIN
    if config.served_generation is None:
        return text.player(config.cpu_champion or config.champion)
    return f"gen {config.served_generation}"


def describe_served(configs: Sequence[ConfigView]) -> str:
    """Name the only configuration's served model, or count the models of several."""
    served = [config for config in configs if config.champion is not None]
    if not served:
        return "nothing yet"
    if len(configs) == 1:
        return format_served(served[0]).replace("gen ", "generation ")
    if not has_report(configs):
        return plural(len(served), "model")
    builtin = sum(_is_builtin(config, config.cpu_champion) for config in served)
    counts = {"own": len(served) - builtin, BUILTIN: builtin}
    parts = [f"{count} {origin}" for origin, count in counts.items() if count]
    return f"{' and '.join(parts)} {inflect(len(served), 'model')}"


def format_next_step(config: ConfigView) -> str:
    """State what happens next in a configuration, and when if that is known."""
    if config.mode == "paused":
        return "paused"
    if config.removed:
        return "removed"
    if config.waits_for is not None:
        return f"waits for {config.waits_for}"
    step = config.next_step
    if step is None:
        return text.UNKNOWN
    if step.stage in ("queued", "training"):
        return "training now" if step.stage == "training" else "training is queued"
    if step.stage == "test":
        if any(test.state == "no_evaluator" for test in config.candidates):
            return "test needs evaluators"
        if (wait_s := _get_budget_wait_s(config)) is not None:
            return f"next test within about {text.about(max(wait_s, 60))}"
        return (
            f"verdict within {plural(step.games, 'test game')}" if step.games else "testing a model"
        )
    if step.eta_s is not None:
        return f"training in about {text.about(max(step.eta_s, 60))}"
    return (
        f"training in {plural(step.games, 'self-play game')}"
        if step.games
        else "first self-play games"
    )


def describe_next_step(status: StatusView) -> str:
    """State the next step of the configuration that is nearest to a verdict."""
    for item in status.work:
        if item.progress is not None and item.progress.unit == COMPILING:
            return f"first start: {format_progress(item.progress)}"
    if is_paused(status):
        return "no new jobs start while training is paused"
    configs = list_trained_configs(status)
    if not configs:
        return text.UNKNOWN
    config = min(configs, key=_rank_next_step)
    step = format_next_step(config)
    return step if len(configs) == 1 else f"{config.name}: {step}"


def _rank_next_step(config: ConfigView) -> tuple[float, ...]:
    step = config.next_step
    if step is None:
        return (inf,)
    stage = _STAGE_ORDER.index(step.stage)
    return _get_budget_wait_s(config) or 0, stage, step.eta_s or inf, step.games or inf


def _get_budget_wait_s(config: ConfigView) -> float | None:
    waits = (test.max_wait_s for test in config.candidates if test.max_wait_s is not None)
    return min(waits, default=None)


def advise(status: StatusView) -> str:
    """Say what the operator should do about a cluster that reports no problem."""
    configs = list_trained_configs(status)
    if asking := [it.name for it in status.join_requests or () if it.role is None]:
        return f"compare the code with the one on {asking[0]}, then admit or deny it"
    if is_paused(status):
        return "run `ringrift resume` to continue training"
    if status.standalone and status.profile != "laptop":
        return "to form a cluster, run `ringrift init` or `ringrift join`"
    if worse := [config.name for config in configs if config.learning == "worse"]:
        return f"check the newest models of {worse[0]}, which are getting worse"
    if configs and all(config.learning == "no_gain" for config in configs):
        return "consider stopping, because more games add no measurable strength"
    return NOTHING_TO_DO if summarize_health(status)[0].level == "good" else "see `ringrift health`"
