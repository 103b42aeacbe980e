"""Format the pipeline stages and ratings of game configurations."""

from dataclasses import dataclass
from typing import Final

from ringrift.present import learning, text
from ringrift.tui.dashboard.panels.problems import get_problem_style
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import LEVELS, pick
from ringrift.tui.draw.lines import Line, Span, accent, bad, dim, join
from ringrift.wire.views import ConfigView, GainView, RatingView

CONFIG_TABLE: Final = "configs"
"""The name of every table whose cursor selects the game configuration for all screens."""

STAGES: Final = {
    "SELFPLAY": "SELF-PLAY",
    "TRAINING": "TRAINING",
    "EVALUATION": "EVALUATION",
    "PROMOTION": "PROMOTION",
}
"""The displayed pipeline stages and their labels, by API name."""
_TRAINING_PHASES: Final = ("SYNC", "NPZ_EXPORT", "NPZ_COMBINATION", "TRAINING")
"""The API reports these phases of a training job as separate stages with the same age."""


@dataclass(frozen=True, slots=True)
class StageAge:
    """A stage's symbol, and the time since it last completed."""

    symbol: Span
    label: Span
    age_s: float | None = None


def get_stage_age(config: ConfigView, name: str) -> StageAge:
    """Describe how close a stage is to its deadline."""
    stages = {stage.name: stage for stage in config.stages or ()}
    stage = stages.get(name)
    if stage is None:
        return StageAge(dim(text.UNKNOWN), dim(""))
    phases = _TRAINING_PHASES if name == "TRAINING" else (name,)
    if any(stages[phase].busy for phase in phases if phase in stages):
        return StageAge(accent("▶"), Span("running", theme.FOCUS), 0.0)
    if config.waits_for is not None:
        return StageAge(dim("·"), dim("waiting"))
    if stage.age_s is None:
        return StageAge(dim("·"), dim("not yet"))
    label, used = text.about(stage.age_s), stage.age_s / max(stage.limit_s, 1.0)
    if not config.is_scheduled:
        return StageAge(dim("‖"), dim(label), stage.age_s)
    if used > 1 and stage.uptime_s is not None and stage.uptime_s < stage.limit_s:
        return StageAge(dim("·"), dim(label), stage.age_s)  # The cluster was stopped meanwhile.
    if used > 1:
        return StageAge(bad("▲"), bad(label), stage.age_s)
    symbol = Span(pick(LEVELS[:-1], used), pick(theme.AGE_RAMP, used))
    return StageAge(symbol, Span(label, theme.DIM if used < 0.5 else theme.PLAIN), stage.age_s)


def format_config_name(data: ClusterData, config: ConfigView) -> Line:
    if config.mode == "paused":
        return join(dim(f"{config.name} ‖"))
    if config.removed:
        return join(dim(config.name))
    return join(Span(config.name, get_problem_style(data.worst_problems.get(config.name))))


def format_bottleneck(config: ConfigView) -> Span:
    """Name the limiting stage. Self-play is dim, because a healthy pipeline waits for games."""
    stage = config.bottleneck
    return Span(stage) if stage in ("training", "evaluation") else dim(stage or text.UNKNOWN)


def format_learning(config: ConfigView) -> Span:
    """State whether a configuration is improving."""
    styles = {"improving": theme.GOOD, "worse": theme.BAD, "no_gain": theme.AMBER}
    return Span(learning.format_learning(config), styles.get(config.learning or "", theme.MUTED))


def format_rating(rating: RatingView | None) -> Line:
    """Format a rating with a dim 95% margin."""
    elo, _, rest = text.elo(rating).partition(" ")
    return join(elo, dim(f" {rest}")) if rest else join(dim(elo))


def get_gain_style(gain: GainView | None) -> str:
    """Color a gain only if its 95% interval excludes zero."""
    if gain is None or not gain.is_significant:
        return theme.PLAIN
    return theme.GOOD if gain.elo > 0 else theme.AMBER
