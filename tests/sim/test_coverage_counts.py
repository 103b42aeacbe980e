"""Coverage counts and their minimums."""

from ringrift.sim.checkers.monitor import CoverageCounts, find_coverage_gaps, format_coverage

BUSY = CoverageCounts(
    acknowledged=300,
    leader_changes=3,
    snapshot_installs=2,
    truncations=2,
    changes_in_partition=2,
    torn_tails=2,
    lease_expiries=2,
    retries_across_failover=2,
    full_disk_recoveries=2,
)
IDLE = CoverageCounts()


def test_busy_run_has_no_coverage_gaps() -> None:
    assert find_coverage_gaps([BUSY] * 2_000) == []
    assert find_coverage_gaps([BUSY] * 150) == []
    assert find_coverage_gaps([BUSY]) == []


def test_idle_run_reports_every_coverage_gap() -> None:
    missing = find_coverage_gaps([IDLE] * 2_000)
    assert len(missing) == 9
    assert "acknowledged commands: 0 in the median seed, expected at least 200." in missing
    assert "full-disk recoveries: 0 over 2,000 seeds, expected at least 100." in missing


def test_minimum_totals_scale_with_seeds_but_medians_do_not() -> None:
    assert len(find_coverage_gaps([BUSY] * 10 + [IDLE] * 9)) == 0
    assert len(find_coverage_gaps([BUSY] * 9 + [IDLE] * 11)) == 2
    assert find_coverage_gaps([IDLE] * 11 + [BUSY] * 9)[1].startswith("leader changes: 0")
    scarce = [CoverageCounts(300, 3, 9, 9, 9, 9, 9, 9, 0)] * 149 + [
        CoverageCounts(300, 3, 9, 9, 9, 9, 9, 9, 7)
    ]
    assert find_coverage_gaps(scarce) == [
        "full-disk recoveries: 7 over 150 seeds, expected at least 8."
    ]
    assert find_coverage_gaps([CoverageCounts(300, 3, 1, 1, 1, 1, 1, 1, 0)]) == [
        "full-disk recoveries: 0 over 1 seed, expected at least 1."
    ]
    plenty = [CoverageCounts(300, 3, 9, 9, 9, 9, 9, 9, 0)] * 3_999 + [
        CoverageCounts(300, 3, 9, 9, 9, 9, 9, 9, 99)
    ]
    assert find_coverage_gaps(plenty) == [
        "full-disk recoveries: 99 over 4,000 seeds, expected at least 100."
    ]


def test_run_without_seeds_reports_every_coverage_gap() -> None:
    assert len(find_coverage_gaps([])) == 9


def test_report_has_one_line_per_counter() -> None:
    lines = format_coverage([BUSY, IDLE, BUSY])
    assert len(lines) == 9
    assert lines[0].split() == ["acknowledged", "commands", "600", "median", "300"]
    assert lines[-1].split() == ["full-disk", "recoveries", "4", "median", "2"]
