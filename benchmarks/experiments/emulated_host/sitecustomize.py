"""Make a node share one core among the jobs of a larger host.

    EMULATED_CORES=16 PYTHONPATH=benchmarks/experiments/emulated_host ringrift learn --cores 16

All jobs then run as many times slower as there are cores, so they see the same stale models as on
that host. The rules that measure throughput are slowed by the same factor.
"""

import os
import sys

CORES = int(os.environ["EMULATED_CORES"])

os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
os.sched_getaffinity = lambda pid: set(range(CORES))

if {"ringrift.node", "learn"}.intersection(sys.orig_argv):
    from ringrift.cluster.pipeline.cluster import scaling

    scaling.BASE_DECISIONS_PER_S /= CORES
    scaling.MIN_SPAN_S *= CORES
    scaling.MAX_SPAN_S *= CORES
    scaling.MIN_TIMED_JOB_S *= CORES
