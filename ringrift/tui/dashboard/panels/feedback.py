"""List the feedback loops with their signal, effect and state."""

from collections.abc import Sequence
from math import inf, log
from typing import Final

from ringrift.present import text
from ringrift.present.feedback import (
    describe_effect,
    describe_signal,
    list_effects,
)
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.lines import Line, Span, dim, good, join, strong, warn
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.views import FeedbackView

_TITLES: Final = {
    "quality": "data quality → training",
    "velocity": "Elo velocity → self-play",
    "promotion": "promotion → curriculum",
    "regression": "regression → curriculum",
    "exploration": "anomaly → exploration",
    "growth": "games → network size",
}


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
        return join(good("● ") if list_effects(view) else dim("○ "), strong(title))

    def format_effect(view: FeedbackView) -> Span:
        return (strong if view.on and list_effects(view) else dim)(describe_effect(view))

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
