"""A job whose graphics cards are stand-ins: each process finds its own, and computes without it."""

import os
import sys
from functools import partial

from ringrift.train import job
from ringrift.train.training.multi_gpu import TEAM, fit_on

if __name__ == "__main__":
    job.fit_on = partial(fit_on, command=(sys.executable, __file__))
    if TEAM in os.environ:
        from ringrift.train.base import cuda

        cuda.can_compute = lambda: True
    sys.exit(job.main())
