"""Describe whether training works, for the dashboard and the CLI."""

from collections import Counter
from typing import Final

from ringrift.present import text
from ringrift.present.fleet import format_price
from ringrift.wire.views import ConfigView, GainView, StatusView

VERDICTS: Final = {
    "worse": "getting worse",
    "no_gain": "no measurable gain",
    "improving": "improving",
    "too_little_data": "too little data",
    "not_training": "not training",
}
"""The words for each verdict, most urgent first."""


def format_gain(gain: GainView | None) -> str:
    """Format an Elo difference with its 95% margin."""
    if gain is None:
        return text.UNKNOWN
    return "same model" if _is_same_model(gain) else f"{round(gain.elo):+} ±{gain.margin:.0f}"


def _is_same_model(gain: GainView) -> bool:
    return gain.elo == 0 and gain.margin < 1


def format_learning(config: ConfigView) -> str:
    return VERDICTS.get(config.learning or "", text.UNKNOWN)


def get_builtin_lead(config: ConfigView) -> GainView | None:
    return None if config.trend is None else config.trend.over_builtin


def get_current_gain(config: ConfigView) -> GainView | None:
    """Return the gain per doubling of games, if the verdict rests on it."""
    gain = None if config.trend is None else config.trend.per_doubling
    if config.learning == "worse":  # A sudden regression precedes the trend.
        return gain if gain and gain.is_significant and gain.elo < 0 else None
    return gain if config.learning in ("improving", "no_gain") else None


def describe_doubling(status: StatusView, config: ConfigView) -> str:
    """Estimate the time and price of doubling the games, or return "" if the speed is unknown."""
    speed = config.games_per_s
    if not speed or not config.games or config.learning == "not_training":
        return ""
    seconds = config.games / speed
    share = 1.0 if len(status.configs) == 1 else config.share and config.share.got
    if status.cost is None or not share:
        return text.about(seconds)
    price = format_price(status.cost.per_hour * share * seconds / 3600)
    return f"{text.about(seconds)}, {'over ' if status.cost.unknown else ''}{price}"


def describe_learning(status: StatusView, config: ConfigView) -> list[str]:
    """List the verdict, the lead over the built-in model and the cost of further gains."""
    if config.learning is None:
        return []
    facts = [format_learning(config)]
    if gain := get_current_gain(config):
        facts[0] += f": {format_gain(gain)} Elo per doubling of games"
    elif config.learning == "too_little_data":
        facts[0] += " for a trend"  # The lead beside it can be significant already.
    if lead := get_builtin_lead(config):
        comparison = "is" if _is_same_model(lead) else f"{format_gain(lead)} vs"
        facts.append(f"champion {comparison} built-in")
    if gain and (doubling := describe_doubling(status, config)):
        facts.append(f"next doubling: {doubling}")
    return facts


def summarize_learning(status: StatusView) -> list[str]:
    """Describe the only configuration, or group several by their verdicts."""
    configs = [config for config in status.configs if not config.removed]
    if len(configs) == 1:
        return describe_learning(status, configs[0])
    facts: list[str] = []
    for verdict, words in VERDICTS.items():
        if names := [config.name for config in configs if config.learning == verdict]:
            subject = names[0] if len(names) == 1 else f"{len(names)} configs"
            facts.append(f"{subject}: {words}")
    return facts


def summarize_conclusive_trends(status: StatusView) -> list[str]:
    """Count the configurations that are improving, flat or getting worse."""
    verdicts = Counter(config.learning for config in status.configs if not config.removed)
    counted = VERDICTS | {"no_gain": f"with {VERDICTS['no_gain']}"}
    return [
        VERDICTS[verdict] if verdicts.total() == 1 else f"{count} {counted[verdict]}"
        for verdict in ("worse", "no_gain", "improving")
        if (count := verdicts[verdict])
    ]
