"""The first `doctor` reports results while it compiles, and inspects the cache last."""

import threading
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ringrift.doctor import context, runner
from ringrift.doctor.check import Check, Installation, ok
from ringrift.doctor.report import format_report
from ringrift.ops.doctor_progress import DoctorProgress
from tests.support.doctor_site import ENGINE_REPORT
from tests.support.waiting import DEADLINE_S


@pytest.mark.parametrize("is_cold", [False, True])
def test_result_is_printed_while_another_check_runs(monkeypatch, is_cold):
    monkeypatch.setattr(runner, "PROGRESS_INTERVAL_S", 0.01)
    is_printed = threading.Event()
    reporter = Mock(info=lambda _: is_printed.set())
    checks = [
        Check("answers", "", "", lambda: ok(str(is_printed.wait(DEADLINE_S)))),
        Check("disk", "", "", lambda: ok("1 GB")),
    ]
    progress = DoctorProgress(reporter, lambda: is_cold, prints_results=True)
    results = runner.run_checks(checks, progress)
    assert [result.value for result in results] == ["True", "1 GB"]
    assert reporter.note.call_count == is_cold
    assert "1 GB" not in format_report(results, progress.printed)


def test_kernels_that_another_check_compiles_are_not_missing(tmp_path, monkeypatch):
    missing = ["rows"]
    monkeypatch.setattr(
        context, "probe_engine", lambda _: replace(ENGINE_REPORT, missing=tuple(missing))
    )
    observed = context.Context(Installation("laptop", tmp_path, 0))
    observed.checks["answers"] = missing.clear
    assert observed.probe_engine_last().missing == ()
