"""Times show their date unless they are today's."""

import datetime as dt

import pytest

from ringrift.present import text


@pytest.mark.parametrize(
    ("at", "long", "short"),
    [
        ("2027-03-02 00:01:02", "00:01:02", "00:01"),
        ("2027-03-01 23:59:00", "Mar 01 23:59:00", "Mar 01"),
        ("2026-03-02 00:01:02", "2026-03-02 00:01:02", "2026-03-02"),
    ],
)
def test_other_days_show_their_date(at: str, long: str, short: str) -> None:
    times = [dt.datetime.fromisoformat(each).timestamp() for each in (at, "2027-03-02 00:05")]
    assert (text.clock(*times), text.recent_time(*times)) == (long, short)
