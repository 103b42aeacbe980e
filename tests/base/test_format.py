"""Durations, sizes and counts."""

import pytest

from ringrift.base.format import (
    format_duration,
    format_limit,
    format_size,
    join_names,
    parse_duration,
    plural,
)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-1, "0 s"),
        (59.9, "59 s"),
        (299, "5 min"),
        (3_599, "1 h"),
        (86_399, "1 d"),
        (3_600, "1 h"),
        (7_500, "2 h 05 min"),
        (3 * 86_400 + 59, "3 d"),
        (90_000, "1 d 1 h"),
    ],
)
def test_duration_has_at_most_two_units(seconds, text):
    assert format_duration(seconds) == text


@pytest.mark.parametrize("text", ["30m", " 30 M ", "３０ｍ", "1800s"])
def test_duration_is_parsed_as_typed(text):
    assert parse_duration(text, minimum="1s", maximum="1h") == 1_800


@pytest.mark.parametrize("text", ["", "30", "m", "1.5h", "-1m", "0s", "61m", "9" * 5_000 + "s"])
def test_invalid_duration_states_the_range(text):
    with pytest.raises(ValueError, match="from 1s to 1h"):
        parse_duration(text, minimum="1s", maximum="1h")


def test_sizes_are_decimal_and_limits_are_binary():
    assert [format_size(size) for size in (999, 1_540, 12.4e9)] == ["999 B", "1.5 kB", "12 GB"]
    assert format_size(12.4e9, precise=True) == "12.4 GB"
    assert [format_limit(size) for size in (512, 1 << 16)] == ["512 bytes", "64 KiB"]


def test_only_one_is_singular():
    assert [plural(n, "game") for n in (0, 1, 1_200)] == ["0 games", "1 game", "1,200 games"]


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(59, "<1 min"), (5_940, "99 min"), (5_990, "2 h"), (356_400, "99 h"), (360_000, "4 d")],
)
def test_coarse_duration_has_one_unit_and_two_digits(seconds: float, text: str) -> None:
    assert format_duration(seconds, coarse=True) == text


@pytest.mark.parametrize(
    ("names", "text"),
    [
        ("", ""),
        ("a", "a"),
        ("ab", "a and b"),
        ("abc", "a, b and c"),
        ("abcde", "a, b, c and 2 more"),
    ],
)
def test_names_are_joined_up_to_a_limit(names: str, text: str) -> None:
    assert join_names(names, 3) == text
