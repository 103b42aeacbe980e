from hypothesis import given
from hypothesis import strategies as st

from ringrift.train.search.policy import considered_visits


def test_schedule_matches_mctx_example():
    # mctx documents this table for 4 considered actions and 8 simulations.
    assert considered_visits(4, 8) == (0, 0, 0, 0, 1, 1, 2, 2)


def test_single_choice_gets_all_simulations():
    assert considered_visits(1, 3) == (0, 1, 2)


@given(st.integers(1, 64), st.integers(1, 400))
def test_some_edge_always_has_the_scheduled_visit_count(considered, simulations):
    """At every step, some edge has the scheduled visit count."""
    visits = [0] * considered
    sequence = considered_visits(considered, simulations)
    assert len(sequence) == simulations
    for wanted in sequence:
        visits[visits.index(wanted)] += 1


@given(st.integers(2, 64))
def test_top_two_choices_end_with_equal_visits(considered):
    """With enough simulations, the two most visited choices differ by at most one visit."""
    visits = [0] * considered
    for wanted in considered_visits(considered, 512):
        visits[visits.index(wanted)] += 1
    visits.sort(reverse=True)
    assert visits[0] - visits[1] <= 1
    assert visits[0] >= 512 // considered
    assert visits[0] > visits[-1] or considered == 2
