"""The ARM check accepts rounding errors and nothing else."""

import numpy as np
import pytest

from tests.arm.comparison import MAX_DIFFERENCE, measure_difference


@pytest.mark.parametrize(
    ("actual", "agrees"),
    [([2, 2.000001], True), ([2, 2.01], False), ([2, np.nan], False), ([2], False)],
)
def test_arrays_agree_only_within_rounding(actual: list[float], agrees: bool) -> None:
    assert (measure_difference(np.full(2, 2.0), np.array(actual)) <= MAX_DIFFERENCE) == agrees


def test_digests_must_be_equal() -> None:
    assert measure_difference("ab", "ab") == 0
    assert measure_difference("ab", "ac") > MAX_DIFFERENCE
