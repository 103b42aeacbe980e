"""The overview's summary of the last 24 hours."""

import itertools

import dashboard
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ringrift.tui.day import DAY_S, an_hour, area, gains, levels, mean_gain, short
from ringrift.wire.views import ModelsView, RatingView

CHAMPION = next(model for model in dashboard.MODELS.models if model.status == "champion")

LEFT, RIGHT = 0x47, 0xB8
"""Dot masks for the two columns of a braille character."""


def champions(*known: tuple[float, float]) -> ModelsView:
    """Build successive champions from (Elo, age in days) pairs."""
    models = [
        replace(
            CHAMPION,
            sha256=str(place),
            status="champion" if place == len(known) else "retired",
            rating=RatingView(elo=elo, standard_error=30.0, games=100),
            age_s=days * DAY_S,
        )
        for place, (elo, days) in enumerate(known, 1)
    ]
    return replace(dashboard.MODELS, models=tuple(models))


@pytest.mark.parametrize(
    ("known", "gained"),
    [
        (((1500, 3), (1600, 1.1), (1750, 0.5)), "+150 ±42"),
        (((1600, 0.9), (1750, 0.5)), "+150 ±42"),  # training began less than a day ago
        (((1600, 3), (1590, 1.5)), "+0 ±0"),  # same champion as a day ago
        (((1600, 0.5),), None),
        ((), None),
    ],
)
def test_elo_gain_is_relative_to_champion_24_hours_ago(known, gained: str | None) -> None:
    found = gains(champions(*known))
    assert found.keys() == ({dashboard.CONFIG} if gained else set())
    assert gained is None or str(mean_gain(found)) == gained


@pytest.mark.parametrize(
    ("promoted", "gained"),
    [
        (((3,), (1.1,), (0.1,)), "+150 ±42"),
        (((3,), (0.9,), (0.1,)), "+250 ±42"),  # a day ago, the second was not yet promoted
        (((3.5,), (), (0.1,)), "+150 ±42"),  # unknown promotion time: use the training time
        (((3,), (2,), (1.5,)), "+0 ±0"),
        (((3,), (0.5,), (1.5, 0.2)), "+0 ±0"),  # an operator rolled back to the third model
    ],
)
def test_champion_tenure_starts_at_promotion(
    promoted: tuple[tuple[float, ...], ...], gained: str
) -> None:
    view = champions((1500, 4), (1600, 3), (1750, 2))
    models = [
        replace(model, promoted_s=tuple(days * DAY_S for days in known))
        for model, known in zip(view.models, promoted, strict=True)
    ]
    assert str(mean_gain(gains(replace(view, models=tuple(models))))) == gained


def test_hourly_game_rate_excludes_time_before_cluster_creation() -> None:
    assert an_hour(None) == []
    assert an_hour(replace(dashboard.DAY, games={})) == [0.0] * 268  # idle all day
    pace = an_hour(dashboard.DAY)
    assert len(pace) == 268
    assert pace[0] == 12 * dashboard.DAY.games[dashboard.CONFIG][20]


@given(st.lists(st.floats(0, 1e6), min_size=1, max_size=300), st.integers(1, 90), st.integers(1, 6))
def test_chart_has_requested_size_and_scales_with_values(
    values: list[float], width: int, height: int
) -> None:
    lines = area(values, width, height)
    assert [len(line) for line in lines] == [width] * height
    dots = [[ord(sign) - 0x2800 for sign in line] for line in lines]
    for above, below in itertools.pairwise(dots):
        for column in (LEFT, RIGHT):  # bars are filled from the bottom
            pairs = zip(above, below, strict=True)
            assert all(lower & column == column for upper, lower in pairs if upper & column)
    if len(values) <= 2 * width and max(values) > 0:
        assert any(sign & LEFT == LEFT or sign & RIGHT == RIGHT for sign in dots[0])


def test_unknown_values_are_not_plotted() -> None:
    assert levels([None, 0.0, 0.5, 1.0], 4) == " ▁▄▇"
    assert levels([1.0], 3) == "▇▇▇"


@pytest.mark.parametrize(
    ("number", "words"), [(0, "0"), (7.4, "7"), (999, "999"), (1400, "1.4k"), (141_200, "141k")]
)
def test_axis_labels_are_abbreviated(number: float, words: str) -> None:
    assert short(number) == words
