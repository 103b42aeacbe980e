"""Rating and training loss charts."""

import dashboard
import pytest
from dashboard import change

from ringrift.tui import curves
from ringrift.tui.curves import Mark, Plot, draw, ticks
from ringrift.tui.seen import Losses, Seen
from ringrift.wire.views import ModelsView, StatusView


def lines(plot: Plot, width: int = 60, height: int = 16) -> list[str]:
    return [line.plain for line in draw(plot, width, height)]


@pytest.mark.parametrize("size", [(60, 16), (18, 5), (200, 50)])
@pytest.mark.parametrize("many", [1, 2, 300])
def test_chart_fits_available_space(size: tuple[int, int], many: int) -> None:
    marks = tuple(Mark(at, 1200.0 + at, error=20.0) for at in range(1, many + 1))
    shown = lines(Plot("", marks, levels=(1000.0,)), *size)
    assert len(shown) == size[1] and max(map(len, shown)) <= size[0]
    assert "●" in "".join(shown)


@pytest.mark.parametrize("size", [(0, 0), (17, 20), (80, 4)])
def test_chart_is_omitted_when_space_is_too_small(size: tuple[int, int]) -> None:
    assert lines(Plot("", (Mark(1, 1.0),)), *size) == []


def test_stronger_models_are_drawn_higher_and_champions_are_marked() -> None:
    plot = curves.elo(dashboard.MODELS, dashboard.CONFIG)
    shown = lines(plot, height=40)
    stars = [y for y, line in enumerate(shown) for sign in line if sign == "★"]
    champions = [mark.value for mark in plot.marks if mark.holds]
    assert len(stars) == len(champions) == 3
    assert next(y for y, line in enumerate(shown) if "▶" in line) < min(stars)


def test_unrated_model_is_not_plotted() -> None:
    assert curves.elo(dashboard.MODELS, "square8_3p").marks == ()
    assert "no network is rated yet" in curves.elo(dashboard.MODELS, "square8_3p").about


def make_models(*names: str | None) -> ModelsView:
    """Return the sample models with these architectures assigned to the first entries."""
    made = zip(dashboard.MODELS.models, names, strict=False)
    models = (change(m, training=change(m.training, architecture=name)) for m, name in made)
    return change(dashboard.MODELS, models=tuple(models))


def test_multiple_architectures_are_marked_with_letters() -> None:
    plot = curves.elo(make_models(None, "conv-8x64", "conv-8x64", "conv-9x80"), dashboard.CONFIG)
    assert "a conv-8x64  b conv-9x80" in plot.about
    shown = lines(plot)
    assert len(shown) == 16 and shown[-2].split() == ["a", "a", "b"]
    for one in (
        make_models("conv-8x64", "conv-8x64"),
        make_models(None, "conv-8x64"),
        make_models(None, None),
    ):
        plot = curves.elo(one, dashboard.CONFIG)
        assert "conv" not in plot.about and not any(mark.kind for mark in plot.marks)


@pytest.mark.parametrize(
    ("low", "high", "most", "found"),
    [(0, 10, 5, [0, 2, 4, 6, 8, 10]), (1290, 1410, 2, [1300, 1400]), (3, 3, 4, [3])],
)
def test_axis_labels_are_round_numbers(
    low: float, high: float, most: int, found: list[float]
) -> None:
    assert ticks(low, high, most) == found


@pytest.mark.parametrize(
    ("low", "high"), [(0.6712, 0.6718), (0.671, 0.679), (0.66, 0.69), (1200, 1206)]
)
def test_axis_labels_are_unique(low, high):
    shown = lines(Plot("", (Mark(1, low), Mark(2, high))), height=50)
    numbers = [word for line in shown for word in line[: curves.SCALE_WIDTH].split()]
    assert len(numbers) == len(set(numbers)) > 1


def make_training_status(done: int, loss: float | None, claim: int = 1) -> StatusView:
    figures = {} if loss is None else {"policy_loss": loss, "value_loss": loss / 4}
    told = dashboard.ProgressView(
        done=done, total=9_000, unit="rows", rate=None, age_s=0.1, figures=figures
    )
    return change(dashboard.STATUS, work=(dashboard.work(9, "training", "", told, claim=claim),))


def test_running_training_job_plots_its_losses() -> None:
    seen = Seen()
    for done, loss in ((100, 3.0), (100, 3.0), (200, 2.5), (300, 2.0)):
        seen = seen.with_status(make_training_status(done, loss), 0.0)
    told = ((100, 3.0, 0.75), (200, 2.5, 0.625), (300, 2.0, 0.5))
    assert seen.losses == {dashboard.CONFIG: Losses(1, told)}
    policy, value = curves.losses(dashboard.MODELS, dashboard.CONFIG, told)
    assert "2.00 now" in policy.about and "0.50 now" in value.about
    assert [mark.value for mark in value.marks] == [0.75, 0.625, 0.5]
    again = seen.with_status(make_training_status(50, 2.8, claim=2), 0.0)
    assert again.losses[dashboard.CONFIG].points == ((50, 2.8, 0.7),)
    assert again.with_status(make_training_status(60, None, claim=2), 0.0).losses == {}


def test_earlier_losses_are_shown_until_training_reports_a_loss() -> None:
    for plot in curves.losses(dashboard.MODELS, dashboard.CONFIG, ()):
        assert len(plot.marks) == 2 * len(dashboard.MODELS.models) and "held out" in plot.about
    for plot in curves.losses(None, dashboard.CONFIG, ()):
        assert plot.marks == ()
