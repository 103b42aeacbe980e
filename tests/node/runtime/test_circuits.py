"""A circuit lets nothing through while it is open, then one try, and everything once closed."""

from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.runtime.circuits import IDLE_EXPIRY_S, BackoffPolicy, CircuitBreakers

HOURLY = BackoffPolicy(max_delays_s=(60.0, 300.0, 900.0, 3600.0))


def test_a_circuit_opens_at_a_failure_is_tried_after_its_pause_and_closes_at_a_success() -> None:
    circuits = CircuitBreakers()
    assert circuits.state("fits", 0.0) == "closed"
    assert circuits.record_failure("fits", "no memory", 0.0, HOURLY) == 1.0
    assert [circuits.state("fits", at) for at in (0.0, 0.9, 1.0, 50.0)] == [
        "open", "open", "half open", "half open",
    ]  # fmt: skip
    assert circuits.record_failure("fits", "no memory", 1.0, HOURLY) == 2.0
    why = "fits failed 2 times in a row, the next try is in 2 s: no memory"
    assert circuits.describe("fits", 1.0) == why
    circuits.record_success("fits", 3.0)
    assert circuits.state("fits", 3.0) == "closed"
    assert circuits.record_failure("fits", "no memory", 4.0, HOURLY) == 1.0


def test_what_fails_together_is_one_failure() -> None:
    circuits = CircuitBreakers()
    assert [circuits.record_failure("selfplay", "no memory", 0.0, HOURLY) for _ in range(16)] == [
        1.0
    ] * 16
    assert circuits.failures("selfplay") == 1


def test_pauses_double_up_to_the_longest_of_their_tier() -> None:
    pauses = [HOURLY.delay_s(failures) for failures in (1, 6, 7, 10, 11, 15, 16, 99)]
    assert pauses == [1.0, 32.0, 64.0, 300.0, 900.0, 900.0, 3600.0, 3600.0]
    hasty = BackoffPolicy(max_delays_s=(60.0,), first_s=0.1)
    assert [hasty.delay_s(failures) for failures in (1, 2, 99)] == [0.1, 0.2, 60.0]


def test_what_is_shown_says_since_when_why_and_how_long_still() -> None:
    circuits = CircuitBreakers()
    circuits.record_success("peer a", 0.0)
    circuits.record_failure("peer b", "no route", 10.0, HOURLY)
    circuits.record_failure("peer b", "no answer", 11.0, HOURLY)
    b, a = circuits.views(12.0)
    assert (a.name, a.state, a.failures, a.retry_in_s) == ("peer a", "closed", 0, None)
    assert (b.state, b.failures, b.since_s, b.retry_in_s) == ("open", 2, 2.0, 1.0)
    assert b.reason == "no answer"
    assert [view.name for view in circuits.views(IDLE_EXPIRY_S + 5.0)] == ["peer b"]
    circuits.record_failure("peer c", "no answer", 12.0, HOURLY)
    circuits.reset("peer b")
    assert [view.name for view in circuits.views(12.0)] == ["peer c"]
    circuits.reset()
    assert circuits.views(12.0) == ()


PAUSES = [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 900, 900, 900, 900, 900]


def waits(failures: int, since_s: float) -> bool:
    """Whether a circuit with the HOURLY policy is still open, so long after its last failure."""
    return failures > 0 and since_s < (PAUSES[failures - 1] if failures <= 15 else 3600)


@given(
    st.lists(st.tuples(st.sampled_from(["fail"] * 8 + ["succeed", "reset"]), st.floats(0, 5000)))
)
def test_it_agrees_with_what_happened_since_the_last_success(
    steps: list[tuple[str, float]],
) -> None:
    circuits, now, failures, failed_at = CircuitBreakers(), 0.0, 0, 0.0
    for what, pause in steps:
        now += pause
        if what == "fail":
            if not waits(failures, now - failed_at):
                failures, failed_at = failures + 1, now  # else it began before the circuit opened
            circuits.record_failure("x", "", now, HOURLY)
        else:
            failures = 0
            circuits.record_success("x", now) if what == "succeed" else circuits.reset()
        for later in (now, now + 0.5, now + 61.0, now + 3600.0):
            expected = "open" if waits(failures, later - failed_at) else "half open"
            assert circuits.state("x", later) == (expected if failures else "closed")


def test_who_asks_hears_how_many_are_not_closed_and_how_many_there_are() -> None:
    circuits = CircuitBreakers()
    circuits.record_failure("open", "", 90.0, HOURLY)
    circuits.record_failure("half open", "", 0.0, HOURLY)
    circuits.record_success("closed", 90.0)
    assert circuits.counts(90.5) == (2, 3)
