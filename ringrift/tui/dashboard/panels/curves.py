"""Chart a game configuration's training losses by generation."""

from typing import Final

from ringrift.present.model_index import ModelIndex
from ringrift.present.models import compute_guessing_loss
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import (
    Series,
    draw_axis_title,
    draw_lines,
    smooth,
)
from ringrift.tui.draw.lines import Line, Span, accent, dim, panel, rule, separate

_THREE_LOSSES_WIDTH: Final = 50
_LONG_LABEL_WIDTH: Final = 58


def draw_loss_panel(
    models: ModelIndex, config: str, head: str, width: int, height: int
) -> list[Line]:
    """Chart the `value` loss against guessing, or the `policy` loss against its target entropy."""
    training: list[tuple[float, float]] = []
    validation: list[tuple[float, float]] = []
    reference: list[tuple[float, float]] = []
    for model in models.by_config.get(config, ()):
        if (stats := model.training) is not None:
            values = (stats.value_loss, stats.holdout_value_loss, compute_guessing_loss(config))
            if head == "policy":
                values = (
                    stats.policy_loss,
                    stats.holdout_policy_loss,
                    stats.holdout_target_entropy,
                )
            for points, value in zip((training, validation, reference), values, strict=True):
                if value is not None:
                    points.append((model.generation, value))
    title = f"{head.upper()} LOSS"
    name = "entropy" if head == "policy" else "guess"
    # In a narrow panel, the reference matters more than the training loss.
    shows_training = bool(training) and (not reference or width >= _THREE_LOSSES_WIDTH)
    label = "validation" if width >= _LONG_LABEL_WIDTH else "val"
    latest = separate(
        [
            accent(f"train {training[-1][1]:.2f}") if shows_training else "",
            Span(f"{label} {validation[-1][1]:.2f}", theme.AMBER) if validation else "",
            dim(f"{name} {reference[-1][1]:.2f}") if reference else "",
        ],
        " ",
    )
    if len(training) < 2:
        return panel(title, [dim("The curve starts at the second generation.")], width, latest)
    series = [Series(smooth(validation), theme.AMBER), Series(smooth(training), theme.ACCENT)]
    if reference:
        series.insert(0, Series(smooth(reference), theme.DIM))
    chart = draw_lines(series, width - 1, height - 2)
    axes = [draw_axis_title("loss by generation", width - 1)] if chart else []
    return [rule(title, width, latest), *chart, *axes]
