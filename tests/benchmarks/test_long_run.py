"""The long run's time axis counts all CPU time, across restarts and orphaned processes."""

import os

import psutil

from benchmarks import long_run


def record(monkeypatch, path, readings):
    """Record a process tree with these CPU times, which then exits."""
    remaining = list(readings)

    def measure(sentinel):
        if not remaining:
            raise psutil.NoSuchProcess(sentinel.pid)
        return long_run.Usage(t=0.0, cpu_s=remaining.pop(0))

    monkeypatch.setattr(long_run, "INTERVAL_S", 0.0)
    monkeypatch.setattr(long_run, "measure", measure)
    long_run.record(os.getpid(), path)
    return [usage.cpu_s for usage in long_run.read_usage(path)]


def test_orphaned_process_keeps_its_cpu_time(monkeypatch, tmp_path):
    assert record(monkeypatch, tmp_path / "node.jsonl", [30, 60, 5, 35]) == [30, 60, 60, 90]


def test_restarted_node_continues_its_total(monkeypatch, tmp_path):
    record(monkeypatch, tmp_path / "node.jsonl", [30, 60])
    assert record(monkeypatch, tmp_path / "node.jsonl", [20, 50]) == [30, 60, 80, 110]


def test_nodes_add_up_and_pauses_count_nothing():
    early = [long_run.Usage(0, 0), long_run.Usage(100, 3600)]
    late = [long_run.Usage(500, 0), long_run.Usage(600, 7200)]
    hours = long_run.count_cpu_hours({"early": early, "late": late}, [50, 100, 500, 550, 900])
    assert hours.tolist() == [0.5, 1, 1, 2, 3]
