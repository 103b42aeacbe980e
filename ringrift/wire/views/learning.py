"""Views of self-play shares, feedback loops and architectures."""

from typing import Final, Literal

from ringrift.wire.views.base import View
from ringrift.wire.views.models import RatingView

FeedbackName = Literal["velocity", "promotion", "regression", "quality", "exploration", "growth"]

Adjustment = Literal["share", "temperature", "sample_reuse", "learning_rate", "batch_size"]
"""A quantity that feedback loops scale. Views use plain strings, so that more can be added."""

FEEDBACK_SETTING: Final = "pipeline.feedback_{}"
"""The format string for the name of the setting that enables a feedback loop."""


class ShareView(View, frozen=True):
    """A game configuration's share of self-play.

    Attributes:
        wanted: The target share, from 0 to 1.
        got: The actual share over the last hour.
        factors: Multipliers whose product, normalized across configurations, gives the target.
    """

    wanted: float
    got: float | None
    factors: dict[str, float]


class FeedbackView(View, frozen=True):
    """A feedback loop's current effect on one game configuration.

    Attributes:
        name: The feedback loop's name.
        config: The game configuration.
        signal: The measured input. If it is None, `factor` is 1.
        error: The signal's standard error.
        age_s: Seconds since the measurement.
        unit: The signal's unit.
        effect: A description of what `factor` controls.
        factor: The loop's output.
        low: The minimum factor.
        high: The maximum factor.
        on: Whether the loop is enabled. A disabled loop reports its factor without applying it.
        by: The member that disabled it.
        since_s: Seconds since the factor last changed.
        adjustments: Every multiplier other than 1, keyed by `share`, `temperature`,
            `sample_reuse`, `learning_rate` or `batch_size`.
        cause: The problem that the loop responds to, if the signal does not identify it.
    """

    name: str
    config: str
    signal: float | None
    error: float | None
    age_s: float | None
    unit: str
    effect: str
    factor: float
    low: float
    high: float
    on: bool
    by: str | None = None
    since_s: float | None = None
    adjustments: dict[str, float] | None = None
    cause: str | None = None


class ArchitectureView(View, frozen=True):
    """The cost and strength of one architecture in one game configuration.

    Attributes:
        config: The game configuration.
        name: The architecture, or None for models that did not record it.
        networks: The number of models.
        games: The number of games attributed to those models.
        slot_s: Slot-seconds of self-play, training and evaluation, at the current cost per game.
        newest_rating: The rating of the newest rated model.
    """

    config: str
    name: str | None
    networks: int
    games: int
    slot_s: float | None
    newest_rating: RatingView | None
