"""Measure the CPU time of the jobs of a `learn` run."""

from contextlib import suppress

import psutil


def read_job_cpu_s(node_pid: int) -> float:
    """Return the CPU time of the node's descendants, including those that have exited."""
    node = psutil.Process(node_pid)
    own = node.cpu_times()
    total = own.children_user + own.children_system
    for process in node.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total
