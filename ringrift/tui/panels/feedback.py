"""Describe each feedback loop's signal, effect and state in plain words."""

from collections.abc import Sequence
from math import inf, log
from typing import Final

from ringrift.base.format import plural
from ringrift.tui import text
from ringrift.tui.draw.lines import Line, Span, dim, good, join, strong, warn
from ringrift.tui.draw.table import Column, Table
from ringrift.tui.state import ClusterData
from ringrift.wire.views import FeedbackView

_TITLES: Final = {
    "quality": "data quality → training",
    "velocity": "Elo velocity → self-play",
    "promotion": "promotion → curriculum",
    "regression": "regression → curriculum",
    "exploration": "anomaly → exploration",
    "growth": "plateau → network size",
}
_ADJUSTMENT_LABELS: Final = {"sample_reuse": "reuse", "learning_rate": "LR", "batch_size": "batch"}
_SWITCH_EFFECTS: Final = {"regression": "train from the champion", "growth": "use a larger network"}
"""The effects of the loops whose factor is a switch, where 0 means that the loop acts."""


def describe_signal(view: FeedbackView) -> str:
    """Describe what a loop has measured."""
    signal = view.signal
    if signal is None:
        return view.cause or "no data yet"
    match view.name:
        case "quality":
            return (
                f"data quality {signal:.1f} %"
                if view.cause is None
                else f"dropped to {signal:.1f} %"
            )
        case "exploration":
            return view.cause or "no anomaly"
        case "velocity":
            return f"{signal:+.0f} Elo per slot-hour"
        case "promotion":
            return (
                f"{plural(round(signal), 'rejection')} in a row"
                if signal
                else view.cause or "last candidate promoted"
            )
        case "regression":
            even = 100 / int(view.config[-2])
            return f"latest model scores {even - signal:.0f} %"
        case "growth":
            return f"{signal:.1f}× games, no promotion"
        case _:
            return f"{signal:.1f} {view.unit}"


def describe_effect(view: FeedbackView) -> str:
    """Describe what a loop changes, or would change if it were enabled."""
    effects = ", ".join(_list_effects(view))
    if not effects:
        return "no change"
    return effects if view.on else f"{effects} if on"


def _list_effects(view: FeedbackView) -> list[str]:
    is_switch = view.name in _SWITCH_EFFECTS
    effects = [_SWITCH_EFFECTS[view.name]] if is_switch and view.factor != 1 else []
    adjustments = view.adjustments
    if adjustments is None:  # An earlier release reports only one factor.
        is_neutral = is_switch or view.factor == 1
        adjustments = {} if is_neutral else {view.effect.removeprefix("self-play "): view.factor}
    return effects + [
        f"{_ADJUSTMENT_LABELS.get(name, name)} ×{round(factor, 2):g}"
        for name, factor in adjustments.items()
    ]


def _select_strongest(views: Sequence[FeedbackView]) -> list[FeedbackView]:
    """Return each loop's view with the largest effect or, without any, the latest signal."""

    def rank(view: FeedbackView) -> tuple[float, float]:
        factors = view.factor, *(view.adjustments or {}).values()
        change = max(abs(log(factor)) if factor > 0 else inf for factor in factors)
        return change, -inf if view.age_s is None else -view.age_s

    names = dict.fromkeys(view.name for view in views)
    return [max((view for view in views if view.name == name), key=rank) for name in names]


def build_feedback_table(data: ClusterData, *, every_config: bool) -> Table[FeedbackView]:
    """List each loop for its most affected game configuration, or for every configuration."""
    views, several = data.status.feedback or (), len(data.configs) > 1

    def format_name(view: FeedbackView) -> Line:
        title = _TITLES.get(view.name, view.name)
        if not view.on:
            return join(dim("‖ "), title)
        return join(good("● ") if _list_effects(view) else dim("○ "), strong(title))

    def format_effect(view: FeedbackView) -> Span:
        return (strong if view.on and _list_effects(view) else dim)(describe_effect(view))

    def format_state(view: FeedbackView) -> Span:
        if view.on:
            return good("on")
        return dim("off") if view.by is None else warn(f"off, {data.get_name(view.by)}")

    return Table(
        name="feedback",
        title="FEEDBACK LOOPS",
        columns=[
            Column("LOOP", format_name),
            *([Column[FeedbackView]("CONFIG", lambda v: v.config, drop=1)] if several else ()),
            Column("SIGNAL", lambda v: (dim if v.signal is None else Span)(describe_signal(v))),
            Column("EFFECT", format_effect, lambda view: view.factor, flex=18),
            Column("AGE", lambda v: dim(text.about(v.age_s)), lambda v: v.age_s, True, drop=2),
            Column("STATE", format_state),
        ],
        rows=sorted(views, key=lambda v: v.name) if every_config else _select_strongest(views),
        key=lambda view: f"{view.name} {view.config}" if every_config else view.name,
        note="most affected configuration" if several and not every_config else "",
        empty="No feedback data",
        subjects=lambda view: {"feedback": view.name},
    )
