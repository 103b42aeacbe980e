"""Circuit breaker states and backoff."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.cluster.circuits import IDLE_EXPIRY_S, BackoffPolicy, CircuitBreakers

HOURLY = BackoffPolicy(max_delays_s=(60.0, 300.0, 900.0, 3600.0))


def test_breaker_opens_on_failure_and_closes_after_successful_retry() -> None:
    circuits = CircuitBreakers()
    assert circuits.state("training", 0.0) == "closed"
    assert circuits.record_failure("training", "no memory", 0.0, HOURLY) == 1.0
    assert [circuits.state("training", at) for at in (0.0, 0.9, 1.0, 50.0)] == [
        "open", "open", "half open", "half open",
    ]  # fmt: skip
    assert circuits.record_failure("training", "no memory", 1.0, HOURLY) == 2.0
    description = "training failed 2 times in a row, retrying in 2 s: no memory"
    assert circuits.describe("training", 1.0) == description
    circuits.record_success("training", 3.0)
    assert circuits.state("training", 3.0) == "closed"
    assert circuits.record_failure("training", "no memory", 4.0, HOURLY) == 1.0


def test_concurrent_failures_count_once() -> None:
    circuits = CircuitBreakers()
    assert [circuits.record_failure("selfplay", "no memory", 0.0, HOURLY) for _ in range(16)] == [
        1.0
    ] * 16
    assert circuits.failures("selfplay") == 1


def test_delay_doubles_up_to_tier_cap() -> None:
    delays = [HOURLY.delay_s(failures) for failures in (1, 6, 7, 10, 11, 15, 16, 99)]
    assert delays == [1.0, 32.0, 64.0, 300.0, 900.0, 900.0, 3600.0, 3600.0]
    fast = BackoffPolicy(max_delays_s=(60.0,), first_s=0.1)
    assert [fast.delay_s(failures) for failures in (1, 2, 99)] == [0.1, 0.2, 60.0]


def test_views_show_duration_reason_and_retry_time() -> None:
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


DELAYS = [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 900, 900, 900, 900, 900]


def is_open(failures: int, since_s: float) -> bool:
    """Return whether an HOURLY breaker is still open `since_s` after its last failure."""
    return failures > 0 and since_s < (DELAYS[failures - 1] if failures <= 15 else 3600)


@pytest.mark.extended
@given(
    st.lists(st.tuples(st.sampled_from(["fail"] * 8 + ["succeed", "reset"]), st.floats(0, 5000)))
)
def test_state_matches_reference_model(
    steps: list[tuple[str, float]],
) -> None:
    circuits, now, failures, failed_at = CircuitBreakers(), 0.0, 0, 0.0
    for operation, pause in steps:
        now += pause
        if operation == "fail":
            if not is_open(failures, now - failed_at):
                failures, failed_at = failures + 1, now
            circuits.record_failure("x", "", now, HOURLY)
        else:
            failures = 0
            circuits.record_success("x", now) if operation == "succeed" else circuits.reset()
        for later in (now, now + 0.5, now + 61.0, now + 3600.0):
            expected = "open" if is_open(failures, later - failed_at) else "half open"
            assert circuits.state("x", later) == (expected if failures else "closed")


def test_counts_include_half_open_breakers() -> None:
    circuits = CircuitBreakers()
    circuits.record_failure("open", "", 90.0, HOURLY)
    circuits.record_failure("half open", "", 0.0, HOURLY)
    circuits.record_success("closed", 90.0)
    assert circuits.counts(90.5) == (2, 3)


def test_failure_reason_is_redacted() -> None:
    circuits = CircuitBreakers()
    circuits.record_failure("backup", "cannot reach https://user:hunter2@example.com", 0.0, HOURLY)
    assert "hunter2" not in circuits.describe("backup", 0.0) + circuits.views(0.0)[0].reason


def test_tier_rises_every_five_failures_and_is_absent_when_closed() -> None:
    circuits, now, tiers = CircuitBreakers(), 0.0, []
    for _ in range(22):
        now += circuits.record_failure("training", "", now, HOURLY)
        tiers.append(circuits.views(now)[0].tier)
    assert tiers == [1] * 5 + [2] * 5 + [3] * 5 + [4] * 7
    assert circuits.views(now)[0].max_tier == 4
    circuits.record_success("training", now)
    assert circuits.views(now)[0].tier is None


def test_reset_includes_scoped_breakers() -> None:
    circuits = CircuitBreakers()
    for name in ("training", "training:hex8_2p", "selfplay:hex8_2p", "selfplay:hex8_3p"):
        circuits.record_failure(name, "", 0.0, HOURLY)
    circuits.reset("training")
    circuits.reset("selfplay:hex8_2p")
    assert [view.name for view in circuits.views(0.0)] == ["selfplay:hex8_3p"]
