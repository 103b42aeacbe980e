"""Describe a feedback loop's signal and effect."""

from collections.abc import Iterable, Mapping
from typing import Final

from ringrift.base.config_names import count_players
from ringrift.base.format import plural
from ringrift.present import text
from ringrift.present.table import format_table
from ringrift.wire.views import FeedbackView
from ringrift.wire.views.models import STANDARD_ERRORS_95

_ADJUSTMENT_LABELS: Final = {"sample_reuse": "reuse", "learning_rate": "LR", "batch_size": "batch"}
_SWITCH_EFFECTS: Final = {"regression": "train from the champion", "growth": "try a larger network"}
"""The effects of the loops whose factor is a switch, where 0 means that the loop acts."""


def format_feedback(views: Iterable[FeedbackView], member_names: Mapping[str, str]) -> list[str]:
    """Format the table of `ringrift feedback`, in the words that the dashboard uses."""
    return format_table(
        ("CONFIG", "LOOP", "STATE", "SIGNAL", "±95%", "AGE", "EFFECT"),
        (
            (
                view.config,
                view.name,
                _describe_state(view, member_names),
                describe_signal(view),
                text.UNKNOWN if view.error is None else f"{STANDARD_ERRORS_95 * view.error:.1f}",
                text.age(view.age_s),
                describe_effect(view)
                + ("" if view.since_s is None else f", for {text.age(view.since_s)}"),
            )
            for view in views
        ),
        right=("±95%", "AGE"),
    )


def _describe_state(view: FeedbackView, member_names: Mapping[str, str]) -> str:
    state = "on" if view.on else "off"
    return state if view.by is None else f"{state} (by {member_names.get(view.by, view.by)})"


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
            even = 100 / count_players(view.config)
            return f"latest model scores {even - signal:.0f} %"
        case "growth" if view.cause:
            return f"{view.cause} in {text.abbreviate(signal)} games"
        case _:
            return f"{signal:.1f} {view.unit}"


def describe_effect(view: FeedbackView) -> str:
    """Describe what a loop changes, or would change if it were enabled."""
    effects = ", ".join(list_effects(view))
    if not effects:
        return "no change"
    return effects if view.on else f"{effects} if on"


def list_effects(view: FeedbackView) -> list[str]:
    """List what a loop changes. The list is empty while the loop is neutral."""
    is_switch = view.name in _SWITCH_EFFECTS
    effects = [_SWITCH_EFFECTS[view.name]] if is_switch and view.factor != 1 else []
    return effects + [
        f"{_ADJUSTMENT_LABELS.get(name, name)} ×{round(factor, 2):g}"
        for name, factor in (view.adjustments or {}).items()
    ]
