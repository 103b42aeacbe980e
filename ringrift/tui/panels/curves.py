"""Chart a game configuration's training losses by generation."""

from typing import Final

from ringrift.present.model_index import ModelIndex
from ringrift.present.models import compute_guessing_loss
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import (
    Series,
    draw_lines,
    smooth,
)
from ringrift.tui.draw.lines import Line, Span, accent, dim, panel, rule, separate

_THREE_LOSSES_WIDTH: Final = 46
_LONG_LABEL_WIDTH: Final = 55


def draw_loss_panel(
    models: ModelIndex, config: str, head: str, width: int, height: int
) -> list[Line]:
    """Chart the smoothed training and validation loss of the `policy` or `value` head."""
    training: list[tuple[float, float]] = []
    validation: list[tuple[float, float]] = []
    for model in models.by_config.get(config, ()):
        if (stats := model.training) is not None:
            loss, held_out = (stats.value_loss, stats.holdout_value_loss)
            if head == "policy":
                loss, held_out = (stats.policy_loss, stats.holdout_policy_loss)
            training.append((model.generation, loss))
            validation += [] if held_out is None else [(model.generation, held_out)]
    title = f"{head.upper()} LOSS"
    guessing = compute_guessing_loss(config) if head == "value" and training else None
    # In a narrow panel, the comparison with guessing matters more than the training loss.
    shows_training = bool(training) and (guessing is None or width >= _THREE_LOSSES_WIDTH)
    label = "validation" if width >= _LONG_LABEL_WIDTH else "val"
    latest = separate(
        [
            accent(f"train {training[-1][1]:.2f}") if shows_training else "",
            Span(f"{label} {validation[-1][1]:.2f}", theme.AMBER) if validation else "",
            "" if guessing is None else dim(f"guess {guessing:.2f}"),
        ],
        " ",
    )
    if len(training) < 2:
        return panel(title, [dim("The curve starts at the second generation.")], width, latest)
    series = [Series(smooth(validation), theme.AMBER), Series(smooth(training), theme.ACCENT)]
    if guessing is not None:
        series.insert(0, Series([(generation, guessing) for generation, _ in training], theme.DIM))
    return [rule(title, width, latest), *draw_lines(series, width - 1, height - 1)]
