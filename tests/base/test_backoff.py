"""Exponential backoff."""

from ringrift.base.backoff import compute_backoff_s


def test_delay_doubles_up_to_its_limit_and_never_overflows():
    delays = [compute_backoff_s(failures, 2.0, 10.0) for failures in (0, 1, 2, 3, 4, 10**9)]
    assert delays == [2, 2, 4, 8, 10, 10]
