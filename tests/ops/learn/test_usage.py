"""A run's budget counts only the time in which its jobs work."""

from unittest.mock import Mock

from ringrift.ops.learn import usage
from ringrift.ops.learn.directory import RunRecord
from ringrift.wire.job import COMPILING, GAMES_UNIT, Progress


def test_startup_and_compilation_are_not_added_to_the_earlier_usage(monkeypatch) -> None:
    now = 1000
    monkeypatch.setattr(usage, "read_job_cpu_s", lambda pid: 2 * now)
    record = RunRecord("hex8_2p", 0, elapsed_s=100, cpu_s=300)
    meter = usage.UsageMeter(record, Mock(now=lambda: now))
    for seconds, job, unit in [
        (1, 1, GAMES_UNIT),
        (2, 2, COMPILING),
        (4, 1, GAMES_UNIT),
        (8, 2, GAMES_UNIT),
        (16, 1, GAMES_UNIT),
    ]:
        now += seconds
        meter.observe(job, Progress(0, 1, unit, None))
    meter.update()
    assert (record.elapsed_s, record.cpu_s) == (100 + 2 + 16, 300 + 2 * (2 + 16))
