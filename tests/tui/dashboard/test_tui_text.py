"""Formatting of numbers, durations and names."""

import pytest

from ringrift.present import text
from ringrift.wire.views import RatingView
from tests.support import dashboard


@pytest.mark.parametrize(
    ("seconds", "words"),
    [
        (None, "–"),
        (0.9, "0 s"),
        (59.9, "59 s"),
        (60, "1 min"),
        (3540, "59 min"),
        (3660, "1 h 01 min"),
        (90_000, "1 d 1 h"),
    ],
)
def test_age_is_formatted_in_readable_units(seconds: float | None, words: str) -> None:
    assert text.age(seconds) == words


def test_unknown_value_is_not_shown_as_zero() -> None:
    unknown = RatingView(elo=None, standard_error=None, games=0)
    shown = [
        text.count(None),
        text.rate(None),
        text.percent(None),
        text.size(None),
        text.elo(None),
        text.elo(unknown),
        text.player(None),
        text.score(None),
        text.metric(None),
    ]
    assert set(shown) == {"–"}


def test_rating_without_standard_error_is_marked() -> None:
    assert text.elo(RatingView(elo=1400.0, standard_error=None, games=1)) == "1400 ±–"


@pytest.mark.parametrize(
    ("number", "words"),
    [
        (0, "0 B"),
        (999, "999 B"),
        (1500, "1.5 kB"),
        (182_400_000_000, "182 GB"),
        (10**16, "10000 TB"),
    ],
)
def test_byte_size_is_formatted_in_readable_units(number: int, words: str) -> None:
    assert text.size(number) == words


def test_rates_have_three_significant_digits() -> None:
    assert [text.rate(x) for x in (1.944, 19.44, 1944.4)] == ["1.94/s", "19.4/s", "1,944/s"]


def test_players_are_shown_by_short_hash_or_name() -> None:
    assert text.player("heuristic-1") == "heuristic-1"
    assert text.player(dashboard.sha(6)) == dashboard.sha(6)[:8]
